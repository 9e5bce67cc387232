import { existsSync } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { CORES, type Served, startNginx, startPresage, stop } from '../http-servers.ts';
import { pin, runSeconds, say } from '../processes.ts';
import { median } from '../statistics.ts';
import { Clients } from '../typical/clients.ts';
import { withPeer } from '../typical/peer.ts';
import { type Case, KB, type Request } from '../typical/traffic.ts';
import { LargeOrigin, pathOf } from './origin.ts';

const MB = 1024 * KB;
/** Size of the files that hits are spread over, and of all responses in a round of hits or of misses. */
const BYTES = { stored: 384 * MB, hits: 1024 * MB, misses: 192 * MB };
const IN_FLIGHT = 16;
/** Large files are too few for V8 to compile the way of a request, as it would have on a real PoP. */
const WARM_UP = { requests: 9_000, files: 64, size: 66 * KB };
/** Where the command in docs/project/contributing.md installs a newer nginx. */
const NEWER_NGINX = resolve(import.meta.dirname, '../../../.ci/programs/nginx/bin/nginx');

interface LargeCase {
  readonly protocol: Case['protocol'];
  readonly source: 'store' | 'origin' | 'peer';
}

const CASES: Readonly<Record<string, LargeCase>> = {
  'large-plain': { protocol: 'plain', source: 'store' },
  'large-tls': { protocol: 'http/1.1', source: 'store' },
  'large-http2': { protocol: 'h2', source: 'store' },
  'large-misses': { protocol: 'http/1.1', source: 'origin' },
  'large-peer': { protocol: 'http/1.1', source: 'peer' },
};
export const LARGE = Object.keys(CASES);
export const NGINX_PROGRAMS = ['nginx', ...(existsSync(NEWER_NGINX) ? [NEWER_NGINX] : [])];

export interface LargeOptions {
  readonly names: readonly string[];
  readonly sizesKb: readonly number[];
  readonly rounds: number;
  /** Each case is compared with the one that is fastest in it. */
  readonly nginx: readonly string[];
  readonly directory: string;
}

/** Medians of one case and size. */
export interface LargeResult {
  readonly name: string;
  /** Gbit per second of the server's processor time. */
  readonly gbit: number;
  readonly nginxGbit: number;
  readonly nginx: string;
  readonly ratio: number;
  readonly runs: readonly number[];
}

/** A server, and the PoP that gets each of its requests first. */
interface Lane {
  readonly name: string;
  readonly server: Served;
  readonly holder?: Served;
}

/** Compares the bytes that the daemon and nginx send per second of processor time. Clients and origin have their own core. */
export async function measureLarge(options: LargeOptions): Promise<LargeResult[]> {
  pin(process.pid, CORES.load);
  const origin = new LargeOrigin();
  const url = await origin.listen();
  const stage = new Stage(origin, options);
  try {
    for (const [name, traffic] of Object.entries(CASES)) {
      if (!options.names.includes(name)) continue;
      // Each case starts with empty stores, so that its files fit into the page cache.
      const directory = join(options.directory, name);
      await mkdir(directory);
      await withNginx(options.nginx, directory, url, traffic, async (others) => {
        const compare = (server: Served, holder?: Served) =>
          stage.compare(name, traffic, { name: 'Presage', server, ...(holder && { holder }) }, others);
        if (traffic.source === 'peer') return withPeer('peer', directory, url, compare);
        const isSecure = traffic.protocol !== 'plain';
        const daemon = await startPresage(directory, url, { name, isSecure, flags: ['--http-threads', '1'] });
        await compare(daemon).finally(() => stop(daemon));
      });
      await rm(directory, { recursive: true });
    }
    return stage.results;
  } finally {
    origin.close();
  }
}

async function withNginx(
  programs: readonly string[],
  directory: string,
  origin: string,
  { protocol }: LargeCase,
  use: (lanes: readonly Lane[]) => Promise<void>,
): Promise<void> {
  const lanes: Lane[] = [];
  try {
    for (const name of programs) {
      const own = join(directory, `nginx-${lanes.length}`);
      await mkdir(own);
      const nginx = await startNginx(own, origin, { nginx: name });
      lanes.push({ name, server: protocol === 'plain' ? nginx : { ...nginx, url: nginx.secure } });
    }
    await use(lanes);
  } finally {
    for (const { server } of lanes) await stop(server);
  }
}

class Stage {
  readonly results: LargeResult[] = [];
  readonly #origin: LargeOrigin;
  readonly #options: LargeOptions;
  #serial = 1_000_000;

  constructor(origin: LargeOrigin, options: LargeOptions) {
    this.#origin = origin;
    this.#options = options;
  }

  async compare(name: string, traffic: LargeCase, ours: Lane, others: readonly Lane[]): Promise<void> {
    const isHit = traffic.source === 'store';
    const { requests, files, size: small } = WARM_UP;
    if (isHit)
      await load(
        ours.server,
        traffic,
        filesOf(small, requests, (at) => at % files),
      );
    else
      await this.#round(
        ours,
        traffic,
        filesOf(small, requests / 8, () => this.#serial++),
      );
    for (const kb of this.#options.sizesKb) {
      const size = kb * KB;
      const stored = Math.ceil(BYTES.stored / size);
      const draw = () =>
        isHit
          ? filesOf(size, BYTES.hits / size, (at) => at % stored)
          : filesOf(size, BYTES.misses / size, () => this.#serial++);
      const lanes = [ours, ...others].map((lane) => ({ ...lane, rates: [] as number[] }));
      // Request each file twice. With cookies, only the second request may fill the cache.
      for (const { server } of isHit ? [...lanes, ...lanes] : [])
        await load(
          server,
          traffic,
          filesOf(size, stored, (at) => at),
        );
      // The servers alternate, so that other load affects all alike. The first round warms up.
      for (let round = 0; round <= this.#options.rounds; round += 1)
        for (const lane of lanes) {
          const rate = await this.#round(lane, traffic, draw());
          if (round > 0) lane.rates.push(rate);
        }
      const [own, ...rest] = lanes;
      const [fastest] = rest.sort((a, b) => median(b.rates) - median(a.rates));
      if (own && fastest) this.#report(`${name} ${kb} KB`, own.rates, fastest);
    }
  }

  /** Returns Gbit per second of processor time. Throws if the origin's count shows another source than the case intends. */
  async #round({ server, holder }: Lane, traffic: LargeCase, files: readonly Request[]): Promise<number> {
    if (holder) await load(holder, traffic, files).then(() => sleep(800));
    const [seconds, fetched] = [await runSeconds(server.process.pid), this.#origin.bytes];
    await load(server, traffic, files);
    const bytes = files.reduce((sum, { size }) => sum + size, 0);
    const share = (this.#origin.bytes - fetched) / bytes;
    if (Math.abs(share - Number(traffic.source !== 'store' && !holder)) > 0.25)
      throw new Error(`the origin sent ${share.toFixed(2)} of the bytes of ${server.url}`);
    return (8 * bytes) / 1e9 / ((await runSeconds(server.process.pid)) - seconds);
  }

  #report(name: string, rates: readonly number[], nginx: { name: string; rates: readonly number[] }): void {
    const runs = rates.map((rate, at) => Number((rate / (nginx.rates[at] ?? Number.NaN)).toFixed(2)));
    const [gbit = 0, nginxGbit = 0] = [rates, nginx.rates].map((all) => Number(median(all).toFixed(1)));
    this.results.push({ name, gbit, nginxGbit, nginx: nginx.name, ratio: median(runs), runs });
    say(
      `${name}: ${median(runs)} of ${nginx.name} (${runs.join(', ')}), ${gbit} Gbit/s per core against ${nginxGbit}`,
    );
  }
}

const filesOf = (size: number, count: number, idOf: (at: number) => number): Request[] =>
  Array.from({ length: Math.ceil(count) }, (_, at) => ({
    path: pathOf(size, idOf(at)),
    size,
    referer: 'https://one.example/',
    cookie: 'seen=1',
  }));

/** Fetches files, and waits for the work that follows the last response. */
async function load({ url, process: { pid } }: Served, { protocol }: LargeCase, files: readonly Request[]) {
  const clients = new Clients(url, protocol, IN_FLIGHT);
  await clients.fetchAll(files).finally(() => clients.close());
  for (let [tries, before] = [0, 0]; tries < 40; tries += 1) {
    const now = await runSeconds(pid);
    if (now - before < 0.004) return;
    before = now;
    await sleep(80);
  }
}
