import type { Position } from '../../protocol/cluster/charter/positions.ts';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Budgets } from '../../protocol/placement/targets.ts';
import { type HealthVerdict, Hysteresis, judgeHealth } from '../../protocol/routing/health.ts';
import { ASSUMED_CAPACITY } from '../../protocol/routing/load-meter.ts';
import type { LoadReport, RoutingReport } from '../../protocol/routing/report.ts';
import type { RoutingPop } from '../../protocol/routing/table.ts';
import type { ActorContext } from '../kernel/actor.ts';
import type { CheckMode, Prober, ProbeTarget } from './prober.ts';

/** The fields of a PoP's certificate that routing needs. */
export type PopAddresses = Pick<Certificate, 'pop' | 'name' | 'region' | 'addressesV4' | 'addressesV6'> &
  Partial<Pick<Certificate, 'ports'>>;

export interface RoutedMembersDeps {
  readonly self: PopAddresses;
  readonly peers: Peers;
  readonly check: CheckMode;
  certificateOf(pop: PopId): PopAddresses | undefined;
  /** Whether a PoP is drained, stopping or not ready. It still responds, so it is the first choice among last resorts. */
  isAvoided(pop: PopId): boolean;
  /** Whether the release of a PoP can follow the cluster. If not, it gets no clients, not even as the last resort. */
  follows(pop: PopId): boolean;
  /** Looks up where a PoP with these addresses is. */
  locate(addresses: readonly string[]): Position | undefined;
}

/** What the router knows of a PoP. Times are monotonic ms. */
export interface RoutedMember {
  certificate: PopAddresses;
  /** Whether it is connected and responds. One late packet does not change that. */
  readonly connection: Hysteresis;
  /** The last report. */
  report?: RoutingReport | undefined;
  load?: LoadReport;
  /** From its last summary. */
  budgets?: Budgets;
  /** Until when both are current. */
  validUntil: number;
  /** When it last reported a request of a client. */
  requestedAt?: number;
}

export const addressesOf = ({ addressesV4, addressesV6 }: Omit<PopAddresses, 'pop'>): string[] => [
  ...addressesV4,
  ...addressesV6,
];

/** The PoPs that DNS may name, this one included, and their health. */
export class RoutedMembers {
  readonly all = new Map<PopId, RoutedMember>();
  verdicts: ReadonlyMap<PopId, HealthVerdict> = new Map();
  readonly #deps: RoutedMembersDeps;
  readonly #context: Pick<ActorContext<never>, 'clock' | 'log' | 'metrics'>;

  constructor(deps: RoutedMembersDeps, context: Pick<ActorContext<never>, 'clock' | 'log' | 'metrics'>) {
    this.#deps = deps;
    this.#context = context;
    for (const pop of [deps.self.pop, ...deps.peers.connected()]) this.connected(pop, true);
  }

  /** Records the state of a connection. The first one decides immediately. Returns whether the PoP's health has changed. */
  connected(pop: PopId, isUp: boolean): boolean {
    const certificate = isUp && !this.all.has(pop) && this.#deps.certificateOf(pop);
    if (certificate) this.all.set(pop, { certificate, connection: new Hysteresis(), validUntil: 0 });
    const connection = this.all.get(pop)?.connection;
    if (!connection || connection.health === connection.record(isUp) || pop === this.#deps.self.pop)
      return false;
    const { health } = connection;
    this.#context.metrics.count('routing_health_changes_total', { what: 'connection', to: health });
    this.#context.log.info('PoP health changed', { peer: pop, what: 'connection', health });
    return true;
  }

  /** Returns whether the health of any PoP has changed. */
  checkConnections(): boolean {
    const { peers } = this.#deps;
    // Treat a silent PoP as disconnected, because one that hangs stays connected for a while. Spare a saturated one,
    // which may only be slow.
    const responding = new Set(
      peers.connected().filter((pop) => !peers.isSilent?.(pop) || this.all.get(pop)?.load?.isSaturated),
    );
    return [...this.all.keys()]
      .map((pop) => pop !== peers.self && this.connected(pop, responding.has(pop)))
      .includes(true);
  }

  /** Follows renewed certificates, and forgets the PoPs that have left the cluster. */
  review(): void {
    for (const [pop, member] of this.all) {
      const certificate = this.#deps.certificateOf(pop);
      if (certificate) member.certificate = certificate;
      else this.all.delete(pop);
    }
  }

  /** The members that respond, and whose last report still counts. */
  current(): RoutedMember[] {
    const now = this.#context.clock.monotonic();
    return [...this.all.values()].filter(
      ({ connection, validUntil }) => connection.health === 'up' && now < validUntil,
    );
  }

  targets(): ProbeTarget[] {
    return [...this.all].map(([id, { certificate, connection, report }]) => ({
      id,
      addresses: addressesOf(certificate),
      ports: certificate.ports,
      isConnected: connection.health === 'up',
      report,
    }));
  }

  /** Renews the verdicts, and returns the PoPs for a table. */
  judge(prober: Prober | undefined): RoutingPop[] {
    const { self, check, follows } = this.#deps;
    const reports = new Map(this.current().map(({ certificate, report }) => [certificate.pop, report]));
    const live = this.targets()
      .filter(({ isConnected }) => isConnected && check !== 'off')
      .map(({ id, addresses }) => {
        const { probed = [], origins = [] } = (id === self.pop ? prober : reports.get(id)) ?? {};
        // Use the probes of peers only in `auto` mode, because they may not run the check that the operator chose here.
        return {
          id,
          addresses,
          origins,
          isAvoided: this.#deps.isAvoided(id),
          probed: check === 'auto' || id === self.pop ? probed : [],
        };
      });
    this.verdicts = judgeHealth(live);
    return [...this.all]
      .filter(([id]) => id === self.pop || follows(id))
      .map(([, member]) => this.#routed(member, prober));
  }

  #routed(member: RoutedMember, prober: Prober | undefined): RoutingPop {
    const { certificate, connection, report, load, budgets } = member;
    const { pop: id, name, region, addressesV4, addressesV6 } = certificate;
    const { addresses: closed = [], sites = [] } = this.verdicts.get(id) ?? {};
    const isClosed = closed.length > 0 && closed.length === addressesOf(certificate).length;
    const isListed = (address: string) => isClosed || !closed.includes(address);
    return {
      id,
      name,
      region,
      addresses: { v4: addressesV4.filter(isListed), v6: addressesV6.filter(isListed) },
      position: report?.position ?? this.#deps.locate(addressesOf(certificate)),
      capacity: load?.capacity ?? ASSUMED_CAPACITY,
      budgets,
      sickFor: sites,
      state: isClosed || prober?.isUnchecked(id) ? 'sick' : this.#deps.isAvoided(id) ? 'drain' : 'up',
      reachable: connection.health === 'up' || prober?.isServing(id) === true,
    };
  }
}
