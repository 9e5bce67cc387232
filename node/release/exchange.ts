import { type Site, siteAllows } from '../../protocol/charter/charter.ts';
import type { PopId, SiteId } from '../../protocol/ids.ts';
import { type PopReport, RELEASES_PROTOCOL } from '../../protocol/release/messages.ts';
import { isTarget, nameOf, type Release } from '../../protocol/release/release.ts';
import { Recurring } from '../platform/recurring.ts';
import type { Fellows } from './holder.ts';
import type { Member, ReleaseParts } from './parts.ts';

const CALL_MS = 5_000;
/** Pause after a call that failed, real ms. */
const RETRY_MS = 2_000;
/** Interval at which releases are compared with a random PoP, real ms. It helps one that had an older charter. */
const REPAIR_MS = 60_000;
const IDLE_MS = 3_600_000;
/** Time after the start for which a PoP waits for the others before it fetches on its own, real ms. */
const CONNECT_MS = 15_000;

/** The releases of this PoP. */
export interface Own {
  all(): readonly Release[];
  /** Returns this PoP's report on the releases for which `includes` holds. */
  report(includes: (release: Release) => boolean, hasExamples: boolean): PopReport;
  /** Takes over the releases that are new or newer, and resolves when they are on disk. */
  learn(releases: readonly Release[]): Promise<void>;
}

/**
 * Compares releases with each PoP that connects, and collects reports. Notices cannot carry a release: they hold 1 KiB,
 * reach PoPs that the site does not allow, and an older PoP refuses a kind that it does not know.
 */
export class ReleaseExchange implements Fellows {
  readonly #parts: ReleaseParts;
  readonly #own: Own;
  readonly #startedAt: number;
  readonly #rounds: Recurring;
  readonly #unwatch: () => void;
  /** Connected PoPs with which a comparison is due, and those among them that have not been called yet. */
  readonly #due = new Set<PopId>();
  readonly #unasked = new Set<PopId>();
  /** `Report.pages` by PoP and name of the release. */
  readonly #pages = new Map<PopId, Map<string, number>>();

  constructor(parts: ReleaseParts, own: Own) {
    this.#parts = parts;
    this.#own = own;
    this.#startedAt = parts.clock.monotonic();
    this.#rounds = new Recurring('the exchange of releases', () => this.#round(), parts);
    parts.streams.handle(RELEASES_PROTOCOL, async (from, { id, releases }) => {
      await this.#learn(from, releases);
      return own.report(this.#filterFor(from, id), id !== undefined);
    });
    this.#unwatch = parts.peers.watch((pop, isUp) => this.#changed(pop, isUp));
    for (const pop of parts.peers.connected()) this.#changed(pop, true);
  }

  close(): void {
    this.#unwatch();
    void this.#rounds.close();
  }

  /** Starts the regular comparisons, which a PoP without releases leaves to the others. */
  wake(): void {
    this.#rounds.wake();
  }

  /** Sends the releases with this id to all connected PoPs. Returns the reports of those that reply. */
  async collect(id: string): Promise<Map<PopId, PopReport>> {
    const reports = new Map<PopId, PopReport>();
    const ask = async (pop: PopId) => {
      const report = await this.#compare(pop, id);
      if (report) reports.set(pop, report);
      else this.#due.add(pop);
    };
    await Promise.all(this.#connected().map(({ pop }) => ask(pop)));
    if (this.#due.size > 0) this.#rounds.wake();
    return reports;
  }

  /** Whether a PoP may receive the URLs of a site. */
  allows(pop: PopId, id: SiteId): boolean {
    const site = this.#parts.sites.ofId(id);
    const member = this.#parts.member(pop);
    return site !== undefined && member !== undefined && siteAllows(site, member.name);
  }

  isInformed(site: Site): boolean {
    const { store, clock } = this.#parts;
    if (this.#unasked.size > 0) return false;
    if (store.notices.reconciled) return true;
    // Until purges are reconciled, such a site serves nothing from the store.
    return site.cutOff !== 'revalidate' && clock.monotonic() - this.#startedAt > CONNECT_MS;
  }

  sources(release: Release): PopId[] {
    const site = this.#parts.sites.ofId(release.site);
    const allowed = this.#connected().filter(({ name }) => site && siteAllows(site, name));
    const isIssuer = ({ pop }: Member) => Number(pop === release.issuer);
    return allowed.sort((a, b) => isIssuer(b) - isIssuer(a)).map(({ pop }) => pop);
  }

  targets(release: Release): ReturnType<Fellows['targets']> {
    const { sites, isAvoided } = this.#parts;
    const site = sites.ofId(release.site);
    return this.#connected()
      .filter((member) => site && isTarget(release, site, member) && !isAvoided(member.pop))
      .map(({ pop }) => ({ pop, pages: this.#pages.get(pop)?.get(nameOf(release)) ?? 0 }));
  }

  /** Returns the connected PoPs whose version of Presage knows releases. */
  #connected(): Member[] {
    const { peers, streams, member } = this.#parts;
    return peers.connected().flatMap((pop) => (streams.speaks(pop, RELEASES_PROTOCOL) && member(pop)) || []);
  }

  #changed(pop: PopId, isUp: boolean): void {
    this.#pages.delete(pop);
    for (const set of [this.#due, this.#unasked]) {
      if (isUp) set.add(pop);
      else set.delete(pop);
    }
    if (isUp) this.#rounds.wake();
  }

  async #round(): Promise<number> {
    const { random } = this.#parts;
    const connected = this.#connected().map(({ pop }) => pop);
    const chosen = connected[Math.floor(random.float() * connected.length)];
    const due = this.#due.size > 0 ? [...this.#due] : chosen && this.#own.all().length > 0 ? [chosen] : [];
    this.#due.clear();
    const compare = async (pop: PopId) => {
      if (connected.includes(pop) && !(await this.#compare(pop, undefined))) this.#due.add(pop);
      this.#unasked.delete(pop);
    };
    await Promise.all(due.map(compare));
    if (this.#due.size > 0) return RETRY_MS;
    return this.#own.all().length > 0 ? REPAIR_MS : IDLE_MS;
  }

  /** Returns undefined if the call fails. */
  async #compare(pop: PopId, id: string | undefined): Promise<PopReport | undefined> {
    const releases = this.#own.all().filter(this.#filterFor(pop, id));
    try {
      const reply = await this.#parts.streams.call(
        pop,
        RELEASES_PROTOCOL,
        { id, releases },
        { deadlineMs: CALL_MS },
      );
      const pages = (id !== undefined && this.#pages.get(pop)) || new Map<string, number>();
      for (const { release, report } of reply.releases)
        if (release.id === (id ?? release.id)) pages.set(nameOf(release), report.pages);
      this.#pages.set(pop, pages);
      const theirs = reply.releases.map(({ release }) => release);
      await this.#learn(pop, theirs);
      return reply;
    } catch {
      return undefined;
    }
  }

  #filterFor(pop: PopId, id: string | undefined): (release: Release) => boolean {
    return (release) => release.id === (id ?? release.id) && this.allows(pop, release.site);
  }

  #learn(from: PopId, releases: readonly Release[]): Promise<void> {
    return this.#own.learn(releases.filter(({ site }) => this.allows(from, site)));
  }
}
