import type { Site } from '../../protocol/cluster/charter/charter.ts';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { PopId, SiteId } from '../../protocol/core/ids.ts';
import { Hysteresis } from '../../protocol/routing/health.ts';
import type { RoutingReport } from '../../protocol/routing/report.ts';
import { mainOriginsOf } from '../../protocol/sites/origins.ts';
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

/** `unknown` if the probe could not leave this machine, and `unroutable` if no route leads to the address. */
export type ProbeOutcome = 'answered' | 'failed' | 'timeout' | 'unroutable' | 'unknown';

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
/**
 * Maximum number of origins that a round connects to: those whose state is unknown or about to change, and the others.
 * Further ones take turns.
 */
const ORIGINS_PER_ROUND = { unsettled: 192, settled: 64 };
const ANSWERED_MAX = 4_096;

interface WatchedPort {
  readonly target: ProbeTarget;
  readonly probe: PortProbe;
  /** Whether the operator has asked for this check. */
  readonly isStated: boolean;
}

const keyOf = ({ id }: ProbeTarget, probe: PortProbe): string => [id, ...Object.values(probe)].join();

/** Returns the ports to which a certificate sends clients. */
export const certifiedPorts = (ports: ProbeTarget['ports']): number[] =>
  ports ? [ports.http, ports.https].filter(Boolean) : [];

interface Subject<T> {
  about: T;
  /** Undefined until a result counts. */
  state?: Hysteresis;
  isRunning?: boolean;
  hasResult?: boolean;
  /** Rises with each probe of any subject. */
  turn?: number;
}

type Context = Pick<ActorContext<never>, 'pipe' | 'log' | 'metrics'>;

/** Collects this PoP's evidence for the verdicts of `judgeHealth`. */
export class Prober {
  readonly #self: PopId;
  readonly #mode: CheckMode;
  readonly #probes: Probes;
  readonly #context: Context;
  readonly #changed: () => void;
  #ports = new Map<string, Subject<WatchedPort>>();
  #origins = new Map<SiteId, Subject<Site>>();
  /** The ports that have ever answered. A PoP that restarts behind a broken firewall must not count as new. */
  readonly #answered = new BoundedMap<string, true>(ANSWERED_MAX);
  /** The failure of each site's origin after which a connection has succeeded. */
  readonly #excused = new Map<SiteId, number | undefined>();
  #turn = 0;

  constructor(self: PopId, mode: CheckMode, probes: Probes, context: Context, changed: () => void) {
    this.#self = self;
    this.#mode = mode;
    this.#probes = probes;
    this.#context = context;
    this.#changed = changed;
  }

  /**
   * An address is up if all its ports are. One that has never answered may admit only subscribers, so it counts only
   * where its PoP reports no reason to assume that.
   */
  get probed(): RoutingReport['probed'] {
    return this.#addresses().flatMap(({ target, address, hasOpen, closed }) => {
      const isDown = closed.some(
        (one) => this.#mustAnswer(one) || target.report?.unproven?.includes(address),
      );
      return isDown || hasOpen ? [[target.id, address, !isDown] as const] : [];
    });
  }

  get closed(): NonNullable<RoutingReport['closed']> {
    return this.#addresses().flatMap(({ target, address, closed }) =>
      closed.map(({ probe }) => [target.id, address, probe.port] as const),
    );
  }

  #mustAnswer({ target, probe, isStated }: WatchedPort): boolean {
    return isStated || this.#answered.has(keyOf(target, probe));
  }

  /** Returns the results by address. A PoP may listen on 8080 and get its clients through 80, as in a container. */
  #addresses(): { target: ProbeTarget; address: string; hasOpen: boolean; closed: WatchedPort[] }[] {
    const results = [...this.#ports.values()].flatMap(({ about, state }) =>
      state && !about.probe.needsReady ? [{ ...about, isUp: state.health === 'up' }] : [],
    );
    return [...Map.groupBy(results, ({ target }) => target)].flatMap(([target, ofPop]) =>
      [...Map.groupBy(ofPop, ({ probe }) => probe.address)].map(([address, ports]) => {
        const isCertified = ({ probe }: WatchedPort) => certifiedPorts(target.ports).includes(probe.port);
        const isListener = ({ probe }: WatchedPort) =>
          target.report?.listeners.some(([at, port]) => at === address && port === probe.port);
        const isReached = ports.some((one) => one.isUp && isCertified(one));
        const isNeeded = (one: WatchedPort) =>
          this.#mustAnswer(one) || (isListener(one) && (isCertified(one) || !isReached));
        const closed = ports.filter((one) => !one.isUp && isNeeded(one));
        return { target, address, hasOpen: ports.some(({ isUp }) => isUp), closed };
      }),
    );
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
        ({ about, hasResult }) => about.target.id === pop && about.isStated && !hasResult,
      )
    );
  }

  /** Whether a PoP from which this one is cut off is ready for clients. */
  isServing(pop: PopId): boolean {
    return [...this.#ports.values()].some(
      ({ about, state }) => about.target.id === pop && about.probe.needsReady && state?.health === 'up',
    );
  }

  /** Probes the ports of the PoPs that are this one's to watch, or only the `new` ones. `targets` includes this PoP. */
  probePorts(targets: readonly ProbeTarget[], which: 'all' | 'new'): void {
    const known = this.#ports;
    const wanted = [...this.#wanted(targets)];
    const own = targets.find(({ id }) => id === this.#self)?.addresses ?? [];
    this.#ports = new Map();
    for (const about of wanted) {
      const { target, probe } = about;
      const key = keyOf(target, probe);
      const subject = this.#ports.get(key) ?? known.get(key) ?? { about };
      subject.about = about;
      this.#ports.set(key, subject);
      if (subject.isRunning || (which === 'new' && subject.hasResult)) continue;
      const passed = this.#probes.port(probe).then((outcome) => {
        // Ignore a missing route unless this PoP has an address of the same family. Without IPv6, it has no route to
        // any IPv6 address; with IPv6, a missing route means a wrong address.
        const servesFamily = own.some((address) => address.includes(':') === probe.address.includes(':'));
        if (outcome === 'unknown' || (outcome === 'unroutable' && !servesFamily)) return undefined;
        this.#context.metrics.count('dns_checks_total', {
          outcome: outcome === 'answered' ? outcome : 'failed',
        });
        if (outcome === 'answered') {
          // Reset the health at the port's first answer, or the failures from before it would count from now on.
          if (!this.#mustAnswer(about)) subject.state &&= new Hysteresis();
          this.#answered.set(key, true);
          return true;
        }
        // Ignore the timeout of a saturated PoP: overload changes its share of the traffic, never its health.
        const isOverload = outcome === 'timeout' && target.isConnected && target.report?.isSaturated;
        return isOverload ? undefined : false;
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
    for (const site of sites) {
      const subject = known.get(site.id);
      const failedAt = this.#probes.originFailedAt(site);
      const isSuspect = failedAt !== undefined && failedAt !== this.#excused.get(site.id);
      if (isSuspect || lostByPeers.has(site.id) || subject?.state?.health === 'sick')
        this.#origins.set(site.id, Object.assign(subject ?? {}, { about: site }));
    }
    const due = [...this.#origins.values()].filter(({ isRunning }) => !isRunning);
    const left = { ...ORIGINS_PER_ROUND };
    const attempts = new Map<string, Promise<boolean>>();
    for (const subject of due.sort((a, b) => (a.turn ?? 0) - (b.turn ?? 0))) {
      const { about: site, state } = subject;
      const origins = mainOriginsOf(site).join();
      if (!attempts.has(origins) && left[state?.isSettled ? 'settled' : 'unsettled']-- <= 0) continue;
      const failedAt = this.#probes.originFailedAt(site);
      const attempt = attempts.getOrInsertComputed(origins, () => this.#probes.origin(site));
      this.#context.pipe(attempt, (isReached) => isReached && this.#excused.set(site.id, failedAt));
      this.#await(subject, attempt, { what: 'origin', site: site.id });
    }
  }

  /** Yields the probe of a listener. While that has only failed, the ports of the certificate may lead to it. */
  *#entrances(target: ProbeTarget, address: string, listener: number): Iterable<WatchedPort> {
    const at = (port: number): WatchedPort => ({
      target,
      probe: { kind: 'tcp', address, port },
      isStated: false,
    });
    const own = at(listener);
    yield own;
    if (this.#ports.get(keyOf(target, own.probe))?.state && !this.#mustAnswer(own))
      yield* certifiedPorts(target.ports).map(at);
  }

  *#wanted(targets: readonly ProbeTarget[]): Iterable<WatchedPort> {
    const mode = this.#mode;
    const ring = targets.filter(({ isConnected }) => isConnected).sort((a, b) => (a.id < b.id ? -1 : 1));
    const own = ring.findIndex(({ id }) => id === this.#self);
    const watched = [...ring.slice(own + 1), ...ring.slice(0, own)].slice(0, PROBERS);
    const isCutOff = 2 * ring.length <= targets.length;
    const statedPort = ({ ports }: ProbeTarget) =>
      (mode === 'http' || mode === 'https' ? ports?.[mode] : ports?.https || ports?.http) ?? 0;
    // Use the operator's check only if some PoP's certificate has a port for it, or all PoPs would fail it.
    const stated = mode !== 'auto' && mode !== 'off' && targets.some(statedPort) ? mode : undefined;
    for (const target of targets) {
      // Skip listeners at addresses that the operator has not given the PoP, or it could direct probes at any host.
      const listeners =
        target.report?.listeners.filter(([address]) => target.addresses.includes(address)) ?? [];
      if (stated)
        for (const address of target.addresses)
          yield { target, probe: { kind: stated, address, port: statedPort(target) }, isStated: true };
      for (const [address, port, isSecure] of listeners) {
        // Probe by TCP only, which succeeds however busy the PoP is. A PoP that hangs is detected by its silence.
        if (!stated && watched.includes(target)) yield* this.#entrances(target, address, port);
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
    subject.turn = ++this.#turn;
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
