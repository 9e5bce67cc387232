import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { previewCharter } from '../../../node/cluster/standalone.ts';
import { explainConfig, loadConfig } from '../../../node/config/config.ts';
import { scratch } from '../../e2e/daemon.ts';

const flags = {
  origin: 'http://origin.test',
  domain: 'www.example.net',
  'accept-terms': 'on',
  zone: 'cdn.example.net',
  address: '127.0.0.1',
};

it('derives a site, its certificate and the listeners from `domain` and `zone`', () => {
  const config = loadConfig({ flags, cwd: '/' });
  expect(config.http.listen).toMatchObject([
    { port: 80, secure: false },
    { port: 443, secure: true },
  ]);
  expect(config.dns.listen).toEqual([{ host: '127.0.0.1', port: 53 }]);
  expect(previewCharter(config).sites).toMatchObject([
    { hosts: [flags.domain], certificate: 'auto', httpsRedirect: true, zone: flags.zone },
  ]);
});

it.each([
  ['accept-terms', '--accept-terms on'],
  ['origin', 'set origin too'],
  ['address', 'set address too'],
])('says what is missing without --%s', (flag, remedy) =>
  expect(() => loadConfig({ flags: { ...flags, [flag]: undefined }, cwd: '/' })).toThrow(remedy),
);

it.each([
  [{}, undefined],
  [{ preset: 'static' }, undefined],
  [{ http: ['127.0.0.1:80', '192.0.2.1:80'] }, undefined],
  [{ http: ['127.0.0.1:80', '[::1]:80', 'unix:/a'] }, ['*']],
  [{ hosts: ['a.test', 'b.test'] }, ['a.test', 'b.test']],
  [{ hosts: '*' }, ['*']],
  [{ 'origin-host': 'origin.test' }, ['*']],
  [{ preset: 'maven' }, ['*']],
])('with %j, lets clients beyond loopback name the hosts %j', (more, hosts) => {
  const load = () =>
    previewCharter(loadConfig({ flags: { origin: flags.origin, http: ':80', ...more }, cwd: '/' }));
  if (hosts) expect(load().sites).toMatchObject([{ hosts }]);
  else expect(load).toThrow('Add --hosts NAME');
});

it('starts a member with the flags of the standalone PoP that it was', () => {
  const cwd = scratch(onTestFinished);
  const folder = join(cwd, '.presage/cluster');
  mkdirSync(folder, { recursive: true });
  writeFileSync(
    join(folder, 'presage.toml'),
    'dns.listen = ":1"\ncluster = { key = "k", certificate = "c", charter = "h" }',
  );
  // `doctor` passes the values of the running daemon as flags.
  for (const more of [{}, { 'cluster-certificate': join(folder, 'c') }]) {
    const { config, warnings } = explainConfig({ cwd, flags: { ...flags, ...more, dns: 'off' } });
    expect(config).toMatchObject({
      origin: undefined,
      cluster: { key: join(folder, 'k') },
      dns: { listen: [] },
    });
    expect(config.http.listen).toHaveLength(2);
    expect(warnings).toEqual([expect.stringContaining('charter replaces origin')]);
  }
});
