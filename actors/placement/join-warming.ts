import { codeOf } from '../../protocol/errors.ts';
import type { PopId } from '../../protocol/ids.ts';
import {
  DEMAND_PROTOCOL,
  type LearnedDemand,
  medianDemand,
} from '../../protocol/placement/demand-transfer.ts';
import type { WarmOrder } from '../../protocol/placement/replica-warming.ts';
import { PULLS_MAX } from '../../protocol/placement/warming.ts';
import {
  copyFromPeers,
  holdersOf,
  NO_PROGRESS,
  type Progress,
  sleep,
  type WarmingDeps,
  withChosen,
  withDone,
} from './warming.ts';

/** Number of peers whose counts are compared. Two of them may be faulty. */
const ASKED_MAX = 5;
const CALL_DEADLINE_MS = 15_000;
/** Time in which the further peers connect after the first one, real ms. */
const GATHER_MS = 1_000;
/** Longest wait for the purges and the catalogues of the peers, and the interval of its checks, real ms. */
const CATCH_UP_MS = 15_000;
const CHECK_MS = 100;
/** Attempts for a copy, and the pause between them, real ms. A busy peer may be skipped for a while. */
const ROUNDS_MAX = 3;
const RETRY_MS = 3_000;

/** Keeps the clients of DNS away from this PoP. */
export interface ClientHold {
  /** When the hold ends by itself, Unix ms; undefined if there is none. */
  readonly until: number | undefined;
  begin(): void;
  end(): void;
}

export interface JoinProgress extends Progress {
  readonly state: 'learning' | 'copying' | 'done';
  readonly clientsAt: number | undefined;
}

/** Lets a new PoP learn the demand of the cluster, and fills it from its peers before DNS sends it clients. */
export class JoinWarming {
  readonly #deps: WarmingDeps;
  readonly #hold: ClientHold;
  readonly #asked = new Set<PopId>();
  /** Undefined unless the cluster has demand from before this PoP. */
  #state: JoinProgress['state'] | undefined;
  #progress = NO_PROGRESS;
  #isClosed = false;
  readonly #unwatch: () => void;

  constructor(deps: WarmingDeps, hold: ClientHold) {
    this.#deps = deps;
    this.#hold = hold;
    const connected = Promise.withResolvers<void>();
    this.#unwatch = deps.peers.watch((_, up) => up && connected.resolve());
    if (deps.peers.connected().length > 0) connected.resolve();
    void connected.promise
      .then(() => this.#warm())
      .catch((error: unknown) => deps.log.warn('this new PoP could not be warmed', { code: codeOf(error) }))
      .finally(() => this.close());
  }

  get progress(): JoinProgress | undefined {
    return this.#state && { ...this.#progress, state: this.#state, clientsAt: this.#hold.until };
  }

  close(): void {
    this.#isClosed = true;
    this.#state &&= 'done';
    this.#unwatch();
    this.#hold.end();
  }

  async #warm(): Promise<void> {
    const { clock, demand, log, peers, replicas } = this.#deps;
    const { warming } = replicas.catalogue.worth;
    // The peers of a new cluster know no demand, and those of an older release cannot tell it.
    const first = await this.#ask();
    if (this.#isClosed || first.every(({ resources }) => resources.length === 0)) return;
    this.#state = 'learning';
    this.#hold.begin();
    await sleep(clock, GATHER_MS);
    const wanted = medianDemand([...first, ...(await this.#ask())]);
    await this.#catchUp();
    if (this.#isClosed) return;
    warming.learn(wanted, peers.connected().length + 1, demand.now());
    const offered = wanted.resources.filter(({ key16 }) => holdersOf(this.#deps, key16).length > 0);
    const orders = warming.choose('join', new Map(offered.map(({ key16 }) => [key16, 0])), demand.now());
    this.#state = 'copying';
    this.#progress = withChosen(NO_PROGRESS, orders);
    log.info('warming this new PoP from its peers', { files: orders.length, bytes: this.#progress.bytes });
    for (const { key16 } of orders) warming.queued.add(key16);
    let left = orders;
    for (let round = 1; left.length > 0; round += 1) {
      if (round > 1 && !this.#isClosed) await sleep(clock, RETRY_MS);
      const waiting = left.values();
      const copies = Array.from({ length: PULLS_MAX }, () => this.#copy(waiting, round < ROUNDS_MAX));
      left = (await Promise.all(copies)).flat();
    }
    if (!this.#isClosed) log.info('this new PoP is warm');
  }

  /** Asks the nearest peers that have not been asked yet. */
  async #ask(): Promise<LearnedDemand[]> {
    const { peers, streams } = this.#deps;
    const roundTripOf = (pop: PopId) => peers.roundTripMs(pop) ?? Number.MAX_SAFE_INTEGER;
    const chosen = peers
      .connected()
      .filter((pop) => !this.#asked.has(pop) && streams.speaks(pop, DEMAND_PROTOCOL))
      .sort((a, b) => roundTripOf(a) - roundTripOf(b))
      .slice(0, ASKED_MAX - this.#asked.size);
    for (const pop of chosen) this.#asked.add(pop);
    const options = { deadlineMs: CALL_DEADLINE_MS };
    const calls = chosen.map((pop) => streams.call(pop, DEMAND_PROTOCOL, null, options).catch(() => []));
    return (await Promise.all(calls)).flat();
  }

  /** Waits until this PoP knows who stores what, and the purges without which it would refuse their replicas. */
  async #catchUp(): Promise<void> {
    const { clock, peers, replicas, isReconciled } = this.#deps;
    const isListed = (pop: PopId) => replicas.catalogue.peers.first(pop).kind === 'log';
    const until = clock.monotonic() + CATCH_UP_MS;
    const isCaughtUp = () => isReconciled() && peers.connected().every(isListed);
    while (!this.#isClosed && !isCaughtUp() && clock.monotonic() < until) await sleep(clock, CHECK_MS);
  }

  /** Takes one order after the other from `waiting`, which several calls share. Returns those to repeat. */
  async #copy(waiting: Iterable<WarmOrder>, mayRepeat: boolean): Promise<WarmOrder[]> {
    const failed: WarmOrder[] = [];
    const { catalogue } = this.#deps.replicas;
    for (const order of waiting) {
      catalogue.worth.warming.queued.delete(order.key16);
      if (this.#isClosed) continue;
      const result = catalogue.has(order.key16) ? undefined : await copyFromPeers(this.#deps, order);
      if (result === 'failed' && mayRepeat) failed.push(order);
      else this.#progress = withDone(this.#progress, order);
    }
    return failed;
  }
}
