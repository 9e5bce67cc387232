import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { readCertificate } from '../../../node/cluster/files.ts';
import { openOperator } from '../../../node/cluster/issue.ts';
import { obtainZoneKey } from '../../../node/dns/zones/keys.ts';
import { tryLink } from '../../../node/p2p/operator/connect.ts';
import type { ClusterLink } from '../../../node/p2p/operator/link.ts';
import { install, renewDue } from '../../../node/p2p/operator/renewal.ts';
import { issueCertificate, NEVER_MS } from '../../../protocol/cluster/membership/certificate.ts';
import { startInterrupter } from '../../acme/interrupter.ts';
import { Issuer } from '../../acme/issuer.ts';
import { httpsOf, startPebble } from '../../acme/pebble.ts';
import { startResolver } from '../../acme/resolver.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../../e2e/daemon.ts';
import { askSigned } from '../../e2e/dns/signed.ts';
import { startOrigin, type TestOrigin } from '../../e2e/origin.ts';
import { resolve } from '../../e2e/resolver.ts';
import { presage } from '../../support/command.ts';
import { freePort } from '../../support/ports.ts';
import { installed } from '../../support/programs.ts';
import { elapse } from '../../support/real-time.ts';
import { type Anchor, validate, wire } from '../../unit/dns/validator.ts';

const NAME = 'www.example.test';
const ADDRESSES = ['127.0.0.1', '127.0.0.2', '127.0.0.3'];
const ALL = [...ADDRESSES.keys()];
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const SHIM = new URL('../../compat/releases/shifted-clock.ts', import.meta.url);

describe.runIf(installed('pebble', 'openssl'))('A cluster without an operator', () => {
  const directory = scratch(afterAll);
  const clockOf = (index: number) => join(directory, `clock${index}`);
  let cluster: TestCluster;
  let origin: TestOrigin;
  let anchors: Anchor[];
  /** Time that has passed for the whole world of the test. */
  let passedMs = 0;
  const now = () => Date.now() + passedMs;

  async function setClocks(pops: readonly number[], errorMs: number): Promise<void> {
    for (const file of pops.map(clockOf)) {
      writeFileSync(`${file}.new`, String(passedMs + errorMs));
      renameSync(`${file}.new`, file);
    }
    await elapse(50, 'expiry');
  }

  beforeAll(async () => {
    origin = await startOrigin({ sendsDate: false });
    const resolver = await startResolver();
    resolver.hosts.set(NAME, '127.0.0.1');
    const httpPort = await freePort();
    const pebble = await startPebble(directory, { dns: resolver.address, httpPort, badNonces: 0 });
    // Pebble's clock cannot be moved, so its certificates are signed again with the dates of the test.
    const issuer = new Issuer();
    const proxy = await startInterrupter(pebble, (chain) =>
      issuer.certify(new X509Certificate(chain).publicKey, {
        names: [NAME],
        notBefore: now(),
        notAfter: now() + 90 * DAY_MS,
      }),
    );
    vi.stubEnv('NODE_EXTRA_CA_CERTS', pebble.listenerCertificate);
    vi.stubEnv('PRESAGE_DNS_RESOLVER', resolver.address);
    const keys = join(directory, 'zone-keys');
    anchors = [
      { apex: wire('cdn.test'), dnskey: Buffer.from((await obtainZoneKey(keys, 'cdn.test')).key.dnskey) },
    ];
    await setClocks(ALL, 0);
    cluster = await startCluster(directory, ALL.length, {
      origin: origin.url,
      addresses: ADDRESSES,
      httpPorts: ALL.map(() => httpPort),
      site: `[[sites]]\nid = "tls"\nhosts = ["${NAME}"]\norigin = "${origin.url}"\ncertificate = "auto"\n[acme]\ndirectory = "${proxy.directory}"\nacceptTerms = true`,
      launcher: (index) => ['env', `NODE_OPTIONS=--import=${SHIM}`, `TEST_CLOCK_FILE=${clockOf(index)}`],
      flags: (index) => [
        ...['--http', `http://${ADDRESSES[index]}:${httpPort}`, '--http', `https://${ADDRESSES[index]}:0`],
        ...['--dns-dnssec', keys],
      ],
    });
    return async () => {
      await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
      proxy.close();
      await Promise.all([pebble.stop(), resolver.close(), origin.close()]);
      vi.unstubAllEnvs();
    };
  });

  const get = (pop: Daemon, path: string) =>
    http({ url: `${pop.ready.http?.split(',')[0]}${path}`, headers: { host: 'files.example' } });
  const versionsOf = (path: string) =>
    Promise.all(
      cluster.pops.map(async (pop) => Number(/(\d+)"$/.exec((await get(pop, path)).headers.etag ?? '')?.[1])),
    );
  const untilAll = (what: string, holds: (pop: Daemon) => Promise<boolean>) =>
    until(what, async () => (await Promise.all(cluster.pops.map(holds))).every(Boolean));

  function change(path: string): number[] {
    const version = (origin.versions.get(path) ?? 1) + 1;
    origin.versions.set(path, version);
    return ALL.map(() => version);
  }

  async function hasValidTls(pop: Daemon): Promise<boolean> {
    const { hostname: host, port } = new URL(httpsOf(pop));
    const socket = connect({ host, port: Number(port), servername: NAME, rejectUnauthorized: false });
    await once(socket, 'secureConnect');
    const expiry = Date.parse(socket.getPeerCertificate().valid_to);
    socket.destroy();
    return expiry > now();
  }

  async function expectAllToWork(): Promise<void> {
    const since = now();
    await cluster.meshed();
    await untilAll('a decision on the demand of all PoPs', async (pop) => {
      const { epochs } = await pop.rpc<Result<'epochs'>>('epochs', { limit: 3 });
      return epochs.some(
        ({ state, summaries, endedAt }) =>
          state === 'agreed' && summaries >= ALL.length && endedAt > since && endedAt <= now(),
      );
    });
    for (const pop of cluster.pops) {
      validate(await askSigned(pop, 'cdn.test', 'DNSKEY'), anchors, Math.floor(now() / 1_000));
      await versionsOf('/page');
      const changed = change('/page');
      await pop.rpc('purge', { url: 'http://files.example/page', wait: true, timeoutMs: 60_000 });
      expect(await versionsOf('/page')).toEqual(changed);
    }
    for (const [region, address] of ADDRESSES.entries())
      await untilAll(`DNS returns ${address}`, async (pop) =>
        (await resolve(pop, 'cdn.test', `10.${region}.0.0`)).includes(address),
      );
    await untilAll('a valid TLS certificate', hasValidTls);
  }

  it('works on its first day', expectAllToWork);

  it('has a certificate extended that an earlier release has limited, but not one that the operator has', async () => {
    const operator = await openOperator(directory);
    const via = cluster.pops[0]?.ready.p2p?.split(',') ?? [];
    const linked = async <T>(work: (link: ClusterLink) => Promise<T>): Promise<T> => {
      const { link, failure } = await tryLink(operator, { via });
      if (!link) throw failure;
      return work(link).finally(() => link.close());
    };
    const renew = (...args: string[]) =>
      presage(['keys', 'renew', 'pop1', '--dir', directory, '--via', `${via[0]}`, ...args]);
    const asks = async () =>
      (await presage(['status', '--data-dir', `${cluster.pops[0]?.dataDir}`])).out.includes(
        '`presage apply` once',
      );
    const previous = await readCertificate(join(directory, 'pop0.pem'));
    const notBefore = now();
    const certificate = { ...previous, notBefore, expiry: notBefore + 365 * DAY_MS };
    await linked((link) =>
      install(operator, link, { certificate, previous, signed: issueCertificate(certificate, operator.key) }),
    );
    await renew('--days', '365');
    expect(await asks()).toBe(true);
    expect(await linked((link) => renewDue(operator, link, now()))).toMatchObject([
      { name: 'pop0', expiry: NEVER_MS, delivered: true },
    ]);
    expect([await asks(), (await renew()).out]).toEqual([false, expect.stringContaining('9999')]);
  });

  it.each([
    { wrong: [0], hours: 8 },
    { wrong: ALL, hours: 87_600 },
    { wrong: [1], hours: -87_600 },
    { wrong: [2], hours: 87_600 },
    { wrong: ALL, hours: -8 },
  ])('recovers after the clocks $wrong were off by $hours hours', async ({ wrong, hours }) => {
    const path = `/brief/${wrong}/${hours}`;
    await setClocks(wrong, hours * HOUR_MS);
    origin.maxAge = 1;
    await versionsOf(path);
    origin.maxAge = 3_600;
    for (const pop of cluster.pops) await askSigned(pop, 'cdn.test', 'DNSKEY');
    await elapse(2_500, 'expiry');
    const changed = change(path);
    await setClocks(wrong, 0);
    await expectAllToWork();
    expect(await versionsOf(path)).toEqual(changed);
  });

  it('takes in a PoP that has started with its clock ahead', async () => {
    await cluster.pops[2]?.stop();
    await setClocks([2], 8 * HOUR_MS);
    await cluster.restart(2);
    await elapse(2_500, 'expiry');
    await setClocks([2], 0);
    await expectAllToWork();
  });

  it.each([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])('works after %d years', async (years) => {
    passedMs = years * 366 * DAY_MS;
    await setClocks(ALL, 0);
    if (years === 10) {
      await cluster.pops[1]?.stop('SIGKILL');
      await cluster.restart(1);
    }
    await expectAllToWork();
  });

  it('keeps the responses of a former origin away, although it has moved while the clocks were behind', async () => {
    const next = await startOrigin({ sendsDate: false });
    for (const path of ['/before', '/sign']) next.versions.set(path, 7);
    await versionsOf('/before');
    await setClocks(ALL, -8 * HOUR_MS);
    await cluster.updateCharter(0, (toml) => toml.replace(origin.url, next.url));
    await untilAll('hits from the new origin', async (pop) => {
      const { headers } = await get(pop, '/sign');
      return headers.etag === '"/sign-7"' && /hit/.test(headers['cache-status'] ?? '');
    });
    await setClocks(ALL, 0);
    expect(await versionsOf('/before')).toEqual([7, 7, 7]);
    await next.close();
  });
});
