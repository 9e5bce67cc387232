import type { Key16, PopId, SiteId } from '../../protocol/core/ids.ts';
import type { Observation } from '../../protocol/demand/window.ts';
import {
  SEQUENCE_KEY_MAX,
  SEQUENCE_PROTOCOL,
  type SequenceReply,
  type SequenceRequest,
} from '../../protocol/placement/sequences/messages.ts';
import {
  type Likely,
  NO_STRETCH,
  RequestSequences,
  type SequenceDeps,
  type SequenceQuery,
  type SequenceStep,
} from '../../protocol/placement/sequences/sequences.ts';
import type { Audience } from '../../protocol/sites/audience.ts';
import type { ActorContext, Behavior, CreateBehavior } from '../kernel/actor.ts';
import type { NameFinderDeps } from '../services/names/name-finder.ts';

/** Requests of clients at this PoP. */
export type SequencePredictorMessage = {
  readonly type: 'requested';
  readonly requests: readonly Observation[];
};

export interface SequencePredictorDeps extends SequenceDeps<Key16, PopId>, Omit<NameFinderDeps, 'holders'> {
  readonly audience: Pick<Audience, 'allows'>;
  /** Whether this PoP keeps and follows the request sequences of a site. */
  tracks(site: SiteId): boolean;
  copy(likely: readonly Likely<Key16, PopId>[]): void;
}

const DEADLINE_MS = 2_000;

/** Records request sequences, exchanges them with peers, and tells the replicator what a client will request next. */
export const createSequencePredictor =
  (deps: SequencePredictorDeps): CreateBehavior<SequencePredictorMessage> =>
  (context) =>
    new SequencePredictor(deps, context);

class SequencePredictor implements Behavior<SequencePredictorMessage> {
  readonly #deps: SequencePredictorDeps;
  readonly #context: ActorContext<SequencePredictorMessage>;
  readonly #sequences: RequestSequences<Key16, PopId>;

  constructor(deps: SequencePredictorDeps, context: ActorContext<SequencePredictorMessage>) {
    this.#deps = deps;
    this.#context = context;
    this.#sequences = new RequestSequences(deps);
    deps.streams.handle(SEQUENCE_PROTOCOL, (from, request) =>
      context.serve(() => this.#answer(from, request)),
    );
  }

  receive({ requests }: SequencePredictorMessage): void {
    const { peers, tracks } = this.#deps;
    if (peers.connected().length === 0) return;
    const steps: SequenceStep<Key16>[] = [];
    // Skip URLs with a query, which may be personal even if the response is not.
    for (const { key16, site, clientPrefix, shareable, query, isCold = false } of requests)
      if (shareable && !query && tracks(site))
        steps.push({ site, client: clientPrefix, file: key16, isCold });
    const { likely, questions } = this.#sequences.requested(steps, this.#now());
    this.#copy(likely);
    for (const question of questions) this.#ask(question);
  }

  #ask(question: SequenceQuery<Key16, PopId>): void {
    const { streams, audience, nameOf, learn } = this.#deps;
    const { peer, recent } = question;
    const { site } = question.visit;
    // Check the peer before each call, because the charter may have excluded it from the site since its last reply.
    const reply: Promise<SequenceReply> = audience.allows(site, peer)
      ? streams
          .call(peer, SEQUENCE_PROTOCOL, { site, recent }, { deadlineMs: DEADLINE_MS })
          .catch(() => NO_STRETCH)
      : Promise.resolve(NO_STRETCH);
    this.#context.pipe(reply, ({ files: named, hasMore }) => {
      const files = named
        .filter(([file, key]) => (nameOf(file) ?? learn(file, key))?.site === site)
        .map(([file]) => file);
      this.#copy(this.#sequences.answered(question, { files, hasMore }, this.#now()));
    });
  }

  #answer(from: PopId, { site, recent }: SequenceRequest): SequenceReply {
    const { audience, tracks, nameOf } = this.#deps;
    if (!tracks(site) || !audience.allows(site, from)) return NO_STRETCH;
    const { files, hasMore } = this.#sequences.stretchAfter(site, recent);
    const named = files.flatMap((file) => {
      const name = nameOf(file);
      return name?.site === site && name.key.length <= SEQUENCE_KEY_MAX ? [[file, name.key] as const] : [];
    });
    return { files: named, hasMore };
  }

  #copy(likely: readonly Likely<Key16, PopId>[]): void {
    if (likely.length > 0) this.#deps.copy(likely);
  }

  /** Real time, because it limits calls, s. */
  #now(): number {
    return this.#context.clock.monotonic() / 1000;
  }
}
