import type { ClientHold } from '../../actors/replication/warming/join-warming.ts';
import type { Actors } from '../../actors/supervision/actors.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Acknowledged } from '../../protocol/purge/notices/acknowledgments.ts';
import type { Drain, Drains } from '../../protocol/routing/drains.ts';

/** Longest wait until a notice is on disk, real ms. */
const WRITE_MS = 4_000;
/** The reason in the notice of a new PoP. Its state is `stopping`, because the DNS of all releases avoids that. */
export const WARMING = 'warming';

interface Announcer {
  readonly drains: Drains;
  readonly actors: Pick<Actors, 'notices'>;
  readonly peers: Pick<Peers, 'self'>;
}

/** Makes the DNS of all PoPs avoid this new one while it warms, but at most for `limitMs` after its start. */
export class WarmingHold implements ClientHold {
  readonly #pop: Announcer;
  readonly #world: World;
  /** Monotonic ms. */
  #limit: number;
  #isHeld = false;
  #announced = Promise.resolve();

  constructor(pop: Announcer, limitMs: number, world: World) {
    this.#pop = pop;
    this.#world = world;
    this.#limit = world.clock.monotonic() + limitMs;
  }

  get until(): number | undefined {
    const { clock } = this.#world;
    const leftMs = this.#limit - clock.monotonic();
    return this.#isHeld && leftMs > 0 ? Math.floor(clock.now() + leftMs) : undefined;
  }

  begin(): void {
    this.#isHeld = this.#world.clock.monotonic() < this.#limit;
    const { until } = this;
    if (until !== undefined) this.#announce({ state: 'stopping', until, reason: WARMING });
  }

  end(): void {
    // Also after the limit, because a wrong clock may have dated the notice.
    if (this.#isHeld && this.#limit > 0) this.#announce({ state: 'serving' });
    this.#isHeld = false;
  }

  /** Ends the hold without a notice, which would replace that of the shutdown. */
  abandon(): Promise<void> {
    this.#limit = 0;
    return this.#announced;
  }

  #announce(change: Change): void {
    const { drains, peers } = this.#pop;
    this.#announced = this.#announced.then(async () => {
      // A drain by the operator lasts until the operator ends it.
      if (!drains.of(peers.self)) await announce(this.#pop, change, this.#world);
    });
  }
}

type Change = Pick<Drain, 'state'> & Partial<Pick<Drain, 'pop' | 'until' | 'reason'>>;

/** Issues a notice, by default about this PoP itself. Never rejects. */
export async function announce(
  { drains, actors, peers }: Announcer,
  change: Change,
  { clock, log }: World,
): Promise<void> {
  const { state, pop = peers.self } = change;
  // This version replaces the known notices, but not a drain that this PoP has not received yet.
  const version = (drains.notices.latest(pop)?.body.version ?? 0) + 1;
  const body = { ...drains.notices.next(pop, state, clock.now()), ...change, version };
  const request = { kind: drains.notices.name, bodies: [body], wait: false };
  await actors.notices
    .ask<Acknowledged>((reply) => ({ type: 'issue', request, reply }), WRITE_MS)
    .catch((error: unknown) => log.warn('the state of a PoP could not be announced', { state, error }));
}
