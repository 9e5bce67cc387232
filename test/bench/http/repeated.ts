import { CONNECTIONS, type Loaded, p99At, warm } from '../http-load.ts';
import {
  MEMORY_MB,
  type Served,
  startEdge,
  startNginx,
  startOrigin,
  startPresage,
  startVarnish,
  stop,
} from '../http-servers.ts';
import { say } from '../processes.ts';
import { median, spread } from '../statistics.ts';
import { CASES, type Case } from './cases.ts';

/** Number of runs per server and case. Servers alternate, so that other load affects all of them alike. */
const ROUNDS = Number(process.env.HTTP_ROUNDS ?? 5);
const PRESET = process.env.HTTP_PRESET;

/**
 * `ours` is the daemon, `preset` the same with `PRESET`, `edge` its HTTP edge alone, `peer` nginx, `bare` Node's own
 * server with nothing behind it.
 */
type Name = 'ours' | 'preset' | 'peer' | 'varnish' | 'edge' | 'bare';
type ByName<T> = Partial<Record<Name, T>>;

/** Results of one case, by server. */
interface Measured {
  readonly name: string;
  readonly rate: ByName<number>;
  readonly ratePerCpu: ByName<number>;
  /** Rate of Presage divided by that of nginx. */
  readonly ratio: number;
  /** Like `ratio`, but per CPU second of each server. */
  readonly ratioPerCpu: number;
  readonly varnishRatio?: number;
  readonly varnishRatioPerCpu?: number;
  /** Rate per CPU second with the preset, divided by that without rules: the median of the rounds. */
  readonly presetRatioPerCpu?: number;
  readonly p99Ms: ByName<number | undefined>;
  /** Each server runs at half of its own `rate`. */
  readonly p99AtHalfLoadMs?: { readonly ours: number; readonly peer: number; readonly ratio: number };
  readonly spread: ByName<[low: number, high: number]>;
  readonly runs: ByName<number[]>;
  readonly rssMiB: ByName<[low: number, high: number]>;
  /** Origin requests per distinct resource. */
  readonly originRequests?: ByName<number>;
}

/**
 * Repeats one request, and measures the daemon, nginx and Varnish in front of the same origin.
 * The edge alone and Node's own HTTP server are further baselines.
 *
 * `HTTP_CASES` selects cases by parts of their names. `HTTP_ROUNDS` sets the number of runs.
 * `HTTP_PRESET` adds a daemon with this preset.
 * Needs Debian's nginx-light, varnish, wrk and nghttp2-client.
 */
export async function measureRepeated(directory: string) {
  const started: Served[] = [];
  const begin = async <S extends Served>(starting: Promise<S>): Promise<S> => {
    const server = await starting;
    started.push(server);
    return server;
  };
  try {
    const origin = await begin(startOrigin());
    const nginx = await begin(startNginx(directory, origin.url));
    const daemon = (isSecure: boolean, preset?: string) => {
      const flags = ['--storage-memory', `${MEMORY_MB}MiB`, ...(preset ? ['--preset', preset] : [])];
      const name = `${isSecure ? 'tls' : 'plain'}${preset ?? ''}`;
      return begin(startPresage(directory, origin.url, { name, isSecure, flags }));
    };
    const daemons = async (isSecure: boolean) => ({
      ours: await daemon(isSecure),
      ...(PRESET && { preset: await daemon(isSecure, PRESET) }),
    });
    const plain = lazy(async () => ({
      peer: nginx,
      varnish: await begin(startVarnish(directory, origin.url)),
      ...(await daemons(false)),
      edge: await begin(startEdge(origin.url)),
    }));
    const secure = lazy(async () => ({
      peer: { ...nginx, url: nginx.secure },
      ...(await daemons(true)),
    }));
    const cases: Measured[] = [];
    const wanted = process.env.HTTP_CASES?.split(',');
    for (const each of CASES) {
      if (wanted && !wanted.some((word) => each.name.includes(word))) continue;
      const bare = each.bare && (await begin(each.bare(each.bytes)));
      const servers = { ...(await (each.kind === 'tls' ? secure() : plain())), ...(bare && { bare }) };
      const measured = await measure(each, servers, origin.url, directory);
      say(`${each.name}: ${measured.ratioPerCpu.toFixed(2)} times nginx per CPU second`);
      if (PRESET)
        say(`${each.name}: ${measured.presetRatioPerCpu?.toFixed(3)} of that with the preset ${PRESET}`);
      cases.push({ ...measured, ...(await atHalfLoad(each, servers, measured.rate, directory)) });
      if (bare) await stop(bare);
    }
    const [first] = cases;
    if (!first) throw new Error(`no case is named ${wanted}`);
    return {
      name: 'http',
      unit: `requests/s, ${first.name}, one thread each`,
      ours: first.rate.ours ?? Number.NaN,
      peer: first.rate.peer ?? Number.NaN,
      ratio: first.ratio,
      runs: first.runs.ours ?? [],
      bareNodeHttp: first.rate.bare,
      cases,
      rssMiB: first.rssMiB,
      against: 'nginx with proxy_cache',
    };
  } finally {
    for (const server of started) await stop(server);
  }
}

async function measure(
  { name, bytes, kind, load }: Case,
  servers: ByName<Served>,
  origin: string,
  directory: string,
): Promise<Measured> {
  const names = Object.keys(servers) as Name[];
  const lists = <T>(): ByName<T[]> => Object.fromEntries(names.map((server) => [server, []]));
  const runs = lists<Loaded>();
  const originRequests = lists<number>();
  for (const server of names) if (server !== 'bare') await warm(`${servers[server]!.url}/${bytes}`, bytes);
  // These runs fill the caches. V8 needs two to compile the code.
  for (const [n, server] of (['peer', 'ours', 'ours', 'preset', 'preset', 'bare', 'bare'] as const).entries())
    if (servers[server]) await load(servers[server]!, directory, ROUNDS + n);
  for (let round = 0; round < ROUNDS; round += 1) {
    for (const server of names) {
      const at = servers[server]!;
      const before = kind === 'miss' ? await asked(origin) : 0;
      const loaded = await load(at, directory, round);
      runs[server]?.push(loaded);
      if (kind === 'miss')
        originRequests[server]?.push((CONNECTIONS * ((await asked(origin)) - before)) / loaded.requests);
      const { rate, ratePerCpu, rssMiB } = loaded;
      say(
        `${name}, ${server}, run ${round + 1} of ${ROUNDS}: ${Math.round(rate)} requests/s, ` +
          `${Math.round(ratePerCpu)} per CPU second, ${rssMiB} MiB`,
      );
    }
  }
  const each = <T>(of: (runs: readonly Loaded[]) => T): ByName<T> =>
    Object.fromEntries(names.map((server) => [server, of(runs[server]!)]));
  const rate = each((list) => median(list.map((it) => it.rate)));
  const perCpu = each((list) => median(list.map((it) => it.ratePerCpu)));
  const against = (values: ByName<number>, peer: Name) => values.ours! / values[peer]!;
  return {
    name,
    rate,
    ratePerCpu: perCpu,
    ratio: against(rate, 'peer'),
    ratioPerCpu: against(perCpu, 'peer'),
    ...(servers.varnish && {
      varnishRatio: against(rate, 'varnish'),
      varnishRatioPerCpu: against(perCpu, 'varnish'),
    }),
    ...(runs.preset && {
      presetRatioPerCpu: median(runs.preset.map((run, at) => run.ratePerCpu / runs.ours![at]!.ratePerCpu)),
    }),
    p99Ms: each((list) => {
      const known = list.map((it) => it.p99Ms).filter((it) => it !== undefined);
      return known.length > 0 ? median(known) : undefined;
    }),
    spread: each((list) => spread(list.map((it) => it.rate))),
    runs: each((list) => list.map((it) => it.rate)),
    rssMiB: each((list) => spread(list.map((it) => it.rssMiB))),
    ...(kind === 'miss' && {
      originRequests: Object.fromEntries(names.map((server) => [server, median(originRequests[server]!)])),
    }),
  };
}

/** Returns the number of requests that the origin has received. */
const asked = async (origin: string): Promise<number> =>
  Number(await (await fetch(`${origin}/requests`)).text());

async function atHalfLoad(
  { name, bytes, paced }: Case,
  servers: ByName<Served>,
  rate: ByName<number>,
  directory: string,
): Promise<Pick<Measured, 'p99AtHalfLoadMs'>> {
  if (!paced) return {};
  const runs = { peer: [] as number[], ours: [] as number[] };
  for (let round = 0; round < ROUNDS; round += 1)
    for (const server of ['peer', 'ours'] as const)
      runs[server].push(await p99At(rate[server]! / 2, servers[server]!, `/${bytes}`, paced, directory));
  const [ours, peer] = [median(runs.ours), median(runs.peer)];
  say(`${name}: p99 at half load ${ours} ms, nginx ${peer} ms`);
  return { p99AtHalfLoadMs: { ours, peer, ratio: ours / peer } };
}

function lazy<T>(create: () => T): () => T {
  let value: T | undefined;
  return () => (value ??= create());
}
