import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { finished } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { createSecureContext, type TLSSocket } from 'node:tls';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { ranking } from '../../protocol/certificates/schedule.ts';
import type { PopId, SiteId } from '../../protocol/core/ids.ts';
import { httpsOf, type Pebble, startPebble } from '../acme/pebble.ts';
import { startResolver } from '../acme/resolver.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, scratch, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';
import { freePort } from '../support/ports.ts';
import type { BenchResult } from './bench.ts';

/**
 * Signs a charter with `certificate = "auto"` for five PoPs, and times until all serve a certificate of Pebble. Then
 * kills the first-ranked PoP just before the renewal, while clients connect to the others until the first certificate
 * has expired. The argument is the epoch. The result compares the time with the part that agreement takes.
 */
const ADDRESSES = ['127.0.0.2', '127.0.0.3', '127.0.0.4', '127.0.0.5', '127.0.0.6'];
/** The first is validated by HTTP-01, the second by DNS-01. */
const HOSTS = ['www.example.test', 'www.cdn.test'] as const;
const VALIDITY_SECONDS = 75;
const CLIENTS_PER_POP = 2;

export async function run({
  json,
  cases,
}: {
  json: boolean;
  cases: readonly string[];
}): Promise<BenchResult> {
  const cleanups: (() => unknown)[] = [];
  const say = (line: string) => (json ? process.stderr : process.stdout).write(`${line}\n`);
  try {
    const directory = scratch((remove) => cleanups.push(remove));
    const [origin, resolver, httpPort] = [await startOrigin(), await startResolver(), await freePort()];
    cleanups.push(() => origin.close(), resolver.close);
    const pebble = await startPebble(directory, {
      dns: resolver.address,
      httpPort,
      validitySeconds: VALIDITY_SECONDS,
    });
    cleanups.push(pebble.stop);
    process.env.NODE_EXTRA_CA_CERTS = pebble.listenerCertificate;
    process.env.PRESAGE_DNS_RESOLVER = resolver.address;
    const cluster = await startCluster(directory, ADDRESSES.length, {
      origin: origin.url,
      addresses: ADDRESSES,
      epoch: cases[0] ?? '1s',
      charter: (toml) => toml.replace('["*"]', JSON.stringify(HOSTS)),
      flags: (index) => [
        '--http',
        `http://${ADDRESSES[index]}:${httpPort}`,
        '--http',
        `https://${ADDRESSES[index]}:0`,
      ],
    });
    const { pops } = cluster;
    cleanups.push(() => Promise.all(pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
    const isAgreed = async (pop: Daemon) =>
      (await pop.rpc<Result<'status'>>('status')).agreement?.charterVersion === 1;
    await until('the cluster has decided its first charter', () => isAgreed(pops[0]!), 300_000);
    const ranked = ranking(
      'main' as SiteId,
      pops.map(({ ready }) => ready.id as PopId),
    );
    const [first, ...others] = ranked.map((id) => pops.find(({ ready }) => ready.id === id)!) as [
      Daemon,
      ...Daemon[],
    ];
    // The authority asks only the last-ranked PoP.
    resolver.delegate('cdn.test', others.at(-1)!.ready.dns!);
    resolver.hosts.set(HOSTS[0], new URL(httpsOf(others.at(-1)!)).hostname);

    const signedAt = performance.now();
    const elapsed = () => Math.round(performance.now() - signedAt);
    await cluster.updateCharter(
      0,
      (toml) => `${toml}certificate = "auto"\nhttpsRedirect = true\n${pebble.toml}`,
    );
    await until('the charter is active', async () => (await certificateOf(first)) !== undefined, 300_000);
    const activeMs = elapsed();
    const runs = await Promise.all(
      pops.map(async (pop) => {
        await until('a handshake succeeds', async () =>
          Boolean(await pebble.handshake(httpsOf(pop), HOSTS[0])),
        );
        return elapsed();
      }),
    );
    const ours = Math.max(...runs);
    say(`charter active after ${activeMs} ms, all PoPs serve after ${ours} ms, orders: ${pebble.orders()}`);

    const { renewAt, expiresAt, orderedBy } = (await certificateOf(first))!;
    const load = Promise.all(others.map((pop) => connectUntil(pebble, pop, expiresAt! + 5_000)));
    await sleep(renewAt! - 1_000 - Date.now());
    await first.stop('SIGKILL');
    const counts = await load;
    say(`${orderedBy} ordered, and ${first.ready.name} was killed a second before the renewal`);
    for (const [at, { served, failures, changedAt }] of counts.entries()) {
      const change = changedAt
        ? `new certificate ${changedAt - renewAt!} ms after it was due`
        : 'no new certificate';
      say(`${others[at]!.ready.name}: ${served} handshakes, ${failures.length} failed, ${change}`);
    }
    say(`${(await certificateOf(others[0]!))?.orderedBy} renewed, orders: ${pebble.orders()}`);
    const [failure] = counts.flatMap(({ failures }) => failures);
    if (failure) throw failure;
    if (pebble.orders() !== 2) throw new Error('expected one order and one renewal');
    return { name: 'certificates', unit: 'ms', ours, peer: activeMs, ratio: ours / activeMs, runs };
  } finally {
    for (const cleanup of cleanups.toReversed()) await cleanup();
  }
}

const certificateOf = async (pop: Daemon) =>
  (await pop.rpc<Result<'certificate.list'>>('certificate.list')).certificates[0];

/** Sends requests until `endAt`, each after a full handshake that verifies the chain, the name and the time. */
async function connectUntil(pebble: Pebble, pop: Daemon, endAt: number) {
  const counts = { served: 0, failures: [] as unknown[], changedAt: 0 };
  const { serialNumber } = await pebble.handshake(httpsOf(pop), HOSTS[0]);
  const secureContext = createSecureContext({ ca: pebble.root });
  const client = async (host: string) => {
    const options = { agent: false, secureContext, servername: host, headers: { host } };
    while (Date.now() < endAt) {
      try {
        const [response] = (await once(get(`${httpsOf(pop)}/page`, options), 'response')) as [
          IncomingMessage,
        ];
        const seen = (response.socket as TLSSocket).getPeerX509Certificate()?.serialNumber;
        if (seen !== serialNumber) counts.changedAt ||= Date.now();
        await finished(response.resume());
        if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}`);
        counts.served += 1;
      } catch (error) {
        counts.failures.push(error);
      }
    }
  };
  await Promise.all(Array.from({ length: CLIENTS_PER_POP }, (_, at) => client(HOSTS[at % HOSTS.length]!)));
  return counts;
}
