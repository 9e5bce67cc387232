import { execFile } from 'node:child_process';
import { mkdtemp, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Command } from 'commander';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { keysCommand } from '../../../node/cli/keys.ts';
import { createDnsServer, type DnsServer } from '../../../node/dns/server/server.ts';
import { readZoneKeys } from '../../../node/dns/zones/keys.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { RoutingTable } from '../../../protocol/routing/table.ts';
import { commandIo } from '../../support/command.ts';
import { installed } from '../../support/programs.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { zones } from '../../unit/dns/world.ts';

const run = promisify(execFile);

interface Shown {
  readonly path: string;
  readonly made: boolean;
  readonly tag: number;
  readonly ds: string;
  readonly dnskey: string;
}

describe('Zone keys', () => {
  let directory: string;
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'presage-zone-keys-'));
  });
  afterAll(() => rm(directory, { recursive: true }));

  async function keysZone(...args: string[]): Promise<Shown> {
    const printed = { out: '', err: '' };
    const command = new Command('keys').exitOverride();
    keysCommand(command, commandIo(printed));
    await command.parseAsync(['zone', ...args, '--dir', directory, '--json'], { from: 'user' });
    return JSON.parse(printed.out) as Shown;
  }

  it('creates a key only once, in a file that only its owner can read', async () => {
    const made = await keysZone('cdn.example');
    expect(made).toMatchObject({ path: join(directory, 'cdn.example.key'), made: true });
    expect((await stat(made.path)).mode & 0o777).toBe(0o600);
    expect(made.ds).toMatch(/^cdn\.example\. IN DS \d+ 13 2 [0-9A-F]{64}$/);
    expect(await keysZone('CDN.Example.')).toMatchObject({ made: false, tag: made.tag, dnskey: made.dnskey });
    const standby = await keysZone('cdn.example', '--standby');
    expect(standby).toMatchObject({ path: join(directory, 'cdn.example.standby.key'), made: true });
    const [first, second] = await readZoneKeys(directory, zones);
    expect([first?.keys?.length, second?.keys]).toEqual([2, undefined]);
    await expect(keysZone('../evil')).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    await writeFile(join(directory, 'child.cdn.example.key'), 'nonsense');
    await expect(readZoneKeys(directory, zones)).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
    await rm(join(directory, 'child.cdn.example.key'));
  });

  describe('Validation with delv from BIND', () => {
    let server: DnsServer;
    let port: number;
    let anchors: string;
    beforeAll(async () => {
      const { dnskey } = await keysZone('cdn.example');
      anchors = join(directory, 'anchors');
      const [flags, protocol, algorithm, key] = dnskey.split(' ').slice(3);
      await writeFile(
        anchors,
        `trust-anchors { cdn.example. static-key ${flags} ${protocol} ${algorithm} "${key}"; };\n`,
      );
      server = createDnsServer(
        { zones: await readZoneKeys(directory, zones) },
        {
          table: () => RoutingTable.empty(),
          regionOf: () => ({ region: 'eu' as never, scope: 0 }),
          siteOfName: () => undefined,
          clock: systemClock,
          log: silentLog,
          metrics: new CountingMetrics(),
          random: seededRandom(1),
        },
      );
      ({
        address: { port },
      } = await server.listen('127.0.0.1', 0));
    });
    afterAll(() => server.close());

    it.runIf(installed('delv')).each([
      ['static.cdn.example', 'A', 'fully validated'],
      ['alias2.cdn.example', 'A', 'fully validated'],
      ['x.wild.cdn.example', 'TXT', 'fully validated'],
      ['long.cdn.example', 'TXT', 'fully validated'],
      ['cdn.example', 'DNSKEY', 'fully validated'],
      ['nothing.cdn.example', 'A', 'negative response, fully validated'],
      ['static.cdn.example', 'AAAA', 'negative response, fully validated'],
      ['sub.cdn.example', 'DS', 'negative response, fully validated'],
      ['child.cdn.example', 'DS', 'negative response, fully validated'],
    ])('reports %s %s as "%s"', async (name, type, verdict) => {
      const args = ['@127.0.0.1', '-p', `${port}`, '-a', anchors, '+root=cdn.example', name, type];
      const { stdout } = await run('delv', args);
      expect(stdout).toContain(`; ${verdict}`);
    });
  });
});
