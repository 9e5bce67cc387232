import {
  type Issued,
  isExposed,
  type SiteCertificate,
  type Wanted,
} from '../../protocol/certificates/certificate.ts';
import {
  afterFailure,
  type Fault,
  type Reason,
  renewalTime,
  turnTime,
  whyDue,
} from '../../protocol/certificates/schedule.ts';
import { coded, PresageError } from '../../protocol/errors.ts';
import type { PopId, SiteId } from '../../protocol/ids.ts';
import { Recurring } from '../platform/recurring.ts';
import type { Authority } from './authority.ts';
import { inspectChain } from './chain.ts';
import { CertificateExchange, type ExchangeDeps } from './exchange.ts';
import { RenewalWindows } from './renewal-windows.ts';

/** Intervals at which a PoP compares all certificates with its peers, and those that are due, real ms. */
const COMPARE_ALL_MS = 3_600_000;
const COMPARE_DUE_MS = 60_000;
/** Longest wait after the start for PoPs that may be starting too. Each of them would otherwise order. */
const SETTLE_MS = 30_000;
/** Delay after a failed revocation, real ms. */
const REVOKE_AGAIN_MS = 3_600_000;

export interface KeeperDeps extends Omit<ExchangeDeps, 'isOrdering' | 'appeared'> {
  readonly authority: Authority;
  /** Name of this PoP. */
  readonly name: string;
  /** Whether this PoP has been told of peers, although it may not know them yet. */
  readonly expectsPeers: boolean;
}

/** The state of a site's certificate, without its key. Times are Unix ms. */
export interface CertificateState {
  readonly site: SiteId;
  readonly names: readonly string[];
  readonly held: (Issued & { readonly orderedBy: PopId; readonly renewAt: number }) | undefined;
  /** Why a new certificate is needed, and when this PoP will order it unless another one does. */
  readonly due: { readonly reason: Reason; readonly turnAt: number } | undefined;
  /** The last failed order of this PoP or of a peer, while a certificate is due. */
  readonly fault: (Fault & { readonly pop: string }) | undefined;
  /** Why an exposed certificate could not be revoked. */
  readonly unrevoked: Fault | undefined;
}

/** Keeps the automatic certificates of this PoP valid: takes them from peers, or orders them when it is its turn. */
export class CertificateKeeper {
  readonly #deps: KeeperDeps;
  readonly #exchange: CertificateExchange;
  readonly #windows: RenewalWindows;
  readonly #rounds: Recurring;
  readonly #advising: Recurring;
  /** When each site became due, and for which subject and certificate. */
  readonly #due = new Map<SiteId, { readonly cause: string; readonly since: number }>();
  readonly #orders = new Map<SiteId, Promise<void>>();
  readonly #unrevoked = new Map<SiteId, Fault & { readonly retryAt: number }>();
  /** What was last compared with all peers, and when to do so again. */
  #compared: { readonly wanted: unknown; readonly againAt: number } = { wanted: undefined, againAt: 0 };
  #settledAt = Number.POSITIVE_INFINITY;
  #unwatchPeers: (() => void) | undefined;

  constructor(deps: KeeperDeps) {
    this.#deps = deps;
    this.#windows = new RenewalWindows(deps);
    this.#rounds = new Recurring(
      'the upkeep of certificates',
      async () => (await this.#round()) - deps.clock.now(),
      deps,
    );
    this.#advising = new Recurring(
      'the upkeep of certificates',
      async () => (await this.#windows.refresh(() => this.#rounds.wake())) - deps.clock.now(),
      deps,
    );
    this.#exchange = new CertificateExchange({
      ...deps,
      isOrdering: (site) => this.#orders.has(site),
      appeared: () => this.#unwatchPeers && this.#rounds.wake(),
    });
  }

  /** Starts ordering. Call this once the PoP can answer challenges. */
  start(): void {
    const { holdings, peers, clock } = this.#deps;
    const wake = () => {
      this.#rounds.wake();
      this.#advising.wake();
    };
    this.#settledAt = clock.now() + SETTLE_MS;
    this.#unwatchPeers = peers.watch(async (peer, isUp) => {
      if (isUp) await this.#exchange.compare([...holdings.wanted.keys()], peer);
      this.#rounds.wake();
    });
    holdings.watch(wake);
    wake();
  }

  /** Waits for an order in progress, so cancel the requests of the authority first. */
  async close(): Promise<void> {
    this.#unwatchPeers?.();
    await Promise.allSettled([this.#rounds.close(), this.#advising.close(), ...this.#orders.values()]);
    await this.#deps.holdings.save();
  }

  states(): CertificateState[] {
    const { holdings, name } = this.#deps;
    return [...holdings.wanted.values()].map((wanted) => {
      const { site, names } = wanted;
      const { current, failure } = holdings.of(site);
      const due = this.#dueOf(wanted);
      const faults = due ? [{ name, fault: failure }, ...this.#exchange.reportsOf(wanted)] : [];
      const failed = faults.find(({ fault }) => fault && fault.code !== 'CANCELLED');
      return {
        site,
        names,
        held: current && {
          id: current.id,
          subject: current.subject,
          notBefore: current.notBefore,
          notAfter: current.notAfter,
          orderedAt: current.orderedAt,
          orderedBy: current.orderedBy,
          renewAt: renewalTime(current, this.#windows.of(current)),
        },
        due,
        fault: failed?.fault && { pop: failed.name, code: failed.fault.code, detail: failed.fault.detail },
        unrevoked: this.#unrevoked.get(site),
      };
    });
  }

  /** Orders a certificate now, or joins the order in progress. Throws `ACME_*`. */
  order(wanted: Wanted): Promise<void> {
    const { site } = wanted;
    const ordering =
      this.#orders.get(site) ??
      this.#order(wanted).finally(async () => {
        this.#orders.delete(site);
        // The peers fetch the certificate, or show the failure.
        await this.#exchange.compare([site]);
        this.#rounds.wake();
      });
    this.#orders.set(site, ordering);
    return ordering;
  }

  /** Returns the time of the next round. */
  async #round(): Promise<number> {
    const { holdings, clock } = this.#deps;
    const sites = [...holdings.wanted.keys()];
    const comparesAll = this.#compared.wanted !== holdings.wanted || this.#compared.againAt <= clock.now();
    if (comparesAll) {
      this.#compared = { wanted: holdings.wanted, againAt: clock.now() + COMPARE_ALL_MS };
      holdings.expire(clock.now());
      await holdings.save();
    }
    const due = [...holdings.wanted.values()].filter((wanted) => this.#dueOf(wanted)).map(({ site }) => site);
    await this.#exchange.compare(comparesAll ? sites : due);

    let hasWaited = false;
    for (const site of due) {
      // While this PoP ordered for one site, a peer may have ordered for the next.
      if (hasWaited && this.#ifTurn(site)) await this.#exchange.compare([site]);
      const wanted = this.#ifTurn(site);
      if (!wanted) continue;
      hasWaited = true;
      await this.order(wanted).catch(() => undefined);
    }
    for (const wanted of holdings.wanted.values()) await this.#revokeExposed(wanted);
    const times = [...holdings.wanted.values()].map((wanted) => this.#nextTime(wanted));
    return Math.min(this.#compared.againAt, ...times);
  }

  #nextTime(wanted: Wanted): number {
    const { holdings, clock } = this.#deps;
    const { current } = holdings.of(wanted.site);
    const turnAt = this.#dueOf(wanted)?.turnAt;
    if (turnAt !== undefined || !current) return Math.min(turnAt ?? 0, clock.now() + COMPARE_DUE_MS);
    return renewalTime(current, this.#windows.of(current));
  }

  #ifTurn(site: SiteId): Wanted | undefined {
    const wanted = this.#deps.holdings.wanted.get(site);
    const due = wanted && this.#dueOf(wanted);
    return due && due.turnAt <= this.#deps.clock.now() && !this.#rounds.isClosed ? wanted : undefined;
  }

  #dueOf(wanted: Wanted): CertificateState['due'] {
    const { holdings, peers, clock, expectsPeers } = this.#deps;
    const { site } = wanted;
    const { current: held, failure } = holdings.of(site);
    const reason = whyDue(wanted, held, this.#windows.of(held), clock.now());
    if (!reason) {
      this.#due.delete(site);
      return undefined;
    }
    const cause = `${wanted.subject} ${held?.id}`;
    const known = this.#due.get(site);
    const since = known?.cause === cause ? known.since : clock.now();
    this.#due.set(site, { cause, since });
    const isPeerOrdering = this.#exchange.reportsOf(wanted).some(({ isOrdering }) => isOrdering);
    const turnAt = turnTime({ since, ahead: this.#exchange.ahead(wanted), isPeerOrdering, held, failure });
    const isAlone = expectsPeers && peers.connected().length === 0;
    const isSettled = !isAlone && this.#exchange.hasHeardLeaders(wanted);
    return { reason, turnAt: Math.ceil(isSettled ? turnAt : Math.max(turnAt, this.#settledAt)) };
  }

  async #order(wanted: Wanted): Promise<void> {
    const { holdings, authority, peers, clock, log, metrics } = this.#deps;
    const { site, acme, names, subject } = wanted;
    const { current, failure } = holdings.of(site);
    // An order that the operator demands ahead of time must not delay the next renewal.
    const isDue = this.#dueOf(wanted) !== undefined;
    const fail = (fault: Parameters<typeof afterFailure>[2]) => {
      if (isDue && holdings.wanted.get(site)?.subject === subject)
        holdings.setFailure(site, afterFailure(failure, wanted, fault, clock.now()));
    };
    // The order counts as failed until it has succeeded, so that a PoP that keeps crashing does not keep ordering.
    fail(failure ? { code: failure.code, detail: failure.detail } : { code: 'CANCELLED', detail: '' });
    await holdings.save();
    log.info('ordering a certificate', { site, names, directory: acme.directory });
    try {
      const isOwn = current?.orderedBy === peers.self && current.directory === acme.directory;
      const pair = await authority.order({
        acme,
        names,
        replaces: isOwn ? current.certificate : undefined,
        // A zone that is not delegated must not keep HTTP-01 from working.
        prefersHttp: (failure?.count ?? 0) % 2 === 1,
      });
      // The key has not left this PoP, so its audience starts now.
      const latest = holdings.wanted.get(site);
      if (!latest) throw new PresageError('CANCELLED', 'the site no longer needs a certificate on this PoP');
      const issued: SiteCertificate = {
        ...inspectChain({ ...pair, names }, clock.now()),
        certificate: pair.certificate,
        key: pair.key,
        names,
        directory: acme.directory,
        subject,
        orderedBy: peers.self,
        orderedAt: Math.floor(clock.now()),
        audience: latest.audience,
      };
      holdings.install(latest, issued);
      await holdings.save();
      metrics.count('certificate_orders_total', { result: 'issued' });
      log.info('certificate issued', {
        site,
        id: issued.id,
        expires: new Date(issued.notAfter).toISOString(),
      });
    } catch (error) {
      const { code, message, data } = coded(error);
      if (code === 'CANCELLED') {
        holdings.setFailure(site, failure);
        throw error;
      }
      fail({ code, detail: message, retryAfterMs: Number(data.retryAfterMs ?? 0) });
      metrics.count('certificate_orders_total', { result: 'failed' });
      metrics.count('errors_total', { code });
      log.error('certificate could not be ordered', { site, code, reason: message });
      throw error;
    }
  }

  /** Revokes the exposed certificates of a site, once this PoP has ordered their successor. */
  async #revokeExposed(wanted: Wanted): Promise<void> {
    const { holdings, authority, peers, clock, log, metrics } = this.#deps;
    const { site, acme } = wanted;
    if (this.#dueOf(wanted) || this.#orders.has(site)) return;
    if ((this.#unrevoked.get(site)?.retryAt ?? 0) > clock.now()) return;
    this.#unrevoked.delete(site);
    const { current, former } = holdings.of(site);
    if (current?.orderedBy !== peers.self) return;
    for (const old of former) {
      // Only the charter may name a server to connect to, and `directory` may come from a peer.
      if (!isExposed(old, wanted) || old.directory !== acme.directory || old.notAfter <= clock.now())
        continue;
      try {
        await authority.revoke(old);
        holdings.forgetFormer(site, old);
        log.info('certificate revoked, because a former PoP may have its key', { site, id: old.id });
      } catch (error) {
        const { code, message } = coded(error);
        if (code === 'CANCELLED') return;
        this.#unrevoked.set(site, { code, detail: message, retryAt: clock.now() + REVOKE_AGAIN_MS });
        metrics.count('errors_total', { code });
        log.error('certificate could not be revoked', { site, id: old.id, code, reason: message });
      }
    }
  }
}
