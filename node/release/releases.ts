import type { VariantId } from '../../protocol/catalogue/versions.ts';
import { siteAllows } from '../../protocol/charter/charter.ts';
import { PresageError } from '../../protocol/errors.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { PurgeNotice } from '../../protocol/invalidation/purge.ts';
import {
  type Place,
  type PopReport,
  RELEASE_FILE_PROTOCOL,
  RELEASE_PAGE_PROTOCOL,
} from '../../protocol/release/messages.ts';
import type { Report } from '../../protocol/release/progress.ts';
import {
  isActive,
  type ListedFile,
  nameOf,
  PAGE_FILES,
  pageCount,
  RELEASES_MAX,
  type Release,
  revise,
  supersedes,
  type Terms,
} from '../../protocol/release/release.ts';
import { FairQueue } from '../platform/fair-queue.ts';
import { Recurring } from '../platform/recurring.ts';
import { ReleaseExchange } from './exchange.ts';
import { CONCURRENT_FILES, Holder, type HolderDeps } from './holder.ts';
import { FileList } from './list.ts';
import type { ReleaseParts } from './parts.ts';
import { type Finding, pageKey, ReleaseTables } from './tables.ts';

/** Longest pause between two looks for releases that have ended, real ms. The clock may jump. */
const SWEEP_MS = 3_600_000;

const NO_REPORT: Report = {
  pages: 0,
  held: 0,
  expiring: 0,
  failed: 0,
  bytes: 0,
  proof: undefined,
  examples: [],
};

interface Entry {
  readonly release: Release;
  readonly list: FileList;
  /** Undefined once the release has ended. */
  readonly holder: Holder | undefined;
}

/** The releases that this PoP knows. Each PoP that a site allows stores them with their lists, and passes them on. */
export class Releases {
  readonly parts: ReleaseParts;
  readonly #tables: ReleaseTables;
  readonly #entries = new Map<string, Entry>();
  readonly #exchange: ReleaseExchange;
  readonly #holderDeps: HolderDeps;
  readonly #sweeps: Recurring;
  /** Changes run one after the other, so that memory and disk agree. */
  #changes: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  private constructor(parts: ReleaseParts) {
    this.parts = parts;
    this.#tables = new ReleaseTables(parts.store.database);
    this.#exchange = new ReleaseExchange(parts, {
      all: () => this.all(),
      report: (includes, hasExamples) => this.#report(includes, hasExamples),
      learn: (releases) => this.#change(() => this.#learn(releases)),
    });
    // A single release gets half of the slots.
    const turns = new FairQueue(2 * CONCURRENT_FILES, Number.POSITIVE_INFINITY);
    this.#holderDeps = { parts, tables: this.#tables, fellows: this.#exchange, turns };
    this.#sweeps = new Recurring('the end of releases', () => this.#change(() => this.#sweep()), parts);
    parts.streams.handle(RELEASE_PAGE_PROTOCOL, async (from, place) => {
      return (await this.#entryFor(from, place)?.list.page(place.index)) ?? [];
    });
    parts.streams.handle(RELEASE_FILE_PROTOCOL, async (from, place) => {
      const entry = this.#entryFor(from, place);
      // The revision is on its way here. An earlier one would reply with failures that the operator has just mended.
      if ((entry?.release.revision ?? 0) < place.revision && this.#exchange.allows(from, place.site))
        return { kind: 'pending' };
      return (await entry?.holder?.serve(place.index)) ?? { kind: 'declined' };
    });
  }

  /** Resolves when the files of the stored releases are safe from eviction. */
  static async open(parts: ReleaseParts): Promise<Releases> {
    const releases = new Releases(parts);
    await releases.#change(async () => {
      for await (const [, release] of releases.#tables.releases.entries()) await releases.#apply(release);
    });
    return releases;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#exchange.close();
    await this.#sweeps.close();
    await this.#changes;
    for (const { holder } of this.#entries.values()) holder?.stop();
  }

  all(): Release[] {
    return [...this.#entries.values()].map(({ release }) => release);
  }

  /** Returns the releases that keep a replica. */
  keeping(id: VariantId): Release[] {
    const owners = this.parts.store.replicas.catalogue.kept.ownersOf(id);
    return owners.flatMap((name) => this.#entries.get(name)?.release ?? []);
  }

  /** Starts a release, or changes the one with the same id. Resolves when it is on the disk of this PoP. */
  start(lists: readonly { readonly terms: Terms; readonly files: readonly ListedFile[] }[]): Promise<void> {
    return this.#change(async () => {
      const added = lists.filter(({ terms }) => !this.#entries.has(nameOf(terms)));
      if (this.#entries.size + added.length > RELEASES_MAX)
        throw new PresageError('MAILBOX_FULL', `this PoP knows ${RELEASES_MAX} releases already`, {
          remedy: 'Put more files into one list. A release counts until a day after the end of `--keep`.',
        });
      for (const { terms, files } of lists)
        for (let page = 0; page < pageCount(terms); page += 1)
          await this.#tables.pages.put(
            pageKey(terms, page),
            files.slice(page * PAGE_FILES, (page + 1) * PAGE_FILES),
          );
      await this.#revise(lists.map(({ terms }) => terms));
    });
  }

  cancel(id: string): Promise<void> {
    const { self, clock } = this.parts;
    return this.#change(() => {
      const active = this.all().filter((release) => release.id === id && isActive(release, clock.now()));
      return this.#revise(
        active.map((one) => ({ ...one, isCancelled: true, until: clock.now(), issuer: self.pop })),
      );
    });
  }

  /** Sends the releases with this id to all connected PoPs. Returns their reports, and that of this PoP. */
  async collect(id: string): Promise<ReadonlyMap<PopId, PopReport>> {
    const reports = await this.#exchange.collect(id);
    return reports.set(
      this.parts.self.pop,
      this.#report((release) => release.id === id, true),
    );
  }

  file(release: Release, index: number): Promise<ListedFile | undefined> | undefined {
    return this.#entries.get(nameOf(release))?.list.file(index);
  }

  /** Returns the files of a page with what this PoP last found out about them. */
  async findings(
    release: Release,
    page: number,
  ): Promise<{ file: ListedFile; finding: Finding | undefined }[]> {
    const files = (await this.#entries.get(nameOf(release))?.list.page(page)) ?? [];
    const findings = await this.#tables.findings.get(pageKey(release, page));
    return files.map((file, offset) => ({ file, finding: findings?.[offset] }));
  }

  purged(purges: readonly PurgeNotice[]): void {
    for (const { holder } of this.#entries.values()) holder?.purged(purges.map(({ body }) => body.target));
  }

  /** Checks all files again, because rules, trust or the allowed PoPs may have changed. */
  recheck(): void {
    for (const { holder } of this.#entries.values()) holder?.recheck();
  }

  #entryFor(from: PopId, place: Place): Entry | undefined {
    return this.#exchange.allows(from, place.site) ? this.#entries.get(nameOf(place)) : undefined;
  }

  #report(includes: (release: Release) => boolean, hasExamples: boolean): PopReport {
    const { store, bytesPerSecond } = this.parts;
    const releases = [...this.#entries.values()]
      .filter(({ release }) => includes(release))
      .map(({ release, holder }) => {
        const report = holder?.report() ?? NO_REPORT;
        return { release, report: hasExamples ? report : { ...report, examples: [] } };
      });
    const pendingBytes = [...this.#entries.values()]
      .filter(({ release }) => !includes(release))
      .reduce((sum, { holder }) => sum + (holder?.pendingBytes ?? 0), 0);
    return {
      room: store.replicas.catalogue.kept.room,
      pendingBytes,
      bytesPerSecond: Math.floor(bytesPerSecond),
      releases,
    };
  }

  #change<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#changes.then(() => {
      if (this.#isClosed) throw new PresageError('CANCELLED');
      return change();
    });
    this.#changes = result.catch(() => undefined);
    return result;
  }

  #revise(changed: readonly Terms[]): Promise<void> {
    const now = this.parts.clock.now();
    return this.#write(changed.map((terms) => revise(this.#entries.get(nameOf(terms))?.release, terms, now)));
  }

  async #learn(heard: readonly Release[]): Promise<void> {
    const { sites, self, clock } = this.parts;
    for (const release of heard) {
      const site = sites.ofId(release.site);
      const known = this.#entries.get(nameOf(release))?.release;
      if (!site || !siteAllows(site, self.name) || (!known && this.#entries.size >= RELEASES_MAX)) continue;
      if (supersedes(release, known, clock.now())) await this.#write([release]);
    }
  }

  async #write(releases: readonly Release[]): Promise<void> {
    const puts = releases.map((value) => ({ type: 'put' as const, key: nameOf(value), value }));
    await this.#tables.releases.batch(puts, { sync: true });
    for (const release of releases) await this.#apply(release);
  }

  /** Puts a revision into effect, or ends it if its time has passed. */
  async #apply(release: Release): Promise<void> {
    const { store, clock } = this.parts;
    const name = nameOf(release);
    this.#entries.get(name)?.holder?.stop();
    const list = new FileList(this.parts, this.#tables, release);
    const holder = isActive(release, clock.now()) ? new Holder(this.#holderDeps, release, list) : undefined;
    this.#entries.set(name, { release, list, holder });
    this.#sweeps.wake();
    this.#exchange.wake();
    if (holder) return holder.start();
    store.replicas.catalogue.kept.clear(name);
    await this.#tables.clear(release);
  }

  /** Ends and forgets releases. Returns the pause until the next one is due, real ms. */
  async #sweep(): Promise<number> {
    const now = this.parts.clock.now();
    let dueAt = now + SWEEP_MS;
    for (const [name, { release, holder }] of this.#entries) {
      if (holder && !isActive(release, now)) await this.#apply(release);
      if (now >= release.forgetAt && !holder) {
        await this.#tables.clear(release);
        await this.#tables.releases.del(name);
        this.#entries.delete(name);
      } else dueAt = Math.min(dueAt, holder ? release.until : release.forgetAt);
    }
    return dueAt - now;
  }
}
