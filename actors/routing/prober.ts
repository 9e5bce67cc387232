import type { Site } from '../../protocol/cluster/charter/charter.ts';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { PopId, SiteId } from '../../protocol/core/ids.ts';
import { Hysteresis } from '../../protocol/routing/health.ts';
import type { RoutingReport } from '../../protocol/routing/report.ts';
import type { ActorContext } from '../kernel/actor.ts';

/** `dns.check` */
export type CheckMode = 'auto' | 'off' | 'tcp' | 'http' | 'https';

export interface PortProbe {
  readonly kind: 'tcp' | 'http' | 'https';
  readonly address: string;
  readonly port: number;
  /** Whether an HTTP probe needs a PoP that is ready, and not just any server. */
  readonly needsReady?: boolean;
}

/** `unknown` if the probe could not leave this machine. */
export type ProbeOutcome = 'answered' | 'failed' | 'timeout' | 'unknown';

/** Tries connections. No method rejects. */
export interface Probes {
  port(probe: PortProbe): Promise<ProbeOutcome>;
  /** Whether one of the site's origins accepts a connection. It gets no request. */
  origin(site: Site): Promise<boolean>;
  /** When the last request to the origin of a site was sent, if that has stopped responding. */
  originFailedAt(site: Site): number | undefined;
}

export interface ProbeTarget {
  readonly id: PopId;
  readonly addresses: readonly string[];
  readonly ports: Certificate['ports'] | undefined;
  readonly isConnected: boolean;
  /** Its last report, however old. */
  readonly report: RoutingReport | undefined;
}

/** Interval between two rounds of probes, real ms. */
export const PROBE_MS = 2_500;
/** Number of PoPs that probe each PoP. Two of them may be wrong. */
const PROBERS = 5;
/** Maximum number of origins that a round connects to. */
const ORIGINS_MAX = 64;
const ANSWERED_MAX = 4_096;

interface Subject<T> {
  readonly about: T;
  /** Undefined until a result counts. */
  state?: Hysteresis;
  isRunning?: boolean;
  hasResult?: boolean;
}

type Context = Pick<ActorContext<never>, 'pipe' | 'log' | 'metrics'>;

/** Collects this PoP's evidence for the verdicts of `judgeHealth`. */
export class Prober {
  readonly #self: PopId;
  readonly #mode: CheckMode;
  readonly #probes: Probes;
  readonly #context: Context;
  readonly #changed: () => void;
  #ports = new Map<string, Subject<PortProbe & { readonly pop: PopId; readonly isStated: boolean }>>();
  #origins = new Map<SiteId, Subject<Site>>();
  /** The ports that have ever answered. A PoP that restarts behind a broken firewall must not count as new. */
  readonly #answered = new BoundedMap<string, true>(ANSWERED_MAX);
  /** The failure of each site's origin after which a connection has succeeded. */
  readonly #excused = new Map<SiteId, number | undefined>();

  constructor(self: PopId, mode: CheckMode, probes: Probes, context: Context, changed: () => void) {
    this.#self = self;
    this.#mode = mode;
    this.#probes = probes;
    this.#context = context;
    this.#changed = changed;
  }

  /** An address is up if all its ports are. */
  get probed(): RoutingReport['probed'] {
    const judged = [...this.#ports.values()].filter(({ about, state }) => state && !about.needsReady);
    return [...Map.groupBy(judged, ({ about }) => about.pop + about.address).values()].map((ports) => {
      const { pop, address } = ports[0]!.about;
      return [pop, address, ports.every(({ state }) => state?.health === 'up')];
    });
  }

  get origins(): RoutingReport['origins'] {
    return [...this.#origins].flatMap(([site, { state }]) =>
      state ? [[site, state.health === 'up'] as const] : [],
    );
  }

  /** Whether a check that the operator has asked for has no result yet. */
  isUnchecked(pop: PopId): boolean {
    return (
      this.#mode !== 'auto' &&
      [...this.#ports.values()].some(
        ({ about, hasResult }) => about.pop === pop && about.isStated && !hasResult,
      )
    );
  }

  /** Whether a PoP from which this one is cut off is ready for clients. */
  isServing(pop: PopId): boolean {
    return [...this.#ports.values()].some(
      ({ about, state }) => about.pop === pop && about.needsReady && state?.health === 'up',
    );
  }

  /** Probes the ports of the PoPs that are this one's to watch, or only the `new` ones. `targets` includes this PoP. */
  probePorts(targets: readonly ProbeTarget[], which: 'all' | 'new'): void {
    const known = this.#ports;
    this.#ports = new Map();
    for (const { target, probe, isStated } of this.#wanted(targets)) {
      const key = [target.id, ...Object.values(probe)].join();
      const subject = known.get(key) ?? { about: { ...probe, pop: target.id, isStated } };
      this.#ports.set(key, subject);
      if (subject.isRunning || (which === 'new' && subject.hasResult)) continue;
      const passed = this.#probes.port(probe).then((outcome) => {
        if (outcome === 'unknown') return undefined;
        this.#context.metrics.count('dns_checks_total', {
          outcome: outcome === 'answered' ? outcome : 'failed',
        });
        if (outcome === 'answered') {
          this.#answered.set(key, true);
          return true;
        }
        // Overload changes shares, never health. A port that has never answered may admit only its subscribers.
        const isOverload = outcome === 'timeout' && target.isConnected && target.report?.isSaturated;
        return isOverload || !(isStated || this.#answered.has(key)) ? undefined : false;
      });
      this.#await(subject, passed, {
        what: 'service',
        peer: target.id,
        address: probe.address,
        port: probe.port,
      });
    }
  }

  /**
   * Connects to the origins at which requests of this PoP have failed, and to those that peers cannot reach. Requests
   * alone prove nothing, because a client can choose ones that fail, and a PoP without clients sends none.
   */
  probeOrigins(sites: readonly Site[], lostByPeers: ReadonlySet<SiteId>): void {
    const known = this.#origins;
    this.#origins = new Map();
    const attempts = new Map<string, Promise<boolean>>();
    for (const site of sites) {
      const subject = known.get(site.id) ?? { about: site };
      const failedAt = this.#probes.originFailedAt(site);
      const isSuspect = failedAt !== undefined && failedAt !== this.#excused.get(site.id);
      if (!isSuspect && !lostByPeers.has(site.id) && subject.state?.health !== 'sick') continue;
      if (attempts.size >= ORIGINS_MAX && !attempts.has(site.origin)) continue;
      this.#origins.set(site.id, subject);
      if (subject.isRunning) continue;
      const attempt = attempts.get(site.origin) ?? this.#probes.origin(site);
      attempts.set(site.origin, attempt);
      this.#context.pipe(attempt, (isReached) => isReached && this.#excused.set(site.id, failedAt));
      this.#await(subject, attempt, { what: 'origin', site: site.id });
    }
  }

  *#wanted(
    targets: readonly ProbeTarget[],
  ): Iterable<{ target: ProbeTarget; probe: PortProbe; isStated: boolean }> {
    const mode = this.#mode;
    const ring = targets.filter(({ isConnected }) => isConnected).sort((a, b) => (a.id < b.id ? -1 : 1));
    const own = ring.findIndex(({ id }) => id === this.#self);
    const watched = [...ring.slice(own + 1), ...ring.slice(0, own)].slice(0, PROBERS);
    const isCutOff = 2 * ring.length <= targets.length;
    const statedPort = ({ ports }: ProbeTarget) =>
      (mode === 'http' || mode === 'https' ? ports?.[mode] : ports?.https || ports?.http) ?? 0;
    // If no certificate has the port, all PoPs would fail.
    const stated = mode !== 'auto' && mode !== 'off' && targets.some(statedPort) ? mode : undefined;
    for (const target of targets) {
      // A PoP must not direct probes at addresses that the operator has not given it.
      const listeners =
        target.report?.listeners.filter(([address]) => target.addresses.includes(address)) ?? [];
      if (stated)
        for (const address of target.addresses)
          yield { target, probe: { kind: stated, address, port: statedPort(target) }, isStated: true };
      for (const [address, port, isSecure] of listeners) {
        // The kernel accepts a connection however busy the PoP is. A PoP that hangs shows by its silence instead.
        if (!stated && watched.includes(target))
          yield { target, probe: { kind: 'tcp', address, port }, isStated: false };
        if (isCutOff && !target.isConnected)
          yield {
            target,
            probe: { kind: isSecure ? 'https' : 'http', address, port, needsReady: true },
            isStated: false,
          };
      }
    }
  }

  #await(
    subject: Subject<unknown>,
    passed: Promise<boolean | undefined>,
    facts: { readonly what: string } & Record<string, unknown>,
  ): void {
    const { pipe, log, metrics } = this.#context;
    subject.isRunning = true;
    pipe(passed, (isGood) => {
      const before = subject.state?.health;
      Object.assign(subject, { isRunning: false, hasResult: true });
      if (isGood === undefined) return;
      subject.state ??= new Hysteresis();
      const health = subject.state.record(isGood);
      if (health !== before) this.#changed();
      if (health === (before ?? 'up')) return;
      metrics.count('routing_health_changes_total', { what: facts.what, to: health });
      log.info('PoP health changed', { ...facts, health });
    });
  }
}
