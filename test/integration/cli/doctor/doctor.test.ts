import { once } from 'node:events';
import { chmodSync, existsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import type { Diagnosis } from '../../../../node/cli/doctor/doctor.ts';
import { createCharter, createOperator, createPop, revoke } from '../../../../node/cluster/issue.ts';
import { scratch } from '../../../e2e/daemon.ts';
import { presage } from '../../../support/command.ts';
import { freePort } from '../../../support/ports.ts';
import { ONE, TWO } from '../../http/certificates.ts';

const DAY_MS = 86_400_000;
const directory = scratch(afterAll);
const [port, unused] = [await freePort(), await freePort()];
const origin = createServer(({ url, headers }, response) => {
  if (url === '/virtual' && headers.host !== `127.0.0.1:${port}`) return void response.writeHead(404).end();
  if (url === '/late') response.setHeader('date', new Date(Date.now() - 1.5 * DAY_MS).toUTCString());
  response.writeHead(url === '/broken' ? 503 : 200).end();
}).listen(port, '127.0.0.1');
await once(origin, 'listening');
afterAll(() => void origin.close());
const url = `http://127.0.0.1:${port}`;

const operator = await createOperator({ directory, name: 'cdn' });
await createCharter(
  operator,
  `version = 1\nregions = ["eu"]\n[[sites]]\nid = "a"\nhosts = ["*"]\norigin = "${url}"`,
);
await createCharter(
  await createOperator({ directory: join(directory, 'other'), name: 'other' }),
  'version = 1\nregions = ["eu"]',
);
for (const [name, age] of Object.entries({ good: 0, old: 360, expired: 366, future: -1, revoked: 0 })) {
  const { pop } = await createPop(
    operator,
    { name, region: 'eu', days: 365 },
    { now: Date.now() - age * DAY_MS },
  );
  if (name === 'revoked') await revoke(operator, [pop], { now: 0 });
}
await createPop(operator, { name: 'odd', region: 'mars', addressesV4: ['192.0.2.1'] }, { now: Date.now() });
chmodSync(join(directory, 'odd.key'), 0o644);
for (const [name, text] of Object.entries({
  'one.crt': ONE.certificate,
  'one.key': ONE.key,
  'two.key': TWO.key,
})) {
  writeFileSync(join(directory, name), text);
}
const as = (name: string) =>
  `--cluster-key ${name}.key --cluster-certificate ${name}.pem --cluster-charter charter.pem`;

function doctor(flags: string) {
  const base = `doctor --http 127.0.0.1:${unused} --dns off --listen /ip4/127.0.0.1/tcp/0 --transfer off`;
  return presage(`${base} ${flags}`.split(' '), { cwd: directory });
}

describe('presage doctor', () => {
  it('finds no error in a correct setup, and creates nothing', async () => {
    const { code, out } = await doctor(
      `${as('good')} --bootstrap /ip4/127.0.0.1/tcp/${port} --http-tls-certificate one.crt --http-tls-key one.key`,
    );
    expect(code, out).toBe(0);
    for (const check of ['clock', 'ports', 'privileges', 'certificates', 'charter', 'peers', 'origin']) {
      expect(out).toMatch(new RegExp(`^ok +${check} `, 'm'));
    }
    expect(out).toMatch(/one\.example.* is valid until 2126/);
    expect(existsSync(join(directory, '.presage'))).toBe(false);
  });

  it('does not take the address of a front for a listener', async () => {
    const { code, out } = await doctor(`--origin ${url} --front-address 127.0.0.1:${unused}`);
    expect([code, out]).toEqual([0, expect.not.stringContaining('front.address')]);
  });

  it('sends the Host of clients, and names the flag if the origin knows only its own name', async () => {
    const { out } = await doctor(`--origin ${url}/virtual`);
    expect(out).toContain(`404 to the \`Host: 127.0.0.1:${unused}\` of clients`);
    const [flag] = /--origin-host [^\s,]+/.exec(out) ?? [];
    expect((await doctor(`--origin ${url}/virtual ${flag}`)).out).toMatch(/^ok +origin .* with 200/m);
  });

  it.each([
    ['error', 'configuration', 'expected a size', '--storage-budget much'],
    ['error', 'clock', 'ahead of the origin', `--origin ${url}/late`],
    ['error', 'clock', 'issued in the future', as('future')],
    ['error', 'ports', 'already in use', `--http 127.0.0.1:${port}`],
    ['error', 'ports', 'rpc.listen', `--rpc 127.0.0.1:${unused}`],
    ['error', 'ports', '(UDP) cannot be used', '--dns 192.0.2.99:5300'],
    ['error', 'privileges', 'not writable', '--data-dir charter.pem/data'],
    ['warning', 'privileges', 'other users can read', as('odd')],
    ['warning', 'privileges', 'operator.key', as('good')],
    ['warning', 'certificates', 'expires in 4 d', as('old')],
    ['error', 'certificates', 'expired at', as('expired')],
    ['error', 'certificates', 'good.pem is for', as('good').replace('good.key', 'old.key')],
    ['warning', 'certificates', 'does not listen', as('odd')],
    ['error', 'certificates', 'mismatch', '--http-tls-certificate one.crt --http-tls-key two.key'],
    ['error', 'charter', 'signature', as('good').replace('charter.pem', 'other/charter.pem')],
    ['error', 'charter', 'revoked', as('revoked')],
    ['warning', 'charter', 'region mars', as('odd')],
    ['warning', 'peers', 'ECONNREFUSED', `${as('good')} --bootstrap /ip4/127.0.0.1/tcp/1`],
    ['warning', 'disk', 'only', '--storage-budget 8000TiB'],
    ['error', 'origin', 'ECONNREFUSED', '--origin http://127.0.0.1:1'],
    ['warning', 'origin', 'with 503', `--origin ${url}/broken`],
    ['warning', 'dns', 'cannot be queried', '--dns-zones cdn.example.net --resolver 127.0.0.1:1'],
  ])('reports the %s "%s: %s" with a remedy', async (status, check, text, flags) => {
    const { code, out } = await doctor(`${flags} --json`);
    const findings: Diagnosis[] = JSON.parse(out).findings;
    expect(findings).toContainEqual({
      status,
      check,
      message: expect.stringContaining(text),
      remedy: expect.any(String),
    });
    expect(code, out).toBe(status === 'error' ? 1 : 0);
  });
});
