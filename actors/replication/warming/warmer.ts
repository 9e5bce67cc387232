import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import {
  DEMAND_PROTOCOL,
  HANDOVER_PROTOCOL,
  type LearnedDemand,
  type ServedResource,
} from '../../../protocol/placement/demand-transfer.ts';
import type { IssuedPurge } from '../../../protocol/purge/invalidation/purge.ts';
import type { Handover } from '../../../protocol/routing/steering.ts';
import type { ActorContext, ActorReply, Behavior, CreateBehavior } from '../../kernel/actor.ts';
import { begin } from '../../kernel/steps.ts';
import { warmForHandover } from './handover-warming.ts';
import { type ClientHold, type JoinProgress, JoinWarming } from './join-warming.ts';
import { PurgeWarming, type PurgeWarmingMessage } from './purge-warming.ts';
import type { SiteProgress } from './site-warming.ts';
import type { WarmingDeps } from './warming.ts';

// Cache warming. After a large purge, and on a new PoP, the cache is cold although the demand is known. Clients would
// wait for each miss, and the origin would get these misses all at once.
//
// A deployment purges a site. `PurgeWarming` waits for related purges to arrive, then ranks the lost resources by
// utility. `SiteWarming` fetches them from peers that have them again, or else from the origin. On a new PoP,
// `JoinWarming` learns the demand from peers and pulls their replicas, while DNS holds back its clients.
//
// - Only resources that are likely to be requested within `WARM_AHEAD_S` are warmed, up to `WARM_SHARE` of the storage.
//   A full store looks ahead only as long as it keeps an unused replica.
// - Requests to the origin are paced, and back off while it is overloaded. A new PoP warms only from peers.
// - A resource that is repeatedly warmed and purged without a use is left until a client requests it.

export type WarmerMessage =
  /** These purges have taken effect. */
  | { readonly type: 'purged'; readonly purges: readonly IssuedPurge[] }
  /** This PoP has started for the first time. */
  | { readonly type: 'joined'; readonly hold: ClientHold }
  /** This PoP is to take over clients. The reply comes when it has their files. */
  | { readonly type: 'handover'; readonly handover: Handover; readonly reply: ActorReply<void> }
  | { readonly type: 'status'; readonly reply: ActorReply<WarmerStatus> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message = WarmerMessage | PurgeWarmingMessage;

export interface WarmerStatus {
  readonly join: JoinProgress | undefined;
  readonly purges: readonly SiteProgress[];
}

/** Shortest time between two requests of a PoP for the demand, real ms. */
const DEMAND_MS = 2_000;

/** Creates the actor that chooses what to warm. The replicator fetches it. */
export const createWarmer =
  (deps: WarmingDeps): CreateBehavior<Message> =>
  (context) =>
    new Warmer(deps, context);

class Warmer implements Behavior<Message> {
  readonly #deps: WarmingDeps;
  readonly #context: ActorContext<Message>;
  readonly #purges: PurgeWarming;
  #join: JoinWarming | undefined;
  /** When each PoP may ask each question again, monotonic ms. */
  readonly #nextDemandAt = new Map<string, number>();

  constructor(deps: WarmingDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    this.#purges = new PurgeWarming(deps, context);
    // `async` turns the refusal into a rejection, which does not fail the actor.
    deps.streams.handle(DEMAND_PROTOCOL, (from) => context.serve(async () => this.#demandFor(from)));
    deps.streams.handle(HANDOVER_PROTOCOL, (from, sites) =>
      context.serve(async () => this.#servedFor(from, sites)),
    );
  }

  receive(message: Message): void {
    switch (message.type) {
      case 'purged':
        this.#purges.purged(message.purges);
        return;
      case 'joined':
        this.#join = new JoinWarming(this.#deps, this.#context, message.hold);
        return;
      case 'handover':
        this.#context.pipe(
          begin(this.#context, warmForHandover(this.#deps, this.#context, message.handover)),
          () => message.reply.ok(),
        );
        return;
      case 'status':
        message.reply.ok({ join: this.#join?.progress, purges: this.#purges.progress });
        return;
      default:
        this.#purges.receive(message);
    }
  }

  release(): void {
    this.#purges.close();
    this.#join?.close();
  }

  #demandFor(pop: PopId): LearnedDemand {
    const { demand, audience, utility } = this.#deps;
    this.#limit(`demand ${pop}`);
    return utility.warming.demand((site) => audience.allows(site, pop), demand.now());
  }

  #servedFor(pop: PopId, sites: readonly SiteId[]): ServedResource[] {
    const { demand, audience, utility, replicas } = this.#deps;
    this.#limit(`handover ${pop}`);
    const allowed = new Set(sites.filter((site) => audience.allows(site, pop)));
    return utility.warming.served(
      (key16, site) => allowed.has(site) && replicas.catalogue.has(key16),
      demand.now(),
    );
  }

  /** Throws `PEER_BUSY` if a PoP asks again too soon, because a reply takes a pass over all resources. */
  #limit(question: string): void {
    const now = this.#context.clock.monotonic();
    if (now < (this.#nextDemandAt.get(question) ?? now)) throw new PresageError('PEER_BUSY');
    this.#nextDemandAt.set(question, now + DEMAND_MS);
  }
}
