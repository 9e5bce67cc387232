import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { CORES, type Served, startNginx, startPresage, stop } from '../http-servers.ts';
import { cpuSeconds, mainThreadSeconds, pin, residentMiB, say } from '../processes.ts';
import { median } from '../statistics.ts';
import { Clients } from './clients.ts';
import { Origin } from './origin.ts';
import { withPeer } from './peer.ts';
import { CASES, type Case, FOLDERS, inTurn } from './traffic.ts';

/** V8 needs several seconds of load to compile a path. */
const WARM_UP_ROUNDS = 3;
/** Work that follows the last response counts too, real ms. */
const AFTERMATH_MS = 150;
/** Requests in one round of misses through a peer. All rounds together stay below the versions that PoPs announce. */
const PEER_REQUESTS = 1_500;

type Name = keyof typeof CASES;
const THREADED: readonly Name[] = ['hits', 'catalogue', 'uncacheable', 'misses'];
export const TYPICAL = [...Object.keys(CASES), 'peer', 'parent', 'shares'];

export interface TypicalOptions {
  /** Some of `TYPICAL`. `shares` repeats the selected cases with two threads. */
  readonly names: readonly string[];
  readonly rounds: number;
  readonly preset: string;
  readonly directory: string;
}

/** Processor time for one request, µs. */
interface Round {
  readonly all: number;
  readonly main: number;
}

/** Medians of one case. */
export interface Compared {
  readonly name: string;
  readonly micros: number;
  readonly nginxMicros: number;
  /** Requests per second of processor time, divided by those of nginx in the same round. */
  readonly ratio: number;
  readonly runs: readonly number[];
  readonly residentMiB: number;
}

/**
 * Compares the daemon with nginx on typical traffic: TLS 1.3, 256 client networks, and a browser's headers that differ in
 * every request. The servers run on one core, and the clients and the origin on another.
 */
export async function measureTypical({ names, rounds, preset, directory }: TypicalOptions) {
  pin(process.pid, CORES.load);
  const origin = new Origin();
  const url = await origin.listen();
  const stage = new Stage(origin, rounds);
  const started: Served[] = [];
  const cases = (Object.keys(CASES) as Name[]).filter((name) => names.includes(name));
  try {
    const plain = await startNginx(directory, url);
    const nginx = { ...plain, url: plain.secure };
    started.push(nginx);
    const daemon = async (threads: number) => {
      const flags = ['--preset', preset, '--http-threads', String(threads)];
      started.push(await startPresage(directory, url, { name: `typical-${threads}`, isSecure: true, flags }));
      return started.at(-1)!;
    };
    const single = await daemon(1);
    const compared: Compared[] = [];
    for (const name of cases) compared.push(await stage.compare(name, CASES[name], single, nginx));
    await stop(single);
    const shares = [];
    if (names.includes('shares')) {
      const threaded = await daemon(2);
      for (const name of cases) if (THREADED.includes(name)) shares.push(await stage.share(name, threaded));
      await stop(threaded);
    }
    const misses = { ...CASES.misses, requests: PEER_REQUESTS };
    // nginx has no peers, so it asks the origin.
    const fromPeer = (asker: Served, holder: Served) => stage.compare('peer', misses, asker, nginx, holder);
    if (names.includes('peer')) compared.push(await withPeer('peer', directory, url, fromPeer));
    const throughParent = async (asker: Served, parent: Served) => {
      await mkdir(join(directory, 'child'));
      const child = await startNginx(join(directory, 'child'), [plain.url, url]);
      started.push(child);
      return stage.compare(
        'parent',
        misses,
        { ...asker, parent },
        { ...child, url: child.secure, parent: plain },
      );
    };
    if (names.includes('parent')) compared.push(await withPeer('parent', directory, url, throughParent));
    return { compared, shares };
  } finally {
    for (const server of started) await stop(server);
    origin.close();
  }
}

class Stage {
  /** The folders whose objects each server has stored. */
  readonly #filled = new Map<Served, Set<Case['folder']>>();
  readonly #origin: Origin;
  readonly #rounds: number;

  constructor(origin: Origin, rounds: number) {
    this.#origin = origin;
    this.#rounds = rounds;
  }

  /** The servers alternate, so that other load affects both alike. `holder` gets each request before Presage does. */
  async compare(
    name: string,
    traffic: Case,
    ours: Served,
    nginx: Served,
    holder?: Served,
  ): Promise<Compared> {
    const [own, other] = [await this.#prepare(ours, traffic), await this.#prepare(nginx, traffic)];
    const ahead = holder && new Clients(holder.url, traffic.protocol);
    const measureOurs = async () => {
      if (!ahead) return this.#measure(ours, own, traffic);
      const ids = Array.from({ length: traffic.requests }, FOLDERS[traffic.folder].draw);
      const again =
        (at = inTurn()) =>
        () =>
          ids[at()]!;
      await ahead.load(traffic.folder, again(), ids.length);
      await sleep(1_000);
      const { origin: _, ...withoutOrigin } = traffic;
      return this.#measure(ours, own, withoutOrigin, again());
    };
    for (let round = 0; round < WARM_UP_ROUNDS; round += 1) await measureOurs();
    await this.#measure(nginx, other, traffic);
    const pairs: [Round, Round][] = [];
    while (pairs.length < this.#rounds)
      pairs.push([await measureOurs(), await this.#measure(nginx, other, traffic)]);
    for (const clients of [own, other, ahead]) clients?.close();
    const runs = pairs.map(([a, b]) => Number((b.all / a.all).toFixed(2)));
    const result = {
      name,
      micros: Math.round(median(pairs.map(([{ all }]) => all))),
      nginxMicros: Math.round(median(pairs.map(([, { all }]) => all))),
      ratio: median(runs),
      runs,
      residentMiB: await residentMiB(ours.process.pid),
    };
    say(
      `${name}: ${result.ratio} of nginx (${runs.join(', ')}), ${result.micros} µs against ${result.nginxMicros}, ` +
        `${result.residentMiB} MiB`,
    );
    return result;
  }

  /** Measures the work that stays on the main thread if HTTP threads serve the connections. It limits a large machine. */
  async share(name: Name, server: Served) {
    const clients = await this.#prepare(server, CASES[name]);
    const all: Round[] = [];
    while (all.length < WARM_UP_ROUNDS + this.#rounds)
      all.push(await this.#measure(server, clients, CASES[name]));
    clients.close();
    const rounds = all.slice(WARM_UP_ROUNDS);
    const micros = Math.round(median(rounds.map((round) => round.all)));
    const mainShare = Number(median(rounds.map((round) => round.main / round.all)).toFixed(3));
    say(`${name} with two threads: ${micros} µs, ${Math.round(100 * mainShare)} % of it in the main thread`);
    return { name, micros, mainShare };
  }

  /** Stores the objects of a case, and returns its clients. */
  async #prepare(server: Served, { folder, protocol }: Case): Promise<Clients> {
    const filled = this.#filled.get(server) ?? new Set();
    if (!filled.has(folder)) {
      const filling = new Clients(server.url, 'http/1.1');
      // With cookies, only a second request fills the cache, until some files of the kind have been equal for guests.
      const { stored, draw } = FOLDERS[folder];
      const samples = [draw(), draw(), draw(), draw()];
      for (const id of [...samples, ...samples]) await filling.load(folder, () => id, 1);
      for (let pass = folder === 'expired' ? 2 : 1; pass > 0; pass -= 1)
        await filling.load(folder, inTurn(), stored);
      filling.close();
      this.#filled.set(server, filled.add(folder));
    }
    return new Clients(server.url, protocol);
  }

  /** Runs one round. Throws if the origin's counts show that the server did something else than the case intends. */
  async #measure(
    server: Served,
    clients: Clients,
    traffic: Case,
    draw = FOLDERS[traffic.folder].draw,
  ): Promise<Round> {
    const { folder, requests, origin } = traffic;
    const { pid } = server.process;
    const counts = { ...this.#origin.counts };
    const spent = async () =>
      (await cpuSeconds(pid)) + (server.parent ? await cpuSeconds(server.parent.process.pid) : 0);
    const [all, main] = [await spent(), await mainThreadSeconds(pid)];
    await clients.load(folder, draw, requests);
    await sleep(AFTERMATH_MS);
    for (const status of [200, 304] as const) {
      const count = this.#origin.counts[status] - counts[status];
      if (Math.abs(count / requests - Number(status === origin)) > 0.05)
        throw new Error(
          `${requests} requests for ${server.url}/${folder} caused ${count} responses with ${status}`,
        );
    }
    const micros = (seconds: number) => (1e6 * seconds) / requests;
    return {
      all: micros((await spent()) - all),
      main: micros((await mainThreadSeconds(pid)) - main),
    };
  }
}
