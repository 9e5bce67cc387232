import {
  CLOCK_TOLERANCE_MS,
  includes,
  isAhead,
  isBetter,
  type SiteCertificate,
  type Wanted,
} from '../../../protocol/certificates/certificate.ts';
import {
  CERTIFICATE_KEY_PROTOCOL,
  CERTIFICATES_PROTOCOL,
  type SiteReport,
} from '../../../protocol/certificates/messages.ts';
import { ranking } from '../../../protocol/certificates/schedule.ts';
import { LETS_ENCRYPT } from '../../../protocol/cluster/charter/acme.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { begin, type Steps, wait } from '../../kernel/steps.ts';
import type { Chains } from './authority.ts';
import type { Holdings } from './holdings.ts';

const CALL = { deadlineMs: 5_000 };
/** Number of a site's first-ranked PoPs that are asked even if they are not connected, as most are in a large cluster. */
const LEADERS = 8;

export interface ExchangeDeps {
  readonly chains: Chains;
  readonly holdings: Holdings;
  readonly streams: Streams;
  readonly peers: Peers;
  /** Returns the names of the other PoPs that are not revoked, connected or not. */
  members(): ReadonlyMap<PopId, string>;
  isOrdering(site: SiteId): boolean;
  /** Called when a peer that was not reachable reports. */
  appeared(): void;
}

/** Compares certificates with the other PoPs that a site allows, and fetches better ones with their keys. */
export class CertificateExchange {
  /** When a certificate of a peer was last installed, Unix ms. */
  receivedAt = 0;
  readonly #deps: ExchangeDeps;
  readonly #context: ActorContext<never>;
  /** The last reports of each peer. A peer whose last call failed has `undefined`. */
  readonly #reports = new Map<PopId, Map<SiteId, SiteReport> | undefined>();
  /** The last reports of all peers since the start, also of those that are lost. */
  readonly #heard = new Map<PopId, ReadonlyMap<SiteId, SiteReport>>();
  /** Peers whose reports wait for `#fetching`. One fetch at a time, or each peer would send the same key. */
  readonly #queued = new Set<PopId>();
  #fetching = Promise.resolve();

  constructor(deps: ExchangeDeps, context: ActorContext<never>) {
    this.#deps = deps;
    this.#context = context;
    deps.streams.handle(CERTIFICATES_PROTOCOL, (from, reports) =>
      context.serve(() => {
        const isNew = this.#reports.get(from) === undefined;
        const shared = this.#record(from, reports);
        if (isNew) deps.appeared();
        return shared.map(({ site }) => this.#reportOf(site));
      }),
    );
    deps.streams.handle(CERTIFICATE_KEY_PROTOCOL, (from, site) =>
      context.serve(() =>
        this.#sharedWith(from, [site]).length > 0 ? deps.holdings.of(site).current : undefined,
      ),
    );
  }

  /** Exchanges reports about sites with their PoPs. Ends when any better certificate is fetched. */
  *compare(sites: readonly SiteId[]): Steps {
    const { holdings, peers } = this.#deps;
    if (sites.length === 0) return;
    const asked = new Set([
      ...peers.connected(),
      ...sites.flatMap((site) => this.#leaders(holdings.wanted.get(site))),
    ]);
    yield* wait(Promise.all([...asked].map((one) => begin(this.#context, this.#ask(one, sites)))));
    yield* wait(this.#fetching);
  }

  /** Like `compare`, for all sites and one peer. Returns false if the call has failed. */
  *compareWith(peer: PopId): Steps<boolean> {
    const hasReplied = yield* this.#ask(peer, [...this.#deps.holdings.wanted.keys()]);
    yield* wait(this.#fetching);
    return hasReplied;
  }

  /** Returns the number of PoPs that rank before this one, except those that have failed to respond. */
  ahead(wanted: Wanted): number {
    const ranked = this.#ranked(wanted);
    const isLost = (peer: PopId) => this.#reports.has(peer) && !this.#reports.get(peer);
    return ranked.slice(0, ranked.indexOf(this.#deps.peers.self)).filter((peer) => !isLost(peer)).length;
  }

  /** Whether all of a site's first-ranked PoPs have reported since the start. */
  hasHeardLeaders(wanted: Wanted): boolean {
    return this.#leaders(wanted).every((peer) => this.#heard.has(peer));
  }

  /** Whether a peer was last seen with an open order for the successor of this PoP's certificate. */
  isOpenAtPeer({ site, audience }: Wanted): boolean {
    const { current } = this.#deps.holdings.of(site);
    return [...this.#deps.members()].some(([peer, name]) => {
      const { fault, issued } = this.#heard.get(peer)?.get(site) ?? {};
      return fault?.code === 'ACME_UNFETCHED' && issued?.id === current?.id && includes(audience, name);
    });
  }

  /** Returns what the reachable peers have reported about a site, with their names. */
  reportsOf({ site, audience }: Wanted): (SiteReport & { readonly name: string })[] {
    return [...this.#deps.members()].flatMap(([peer, name]) => {
      const report = this.#reports.get(peer)?.get(site);
      return report && includes(audience, name) ? [{ ...report, name }] : [];
    });
  }

  #ranked({ site, audience }: Wanted): PopId[] {
    const allowed = [...this.#deps.members()].filter(([, name]) => includes(audience, name));
    return ranking(site, [this.#deps.peers.self, ...allowed.map(([peer]) => peer)]);
  }

  #leaders(wanted: Wanted | undefined): PopId[] {
    const ranked = wanted ? this.#ranked(wanted) : [];
    return ranked.slice(0, LEADERS).filter((peer) => peer !== this.#deps.peers.self);
  }

  /** Returns those of `sites` whose key both this PoP and the peer may have. */
  #sharedWith(peer: PopId, sites: readonly SiteId[]): Wanted[] {
    const name = this.#deps.members().get(peer);
    const wanted = sites.flatMap((site) => this.#deps.holdings.wanted.get(site) ?? []);
    return name === undefined ? [] : wanted.filter(({ audience }) => includes(audience, name));
  }

  #reportOf(site: SiteId): SiteReport {
    const { current, failure } = this.#deps.holdings.of(site);
    const isOrdering = this.#deps.isOrdering(site);
    const fault = this.#deps.holdings.openOrder(site)
      ? ({ code: 'ACME_UNFETCHED', detail: failure?.detail ?? '' } as const)
      : failure;
    return { site, issued: current, isOrdering, fault };
  }

  *#ask(peer: PopId, sites: readonly SiteId[]): Steps<boolean> {
    const own = this.#sharedWith(peer, sites).map(({ site }) => this.#reportOf(site));
    if (own.length === 0) return true;
    try {
      this.#record(peer, yield* wait(this.#deps.streams.call(peer, CERTIFICATES_PROTOCOL, own, CALL)));
      return true;
    } catch {
      // Count the peer as lost, so that no order waits for it.
      this.#reports.set(peer, undefined);
      return false;
    }
  }

  /** Keeps the reports about shared sites, and returns these sites. */
  #record(peer: PopId, reports: readonly SiteReport[]): Wanted[] {
    const bySite = new Map(reports.map((report) => [report.site, report]));
    const shared = this.#sharedWith(peer, [...bySite.keys()]);
    const known = this.#reports.get(peer) ?? new Map<SiteId, SiteReport>();
    for (const { site } of shared) known.set(site, bySite.get(site) as SiteReport);
    this.#reports.set(peer, known);
    this.#heard.set(peer, known);
    if (!this.#queued.has(peer)) {
      this.#queued.add(peer);
      this.#fetching = begin(this.#context, this.#fetchFrom(peer, this.#fetching));
    }
    return shared;
  }

  *#fetchFrom(peer: PopId, previous: Promise<void>): Steps {
    const { holdings, streams } = this.#deps;
    const { clock, log, metrics } = this.#context;
    yield* wait(previous);
    this.#queued.delete(peer);
    for (const { site, issued } of [...(this.#reports.get(peer)?.values() ?? [])]) {
      const wanted = holdings.wanted.get(site);
      if (!wanted || !issued || !isBetter(issued, holdings.of(site).current, wanted, clock.now())) continue;
      try {
        const offered = yield* wait(streams.call(peer, CERTIFICATE_KEY_PROTOCOL, site, CALL));
        if (offered) this.#consider(peer, site, offered);
      } catch (error) {
        const { code, message } = coded(error);
        if (code.startsWith('PEER_')) return;
        metrics.count('errors_total', { code });
        // Log the message only for `ACME_CERTIFICATE`, because that of a schema error may quote the private key.
        log.warn('certificate of a peer refused', {
          site,
          peer,
          code,
          ...(code === 'ACME_CERTIFICATE' && { reason: message }),
        });
      }
    }
  }

  /** Installs a peer's certificate if it is still better. Throws `ACME_CERTIFICATE`. */
  #consider(peer: PopId, site: SiteId, claimed: SiteCertificate): void {
    const { holdings, chains } = this.#deps;
    const { clock, log } = this.#context;
    const [wanted] = this.#sharedWith(peer, [site]);
    if (!wanted || isAhead(claimed, wanted)) return;
    const now = clock.now();
    const { current } = holdings.of(site);
    const offered = { ...claimed, ...chains.inspect(claimed, now) };
    if (offered.id === current?.id || !isBetter(offered, current, wanted, now)) return;
    const refuse = (why: string) => new PresageError('ACME_CERTIFICATE', `the certificate ${why}`);
    if (offered.orderedAt > now + CLOCK_TOLERANCE_MS) throw refuse('was ordered in the future');
    if (!offered.names.some((name) => wanted.names.includes(name))) throw refuse('has no name of the site');
    // Require a trusted chain only from Let's Encrypt, or to replace a trusted certificate of the same authority. Node
    // does not know the root of a private or staging authority.
    const { directory } = wanted.acme;
    const needsTrust =
      directory === LETS_ENCRYPT ||
      (current?.directory === directory && chains.isTrusted(current.certificate));
    if (needsTrust && !chains.isTrusted(offered.certificate)) throw refuse('is not from a trusted authority');
    this.receivedAt = now;
    holdings.install(wanted, offered);
    log.info('certificate received', { site, peer, id: offered.id });
  }
}
