import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { Resolver } from 'node:dns/promises';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startPebble } from '../acme/pebble.ts';
import { startResolver } from '../acme/resolver.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, PRESAGE, scratch } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { installed } from '../support/programs.ts';

const run = promisify(execFile);
const root = resolve(import.meta.dirname, '../..');
const HOOK = join(root, 'node/examples/acme/hook.sh');

describe('The hook for DNS-01', () => {
  it.runIf(installed('pebble', 'dehydrated', 'openssl'))(
    'lets an ACME client prove a wildcard and a name outside the zone when the CA queries another PoP',
    async () => {
      const origin = await startOrigin();
      onTestFinished(() => origin.close());
      const resolver = await startResolver();
      onTestFinished(() => resolver.close());
      const directory = scratch(onTestFinished);
      const flags = () => ['--dns-resolver', resolver.address];
      const cluster = await startCluster(directory, 2, { origin: origin.url, flags });
      onTestFinished(async () => {
        await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
      });
      await cluster.meshed();
      const [setAt, askedAt] = cluster.pops as [Daemon, Daemon];
      resolver.delegate('cdn.test', askedAt.ready.dns!);
      const pebble = await startPebble(directory, { dns: resolver.address, badNonces: 0 });
      onTestFinished(() => pebble.stop());
      const env = {
        ...process.env,
        PRESAGE: `${process.execPath} ${PRESAGE}`,
        PRESAGE_DATA_DIR: setAt.dataDir,
      };

      const asCertbot = () =>
        run(HOOK, { env: { ...env, CERTBOT_DOMAIN: 'www.example.test', CERTBOT_VALIDATION: '-hyphen' } });
      const target = '_acme-challenge.www.example.test.cdn.test';
      await expect(asCertbot()).rejects.toThrow(`_acme-challenge.www.example.test. CNAME ${target}.`);
      resolver.aliases.set('_acme-challenge.www.example.test', target);
      await asCertbot();
      const client = new Resolver();
      client.setServers([askedAt.ready.dns!]);
      expect(await client.resolveTxt(target)).toEqual([['-hyphen']]);

      const config = join(directory, 'dehydrated.conf');
      writeFileSync(
        config,
        `CA="${pebble.directory}"\nCURL_OPTS="--cacert ${pebble.listenerCertificate}"\nBASEDIR="${directory}/acme"\n` +
          `CHALLENGETYPE=dns-01\nHOOK="${HOOK}"\nKEY_ALGO=prime256v1\n`,
      );
      mkdirSync(join(directory, 'acme'));
      const dehydrated = (...args: string[]) => run('dehydrated', ['--config', config, ...args], { env });
      await dehydrated('--register', '--accept-terms');
      // Validating a name and its wildcard needs two TXT values under the same name.
      const names = ['cdn.test', '*.cdn.test', 'www.cdn.test', 'www.example.test'];
      await dehydrated('--cron', ...names.flatMap((name) => ['--domain', name]));
      const certificate = new X509Certificate(readFileSync(join(directory, 'acme/certs/cdn.test/cert.pem')));
      expect(certificate.subjectAltName?.split(', ').sort()).toEqual(
        names.map((name) => `DNS:${name}`).sort(),
      );
      expect(certificate.issuer).toMatch(/Pebble/);
    },
  );
});
