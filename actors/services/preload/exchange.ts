import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { PRELOADS_PROTOCOL, type PreloadPopReport } from '../../../protocol/replication/preload/messages.ts';
import { isTarget, nameOf, type Preload } from '../../../protocol/replication/preload/preload.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { begin, Routine, type Steps, wait } from '../../kernel/steps.ts';
import type { PreloadPeers } from './checker.ts';
import type { PreloadPop, PreloadsDeps } from './parts.ts';

export const CALL_MS = 5_000;
/** Pause after a call that failed, real ms. */
const RETRY_MS = 2_000;
/** Interval at which preloads are compared with a random PoP, real ms. It helps one that had an older charter. */
const REPAIR_MS = 60_000;
const IDLE_MS = 3_600_000;
/** Time after the start for which a PoP waits for the others before it fetches on its own, real ms. */
const CONNECT_MS = 15_000;

export type ExchangeMessage =
  { readonly type: 'exchange' } | { readonly type: 'peer'; readonly pop: PopId; readonly isUp: boolean };

/** The preloads of this PoP. */
export interface Own {
  all(): readonly Preload[];
  /** Takes over the preloads that are new or newer, and resolves when they are on disk. */
  learn(preloads: readonly Preload[]): Promise<void>;
}

/**
 * Compares preloads with each PoP that connects, and collects reports. Notices cannot carry a preload: they hold 1 KiB,
 * reach PoPs that the site does not allow, and an older PoP refuses a kind that it does not know.
 */
export class PreloadExchange implements PreloadPeers {
  readonly #deps: PreloadsDeps;
  readonly #context: ActorContext<ExchangeMessage>;
  readonly #own: Own;
  readonly #startedAt: number;
  readonly #rounds: Routine<ExchangeMessage>;
  readonly #unwatch: () => void;
  /** Connected PoPs with which a comparison is due, and those among them that have not been called yet. */
  readonly #due = new Set<PopId>();
  readonly #unasked = new Set<PopId>();
  /** `Report.pages` by PoP and name of the preload. */
  readonly #pages = new Map<PopId, Map<string, number>>();

  constructor(deps: PreloadsDeps, context: ActorContext<ExchangeMessage>, own: Own) {
    this.#deps = deps;
    this.#context = context;
    this.#own = own;
    this.#startedAt = context.clock.monotonic();
    this.#rounds = new Routine(context, {
      name: 'the exchange of preloads',
      message: { type: 'exchange' },
      round: () => this.#round(),
    });
    this.#unwatch = deps.peers.watch((pop, isUp) => context.send({ type: 'peer', pop, isUp }));
    for (const pop of deps.peers.connected()) this.#changed(pop, true);
  }

  receive(message: ExchangeMessage): void {
    if (message.type === 'peer') this.#changed(message.pop, message.isUp);
    else this.#rounds.run();
  }

  release(): void {
    this.#unwatch();
  }

  /** Starts the regular comparisons, which a PoP without preloads leaves to the others. */
  wake(): void {
    this.#rounds.wake();
  }

  /** Sends the preloads with this id to all connected PoPs. Returns the reports of those that reply. */
  *collect(id: string): Steps<Map<PopId, PreloadPopReport>> {
    const pops = this.#connected().map(({ pop }) => pop);
    const reports = yield* this.#compareWith(pops, id);
    if (this.#due.size > 0) this.#rounds.wake();
    return reports;
  }

  /** Returns a test for the preloads that this PoP exchanges with another one: all, or those with an id. */
  sharedWith(pop: PopId, id?: string): (preload: Preload) => boolean {
    return (preload) => preload.id === (id ?? preload.id) && this.#deps.audience.allows(preload.site, pop);
  }

  isInformed(site: Site): boolean {
    if (this.#unasked.size > 0) return false;
    if (this.#deps.isReconciled()) return true;
    // Until purges are reconciled, such a site serves nothing from the store.
    return site.cutOff !== 'revalidate' && this.#context.clock.monotonic() - this.#startedAt > CONNECT_MS;
  }

  sources(preload: Preload): PopId[] {
    const allowed = this.#connected().filter(({ pop }) => this.#deps.audience.allows(preload.site, pop));
    const isIssuer = ({ pop }: PreloadPop) => Number(pop === preload.issuer);
    return allowed.sort((a, b) => isIssuer(b) - isIssuer(a)).map(({ pop }) => pop);
  }

  targets(preload: Preload): ReturnType<PreloadPeers['targets']> {
    const { sites, audience, member } = this.#deps;
    const site = sites.ofId(preload.site);
    return audience
      .peers(preload.site, PRELOADS_PROTOCOL)
      .flatMap((pop) => member(pop) ?? [])
      .filter((peer) => site && isTarget(preload, site, peer))
      .map(({ pop }) => ({ pop, pages: this.#pages.get(pop)?.get(nameOf(preload)) ?? 0 }));
  }

  /** Returns the connected PoPs whose version of Presage knows preloads. */
  #connected(): PreloadPop[] {
    const { peers, streams, member } = this.#deps;
    return peers.connected().flatMap((pop) => (streams.speaks(pop, PRELOADS_PROTOCOL) && member(pop)) || []);
  }

  #changed(pop: PopId, isUp: boolean): void {
    this.#pages.delete(pop);
    for (const set of [this.#due, this.#unasked]) {
      if (isUp) set.add(pop);
      else set.delete(pop);
    }
    if (isUp) this.#rounds.wake();
  }

  *#round(): Steps<number> {
    const connected = this.#connected().map(({ pop }) => pop);
    const hasPreloads = () => this.#own.all().length > 0;
    if (this.#due.size === 0 && hasPreloads()) {
      const chosen = connected[Math.floor(this.#deps.random.float() * connected.length)];
      if (chosen) this.#due.add(chosen);
    }
    const due = connected.filter((pop) => this.#due.has(pop));
    for (const pop of this.#due) if (!due.includes(pop)) this.#unasked.delete(pop);
    this.#due.clear();
    yield* this.#compareWith(due, undefined);
    if (this.#due.size > 0) return RETRY_MS;
    return hasPreloads() ? REPAIR_MS : IDLE_MS;
  }

  /** Returns the reports of the PoPs that reply. The others become due. */
  *#compareWith(pops: readonly PopId[], id: string | undefined): Steps<Map<PopId, PreloadPopReport>> {
    const replies = yield* wait(Promise.all(pops.map((pop) => begin(this.#context, this.#compare(pop, id)))));
    return new Map(replies.filter((reply) => reply !== undefined));
  }

  *#compare(pop: PopId, id: string | undefined): Steps<[PopId, PreloadPopReport] | undefined> {
    const request = { id, preloads: this.#own.all().filter(this.sharedWith(pop, id)) };
    try {
      const reply = yield* wait(
        this.#deps.streams.call(pop, PRELOADS_PROTOCOL, request, { deadlineMs: CALL_MS }),
      );
      const pages = (id !== undefined && this.#pages.get(pop)) || new Map<string, number>();
      for (const { preload, report } of reply.preloads)
        if (preload.id === (id ?? preload.id)) pages.set(nameOf(preload), report.pages);
      this.#pages.set(pop, pages);
      yield* wait(this.#own.learn(reply.preloads.map(({ preload }) => preload).filter(this.sharedWith(pop))));
      return [pop, reply];
    } catch {
      this.#due.add(pop);
      return undefined;
    } finally {
      if (id === undefined) this.#unasked.delete(pop);
    }
  }
}
