import { codeOf } from '../../protocol/core/errors.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import { declareLimit } from '../../protocol/core/ports/metrics.ts';
import type { CatalogueChange } from '../../protocol/replication/catalogue/change.ts';
import {
  CatalogueExchange,
  type ExchangeEffect,
  type ExchangeInput,
  type IsAllowed,
} from '../../protocol/replication/catalogue/exchange.ts';
import { LOG_LENGTH } from '../../protocol/replication/catalogue/holdings.ts';
import { CATALOGUE_PROTOCOL, CATALOGUE_TOPIC } from '../../protocol/replication/catalogue/messages.ts';
import type { ActorContext, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { publish, subscribe } from '../kernel/gossip.ts';
import { MachineShell, type Performers } from '../kernel/machine.ts';
import { DigestExchange, type DigestExchangeDeps } from './digest-exchange.ts';

/** How long changes are batched before they are gossiped, ms. */
const ANNOUNCE_MS = 200;
/** Interval at which unreferenced blobs are deleted and some peers are queried, ms. */
const TICK_MS = 5_000;
const CALL_DEADLINE_MS = 15_000;

export type CatalogueMessage = Extract<ExchangeInput, { type: 'purged' | 'trust-changed' }>;

export interface CatalogueDeps extends DigestExchangeDeps {
  readonly gossip: Gossip;
  readonly isAllowed: IsAllowed;
  readonly demand: { now(): number };
}

/** Runs the state machine `CatalogueExchange`, and deletes unreferenced blobs. */
export const createCatalogue =
  (deps: CatalogueDeps): CreateBehavior<ExchangeInput> =>
  (context) =>
    new CatalogueActor(deps, context);

class CatalogueActor implements Behavior<ExchangeInput> {
  readonly #deps: CatalogueDeps;
  readonly #context: ActorContext<ExchangeInput>;
  readonly #unwatch: () => void;
  readonly #shell: MachineShell<ExchangeInput, ExchangeEffect>;
  readonly #digests: DigestExchange;
  #cancelReminder: (() => void) | undefined;

  constructor(deps: CatalogueDeps, context: ActorContext<ExchangeInput>) {
    this.#deps = deps;
    this.#context = context;
    const { index, gossip, streams, peers, demand } = deps;
    const machine = new CatalogueExchange(index.catalogue, () => peers.connected(), deps.isAllowed);
    this.#shell = new MachineShell(context, {
      step: (input) => machine.step(input, { real: context.clock.now(), demand: demand.now() }),
      perform: this.#performers(),
    });
    subscribe(context, gossip, CATALOGUE_TOPIC, (author, delta) => {
      this.#shell.step({ type: 'gossip', author, delta });
      return { verdict: 'accept' };
    });
    // Calls only read the log, so they bypass the mailbox.
    streams.handle(CATALOGUE_PROTOCOL, async (_from, call) => {
      await index.listed;
      return index.catalogue.log.answer(call);
    });
    this.#unwatch = peers.watch((peer, up) => up && context.send({ type: 'connected', peer }));
    for (const peer of peers.connected()) this.#shell.step({ type: 'connected', peer });
    declareLimit(context.metrics, 'peer.announcements', {
      max: LOG_LENGTH,
      used: () => Math.min(LOG_LENGTH, index.catalogue.log.unpublished),
    });
    this.#digests = new DigestExchange(deps, context);
    this.#digests.review();
    context.every(TICK_MS, { type: 'tick' });
    this.#announceSoon();
  }

  receive(input: ExchangeInput): void {
    const { index } = this.#deps;
    this.#shell.step(input);
    if (input.type === 'tick' || input.type === 'connected') this.#digests.review();
    if (input.type === 'announce') {
      if (index.catalogue.log.unpublished > 0) this.#announceSoon();
      else index.onAnnounce = () => this.#announceSoon();
    } else if (input.type === 'tick') {
      const { replicas, diskBytes } = index.usage();
      this.#context.metrics.gauge('replicas', replicas);
      this.#context.metrics.gauge('replica_bytes', diskBytes);
      this.#context.pipe(index.deleteUnused());
      this.#context.pipe(index.flush());
    }
  }

  async stop(): Promise<void> {
    await Promise.all([this.#shell.settled('commit'), this.#shell.settled('swept')]);
    await this.#deps.index.flush();
  }

  release(): void {
    this.#unwatch();
    this.#deps.index.onAnnounce = () => undefined;
  }

  /** Schedules one announcement for all changes until then. */
  #announceSoon(): void {
    const { index } = this.#deps;
    index.onAnnounce = () => undefined;
    this.#context.pipe(index.listed, () => this.#context.schedule(ANNOUNCE_MS, { type: 'announce' }));
  }

  #performers(): Performers<ExchangeInput, ExchangeEffect> {
    const { gossip, streams } = this.#deps;
    const context = this.#context;
    return {
      commit: ({ change }) => this.#commit(change),
      // Continue the sweep from a timer, so that clients are served between its steps.
      swept: ({ change }) => this.#commit(change).then(() => void context.schedule(0, { type: 'sweep' })),
      publish: ({ delta }) => void publish(context, gossip, CATALOGUE_TOPIC, delta),
      timer: ({ quietMs }) => {
        this.#cancelReminder?.();
        this.#cancelReminder = context.schedule(quietMs, { type: 'remind', quietMs });
      },
      call: ({ peer, call }) =>
        streams.call(peer, CATALOGUE_PROTOCOL, call, { deadlineMs: CALL_DEADLINE_MS }).then(
          (reply): ExchangeInput => ({ type: 'replied', peer, call, reply }),
          (error: unknown): ExchangeInput => ({ type: 'failed', peer, code: codeOf(error) }),
        ),
      fault: ({ code }) => context.metrics.count('catalogue_call_failures_total', { code }),
      ignored: ({ rows }) => context.metrics.count('versions_ignored_total', {}, rows),
    };
  }

  async #commit(change: CatalogueChange): Promise<void> {
    try {
      await this.#deps.index.commit(change);
    } catch (error) {
      const code = codeOf(error, 'STORE_IO');
      this.#context.metrics.count('errors_total', { code });
      this.#context.log.error('the catalogue could not be written', { code });
    }
  }
}
