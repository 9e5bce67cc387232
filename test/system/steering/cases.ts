import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { HEALTH_PATH } from '../../../node/http/admission/probes.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { until } from '../../e2e/daemon.ts';
import { addressesFor } from '../../e2e/dns/resolver.ts';
import { presage } from '../../support/command.ts';
import { elapse } from '../../support/real-time.ts';
import {
  get,
  type Lab,
  lookUp,
  ORIGIN_PORT,
  openLab,
  POPS,
  RIVAL_ZONE,
  startGdnsd,
  UNBOUND,
  ZONE,
} from './lab.ts';

export type Row = Readonly<Record<string, string | number>>;

const HOUR_MS = 3_600_000;
const CLIENT = '85.214.0.1';
const [FIRST = '', SECOND = ''] = POPS;
const secondsSince = (start: number) => Math.round((performance.now() - start) / 1_000);
const routeOf = ({ pops }: Lab) => pops[1]!.rpc<Result<'dns.route'>>('dns.route', { address: CLIENT });
const firstShare = async (lab: Lab) => Math.round(100 * (await routeOf(lab)).pops[0]!.share);
const command = (lab: Lab, ...args: string[]) => presage([...args, '--data-dir', lab.pops[0]!.dataDir]);
const drop = (hook: string, port: number) =>
  `nft 'add table ip f; add chain ip f c { type filter hook ${hook} priority 0; }; add rule ip f c tcp dport ${port} drop'`;

/** Calls `visit` at a steady rate, until the returned function is called. */
function repeat(perSecond: number, visit: (turn: number) => Promise<unknown>): () => Promise<unknown> {
  const start = performance.now();
  const visits: Promise<unknown>[] = [];
  const timer = setInterval(() => {
    while (visits.length < ((performance.now() - start) * perSecond) / 1_000)
      visits.push(visit(visits.length));
  }, 20);
  return () => {
    clearInterval(timer);
    return Promise.all(visits);
  };
}

/** Each name has its own entry in the cache of unbound, so it stands for the clients of one resolver. */
const resolve = (turn: number, zone = ZONE) => lookUp(UNBOUND, `c${turn % 61}.${zone}`);
/** Spreads the times at which these entries expire. */
async function stagger(): Promise<void> {
  for (let turn = 0; turn < 61; turn += 1) await Promise.all([resolve(turn), elapse(500, 'pace')]);
}

/** Causes a fault just after a client's lookup. Waits until new lookups, and then that client, avoid the first PoP. */
async function failOver(name: string, cause: () => unknown): Promise<void> {
  await until('unbound has the PoP', async () => (await lookUp(UNBOUND, name)) === FIRST);
  cause();
  // A PoP notices the loss of its origin by failing misses.
  const stop = repeat(1, async (turn) => get(await lookUp(UNBOUND, name), `/${name}/${turn}`));
  await until(`${name} avoids the PoP`, async () => (await lookUp(SECOND, name)) === SECOND);
  await until('unbound follows', async () => (await lookUp(UNBOUND, name)) === SECOND);
  await stop();
}

async function overload(lab: Lab, perSecond: number, path: string): Promise<Row[]> {
  await Promise.all([get(FIRST, path), stagger()]);
  const arrivals: boolean[] = [];
  const stop = repeat(perSecond, async (turn) => {
    const address = await resolve(turn);
    arrivals.push(address === FIRST);
    await get(address, path);
  });
  const rows: Row[] = [];
  for (let second = 15; second <= 180; second += 15) {
    await elapse(15_000, 'pace');
    const { pops } = await routeOf(lab);
    rows.push({
      second,
      share: await firstShare(lab),
      clients: percentOf(arrivals.splice(0)),
      reason: pops[0]!.reason,
    });
  }
  void stop();
  return rows;
}

const percentOf = (all: readonly boolean[]) =>
  Math.round((1_000 * all.filter(Boolean).length) / all.length) / 10;

/** Returns a source of paths with Zipf popularity. */
function popular(files: number): () => string {
  const random = seededRandom(1);
  return () => `/files/${Math.floor(files ** random.float())}`;
}

async function drain(lab: Lab, zone: string): Promise<Row[]> {
  const next = popular(600);
  const seen = new Set<string>();
  for (let turn = 0; turn < 2_000; turn += 1) {
    const path = next();
    seen.add(path);
    // A single client would be a crawler, whose files are not handed over.
    await get(FIRST, path, 20_000, `85.214.${turn % 200}.1`);
  }
  const visits: { isMoved: boolean; isRepeated: boolean; outcome: string }[] = [];
  const stop = repeat(20, async (turn) => {
    const [address, path] = [await resolve(turn, zone), next()];
    const isRepeated = seen.has(path);
    seen.add(path);
    visits.push({ isMoved: address !== FIRST, isRepeated, outcome: await get(address, path, 20_000) });
  });
  await elapse(5_000, 'pace');
  const start = performance.now();
  const { code } = await command(lab, 'drain');
  const seconds = secondsSince(start);
  await lab.pops[0]!.stop('SIGKILL');
  await elapse(10_000, 'pace');
  await stop();
  const moved = visits.filter(({ isMoved }) => isMoved);
  const [hits, hitsUnmoved] = [
    percentOf(moved.map(({ outcome }) => outcome === 'hit')),
    percentOf(moved.map(({ isRepeated }) => isRepeated)),
  ];
  return [
    {
      code,
      seconds,
      moved: moved.length,
      hits,
      hitsUnmoved,
      failed: visits.filter(({ outcome }) => outcome === 'failed').length,
    },
  ];
}

export const CASES = {
  async zone(directory) {
    const lab = await openLab(directory, []);
    const delegation = () => command(lab, 'dns', 'delegation');
    await until(
      'all PoPs are name servers',
      async () => (await delegation()).out.match(/ NS /g)?.length === POPS.length,
    );
    await elapse(5_000, 'expiry');
    const servers = [...(await delegation()).out.matchAll(/^(\S+)\. +A +(\S+)$/gm)].flatMap(
      ([, name, address]) => ['--ns', `${name}/${address}`],
    );
    // The root servers are PoPs too, so that Zonemaster asks nobody else.
    const hints = join(directory, 'hints');
    writeFileSync(hints, `. 3600 IN NS root.test.\nroot.test. 3600 IN A ${FIRST}\n`);
    const { stdout } = await promisify(execFile)('zonemaster-cli', [
      '--hints',
      hints,
      '--no-ipv6',
      '--no-progress',
      '--raw',
      '--level',
      'INFO',
      ...servers,
      ZONE,
    ]);
    const tagsOf = (level: string) =>
      [...stdout.matchAll(new RegExp(` (?:${level}) +(\\S+)`, 'g'))].map(([, tag]) => tag);
    const popOf = async (network: string) =>
      POPS.indexOf(
        (await addressesFor({ ...lab.pops[0]!, ready: { dns: `${FIRST}:53` } }, ZONE, network))[0] ?? '',
      );
    const clients = {
      france: await popOf('90.0.0.0'),
      brazil: await popOf('200.147.0.0'),
      japan: await popOf('126.0.0.0'),
      australia: await popOf('1.128.0.0'),
    };
    const [errors, warnings] = [tagsOf('ERROR|CRITICAL').join(), [...new Set(tagsOf('WARNING'))].join()];
    const { out } = await command(lab, 'dns', 'route', '126.0.0.1');
    return [
      {
        ...clients,
        errors,
        warnings,
        passed: tagsOf('INFO').length,
        oldName: (await lookUp(UNBOUND, `ns1.${ZONE}`)) ?? '',
        route: out,
      },
    ];
  },

  async health(directory) {
    const lab = await openLab(directory, []);
    const { process: first } = lab.pops[0]!;
    const faults = {
      port: () => lab.atFirst(drop('input', 80)),
      origin: () => lab.atFirst(drop('output', ORIGIN_PORT)),
      hanging: () => first.kill('SIGSTOP'),
      killed: () => first.kill('SIGKILL'),
    };
    const rows: Row[] = [];
    for (const [fault, cause] of Object.entries(faults)) {
      await until('the PoP is back', async () => (await firstShare(lab)) === 100);
      await elapse(6_000, 'expiry');
      await failOver(`${fault}.${ZONE}`, cause);
      rows.push({ fault, reason: (await routeOf(lab)).pops[0]!.reason });
      lab.atFirst('nft flush ruleset');
      first.kill('SIGCONT');
    }
    return rows;
  },

  requests: async (directory) =>
    overload(await openLab(directory, ['--capacity-requests', '15']), 30, '/small'),

  async bytes(directory) {
    const lab = await openLab(directory, ['--capacity-bandwidth', '1MB/s']);
    lab.atFirst('tc qdisc add dev uplink root tbf rate 8mbit burst 32kb latency 100ms');
    return overload(lab, 10, '/large~200000');
  },

  drain: async (directory) => drain(await openLab(directory, []), ZONE),

  async 'outside-drain'(directory) {
    const lab = await openLab(directory, []);
    await startGdnsd(lab, HEALTH_PATH, 10);
    return drain(lab, RIVAL_ZONE);
  },

  async event(directory) {
    const lab = await openLab(directory, []);
    const start = performance.now();
    await command(
      lab,
      'announce',
      `http://${ZONE}/premiere`,
      '--at',
      new Date(Date.now() + 300_000).toISOString(),
      '--expect',
      '1000000000',
      '--region',
      'r0',
    );
    await until('the event is spread', async () => (await firstShare(lab)) < 50);
    const seconds = secondsSince(start);
    await elapse(15_000, 'expiry');
    const outcomes = await Promise.all(POPS.map((address) => get(address, '/premiere')));
    return [{ seconds, share: await firstShare(lab), hits: percentOf(outcomes.map((one) => one === 'hit')) }];
  },

  /** Old logs have a daily peak of twice the capacity, which is next due in ten minutes. */
  async peak(directory) {
    const peakAt = HOUR_MS * Math.ceil(Date.now() / HOUR_MS);
    const lab = await openLab(directory, [
      '--capacity-requests',
      '1',
      `--clock-offset=${peakAt - 600_000 - Date.now()}ms`,
    ]);
    const next = popular(100);
    const lines = Array.from({ length: 5 * 24 }, (_, hour) => {
      const length = hour % 24 === 0 ? 7_200 : 60;
      return Array.from({ length }, (_, turn) => new Date(peakAt + (hour - 120 + turn / length) * HOUR_MS))
        .filter((at) => at.getTime() < peakAt - 900_000)
        .map((at) =>
          at
            .toUTCString()
            .replace(
              /^.{5}(\d+) (\w+) (\d+) (\S+).*/,
              `${CLIENT} - - [$1/$2/$3:$4 +0000] "GET ${next()} HTTP/1.1" 200 1000\n`,
            ),
        );
    });
    writeFileSync(join(directory, 'access.log'), lines.flat().join(''));
    await command(lab, 'ingest', join(directory, 'access.log'), '--host', ZONE);
    const start = performance.now();
    await until('the peak is spread', async () => (await firstShare(lab)) < 60, 150_000);
    const [seconds, share] = [secondsSince(start), await firstShare(lab)];
    const moved: boolean[] = [];
    for (let turn = 0; turn < 300; turn += 1) {
      const address = await resolve(turn);
      if (address !== FIRST) moved.push((await get(address, next())) === 'hit');
    }
    return [{ seconds, share, moved: moved.length, hits: percentOf(moved) }];
  },
} satisfies Record<string, (directory: string) => Promise<Row[]>>;
