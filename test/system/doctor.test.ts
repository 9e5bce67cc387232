import { Resolver } from 'node:dns/promises';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { checkDelegation } from '../../node/cli/doctor/delegation.ts';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { freePort } from '../support/ports.ts';

const PARENT_ZONE = `$TTL 60
@ NS provider
provider A 127.0.0.2
fra1 A 127.0.0.3
down A 127.0.0.4
cdn.eu NS fra1
cdn.eu NS down
cdn.eu NS typo
lame NS fra1
`;

const directory = scratch(afterAll);
const port = await freePort();
writeFileSync(join(directory, 'example.net.zone'), PARENT_ZONE);
const [parent, pop] = await Promise.all([
  startDaemon(join(directory, 'parent'), ['--dns', `127.0.0.2:${port}`, '--dns-zone-files', directory]),
  startDaemon(join(directory, 'pop'), [
    '--dns',
    `127.0.0.3:${port}`,
    '--dns-zones',
    'cdn.eu.example.net',
    '--origin',
    'http://127.0.0.1:1',
  ]),
]);
afterAll(() => Promise.all([parent.stop('SIGKILL'), pop.stop('SIGKILL')]));

async function check(zone: string, pops = ['127.0.0.3']): Promise<string[]> {
  const resolver = new Resolver();
  resolver.setServers([`127.0.0.2:${port}`]);
  const findings = await checkDelegation(`${zone}.example.net`, { resolver, port, pops });
  return findings.map(({ status, message }) => `${status}: ${message.replaceAll('.example.net', '')}`).sort();
}

describe('presage doctor', () => {
  it('tests each name server that the parent zone lists', async () => {
    expect(await check('cdn.eu')).toEqual([
      'error: cdn.eu is delegated to down (127.0.0.4), which fails: ECONNREFUSED',
      'error: the name server typo has no address',
      'ok: cdn.eu is delegated to fra1 (127.0.0.3)',
    ]);
  });

  it('reports missing, lame and foreign delegations', async () => {
    expect(await check('none')).toEqual(['error: none is not delegated']);
    expect(await check('lame')).toEqual([
      'error: lame is delegated to fra1 (127.0.0.3), which does not serve it',
      'warning: lame has only one name server',
    ]);
    expect(await check('cdn.eu', [])).toContain(
      'warning: cdn.eu is delegated to fra1 (127.0.0.3), which is not a PoP',
    );
  });

  it('checks the settings of a running daemon if it gets only the data directory', async () => {
    const { out } = await presage(['doctor', '--data-dir', pop.dataDir, '--resolver', '127.0.0.1:1']);
    expect(out).toContain(`dns.listen 127.0.0.3:${port} (UDP) is open`);
    expect(out).toMatch(/^error +origin +http:\/\/127.0.0.1:1: ECONNREFUSED/m);
  });
});
