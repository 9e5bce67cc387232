import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { layOut } from '../../../../node/cli/demo/cluster/layout.ts';
import { decodeCertificateFile, fromPem, readText } from '../../../../node/cluster/files.ts';
import { loadConfig } from '../../../../node/config/config.ts';

describe('layOut', () => {
  let directory: string;
  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'presage-layout-'));
  });
  afterEach(() => rm(directory, { recursive: true, force: true }));

  it('writes a valid configuration, certificate and bootstrap list for each PoP', async () => {
    const pops = ['us-east', 'us-west', 'europe'].map((name, region) => ({
      name,
      region,
      address: `127.0.0.${10 + region}`,
      ports: { http: 8010 + region, dns: 8020 + region, p2p: 8030 + region, transfer: 8040 + region },
      directory: join(directory, name),
    }));
    const time = { offset: -123_456_789_012_345, speed: 180 };
    await layOut(directory, { pops, originPort: 9, time, epochMs: 1000, storageBytes: 2 ** 23 });
    const founders = new Set<string | undefined>();
    for (const pop of pops) {
      const config = loadConfig({ file: join(pop.directory, 'presage.toml'), env: {} });
      expect(config.http.listen).toEqual([{ host: '127.0.0.1', port: pop.ports.http }]);
      expect(config.clock).toEqual(time);
      expect(config.dns.check).toBe('off');
      founders.add(config.cluster.founders);
      expect(config.dataDir).toBe(join(pop.directory, 'data'));
      const path = config.cluster.certificate ?? '';
      expect(
        decodeCertificateFile(await readText(path, 'certificate'), path).certificate.length,
      ).toBeGreaterThan(64);
      expect(config.p2p.bootstrap).toHaveLength(pop.region < 2 ? 1 : 2);
      for (const address of config.p2p.bootstrap) expect(address).not.toContain(`/tcp/${pop.ports.p2p}/`);
    }
    const [list] = founders;
    expect(founders.size).toBe(1);
    expect(fromPem('FOUNDERS', await readText(list ?? '', 'founders'), 'founders').length).toBeGreaterThan(
      600,
    );
  });
});
