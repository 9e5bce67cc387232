import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../protocol/core/ids.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Capacities } from '../../protocol/demand/summary.ts';
import { Hysteresis } from '../../protocol/routing/health.ts';
import { type RoutingPop, RoutingTable } from '../../protocol/routing/table.ts';
import type { ActorContext, ActorReply, Behavior, CreateBehavior } from '../kernel/actor.ts';

/** The fields of a PoP's certificate that routing needs. */
export type PopAddresses = Pick<Certificate, 'pop' | 'name' | 'region' | 'addressesV4' | 'addressesV6'>;

export type RouterMessage =
  /** A PoP's latest report of its load and state. */
  | { readonly type: 'capacities'; readonly pop: PopId; readonly capacities: Capacities }
  /** Results of one round of health checks. PoPs whose check was inconclusive are absent. */
  | { readonly type: 'checked'; readonly answered: ReadonlyMap<PopId, boolean> }
  /** For each site and region the PoP that holds the larger share of the predicted demand. */
  | { readonly type: 'preferred'; readonly preferred: ReadonlyMap<string, PopId> }
  /** A drain has begun or ended. */
  | { readonly type: 'drains' }
  /** The reply follows the new table. */
  | { readonly type: 'rebuild'; readonly reply?: ActorReply<void> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message =
  | RouterMessage
  | { readonly type: 'peer'; readonly pop: PopId; readonly up: boolean }
  | { readonly type: 'check-connections' }
  | { readonly type: 'tick' };

export interface RouterDeps {
  charter(): Charter;
  readonly self: PopAddresses;
  readonly peers: Peers;
  certificateOf(pop: PopId): PopAddresses | undefined;
  /** Whether a PoP is drained, stopping or not ready. It still responds, so it is the first choice among last resorts. */
  isAvoided(pop: PopId): boolean;
  /** Whether the release of a PoP can follow the cluster. If not, it gets no clients, not even as the last resort. */
  follows(pop: PopId): boolean;
  /** Must not allocate: it is called for every DNS answer about a single resource. */
  holders(key16: Key16): readonly PopId[] | undefined;
  /** Receives each new table. */
  publish(table: RoutingTable): void;
}

/** Longest interval between two tables, ms. */
const REBUILD_MS = 1_000;
/** Changes within this time share one new table, ms. When a PoP starts, all its peers connect at the same time. */
const GATHER_MS = 20;
/**
 * Interval between connection checks, ms. After three failures in a row, including the disconnect itself, DNS avoids
 * the PoP.
 */
const CONNECTION_CHECK_MS = 400;
/** Maximum age of a load report, ms. After that, the PoP is assumed to have `MIDDLE_LOAD`. */
const REPORT_VALID_MS = 5 * 60_000;
const MIDDLE_LOAD = 8;

export const preferredKey = (site: SiteId, region: RegionId): string => `${site}\0${region}`;

/** Maintains the routing table for DNS: the health, load and stored resources of each PoP. */
export const createRouter =
  (deps: RouterDeps): CreateBehavior<Message> =>
  (context) =>
    new Router(deps, context);

class Router implements Behavior<Message> {
  readonly #deps: RouterDeps;
  readonly #context: ActorContext<Message>;
  readonly #addresses = new Map<PopId, PopAddresses>();
  /** Whether PoPs are connected, and whether they answered checks; one late packet changes neither. */
  readonly #connections = new Map<PopId, Hysteresis>();
  readonly #services = new Map<PopId, Hysteresis>();
  /** Whether health checks run. Without them, a missing result does not make a PoP sick. */
  #checked = false;
  readonly #reports = new Map<PopId, { capacities: Capacities; at: number }>();
  #preferred: ReadonlyMap<string, PopId> = new Map();
  #previous: RoutingTable | undefined;
  #epoch = 0;
  #gathering = false;
  readonly #unwatch: () => void;

  constructor(deps: RouterDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    for (const pop of deps.peers.connected()) this.#learn(pop);
    this.#unwatch = deps.peers.watch((pop, up) => context.send({ type: 'peer', pop, up }));
    context.every(CONNECTION_CHECK_MS, { type: 'check-connections' });
    context.every(REBUILD_MS, { type: 'tick' });
    this.#rebuild();
  }

  receive(message: Message): void {
    switch (message.type) {
      case 'capacities':
        this.#reports.set(message.pop, {
          capacities: message.capacities,
          at: this.#context.clock.monotonic(),
        });
        // Overload control advances once per local window, in which most PoPs have reported.
        if (message.pop === this.#deps.self.pop) this.#epoch += 1;
        return;
      case 'peer':
        if (message.up) this.#learn(message.pop);
        if (!this.#addresses.has(message.pop)) return;
        this.#record(this.#connections, message.pop, message.up);
        this.#rebuildSoon();
        return;
      case 'preferred':
        this.#preferred = message.preferred;
        return;
      case 'checked':
        this.#checked = true;
        for (const [pop, ok] of message.answered) this.#record(this.#services, pop, ok);
        this.#rebuildSoon();
        return;
      case 'drains':
        this.#rebuildSoon();
        return;
      case 'check-connections':
        if (this.#checkConnections()) this.#rebuildSoon();
        return;
      case 'tick':
        for (const pop of this.#addresses.keys()) {
          // A renewed certificate may have other addresses.
          const addresses = this.#deps.certificateOf(pop);
          if (addresses) this.#addresses.set(pop, addresses);
          else this.#forget(pop);
        }
        this.#rebuildSoon();
        return;
      case 'rebuild':
        this.#gathering = false;
        this.#rebuild();
        message.reply?.ok();
    }
  }

  #rebuildSoon(): void {
    if (this.#gathering) return;
    this.#gathering = true;
    this.#context.schedule(GATHER_MS, { type: 'rebuild' });
  }

  release(): void {
    this.#unwatch();
  }

  #learn(pop: PopId): void {
    const addresses = this.#deps.certificateOf(pop);
    if (!addresses) return;
    this.#addresses.set(pop, addresses);
    // The first result decides immediately, so a new peer starts as connected.
    if (!this.#connections.has(pop)) this.#record(this.#connections, pop, true);
  }

  /** Returns whether the health of any PoP has changed. */
  #checkConnections(): boolean {
    const connected = new Set(this.#deps.peers.connected());
    let changed = false;
    for (const pop of this.#addresses.keys())
      changed = this.#record(this.#connections, pop, connected.has(pop)) || changed;
    return changed;
  }

  /** Removes a PoP that has left the cluster, so that its clients no longer count as overflow. */
  #forget(pop: PopId): void {
    this.#addresses.delete(pop);
    this.#connections.delete(pop);
    this.#services.delete(pop);
    this.#reports.delete(pop);
  }

  #record(states: Map<PopId, Hysteresis>, pop: PopId, ok: boolean): boolean {
    const state = states.get(pop) ?? new Hysteresis();
    states.set(pop, state);
    const before = state.health;
    if (state.record(ok) === before) return false;
    const what = states === this.#services ? 'service' : 'connection';
    this.#context.metrics.count('routing_health_changes_total', { what, to: state.health });
    this.#context.log.info('PoP health changed', { peer: pop, what, health: state.health });
    return true;
  }

  #rebuild(): void {
    const { self, holders } = this.#deps;
    const charter = this.#deps.charter();
    const others = [...this.#addresses.values()].filter(
      ({ pop }) => pop !== self.pop && this.#deps.follows(pop),
    );
    const pops = [self, ...others].map((addresses) =>
      this.#pop(addresses, addresses === self || this.#connections.get(addresses.pop)?.health === 'up'),
    );
    this.#previous = RoutingTable.build(
      {
        charter,
        pops,
        holders,
        preferred: (site, region) => this.#preferred.get(preferredKey(site, region)),
        epoch: this.#epoch,
      },
      this.#previous,
    );
    this.#deps.publish(this.#previous);
    this.#context.metrics.gauge('routing_pops', pops.filter((pop) => pop.reachable).length);
  }

  #pop(addresses: PopAddresses, reachable: boolean): RoutingPop {
    const report = this.#reports.get(addresses.pop);
    const fresh = report !== undefined && this.#context.clock.monotonic() - report.at < REPORT_VALID_MS;
    const failsChecks = this.#checked && this.#services.get(addresses.pop)?.health !== 'up';
    return {
      id: addresses.pop,
      name: addresses.name,
      region: addresses.region,
      addresses: { v4: addresses.addressesV4, v6: addresses.addressesV6 },
      load: fresh ? report.capacities.load : MIDDLE_LOAD,
      // Reports also show drains and readiness, but up to an epoch late.
      state: failsChecks ? 'sick' : this.#deps.isAvoided(addresses.pop) ? 'drain' : 'up',
      reachable,
    };
  }
}
