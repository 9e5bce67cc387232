import { PresageError } from '../../core/errors.ts';
import { key16Of, type PopId, type SiteId } from '../../core/ids.ts';
import { highest } from '../../core/ports/limits.ts';
import type { Random } from '../../core/ports/random.ts';
import type { PurgeFence, Replica, Validity } from '../../core/replica.ts';
import type { SitePeriods } from '../../sites/periods.ts';
import type { NoticeKind } from '../notices/notice.ts';
import { BATCH_PURGES, type Progress, type PurgeBatch, seriesBehind, seriesOf } from './batch.ts';
import { PurgeBudget } from './budget.ts';
import { PurgeGeneration, type PurgeMatch } from './generation.ts';
import {
  decodePurge,
  encodePurge,
  type IssuedPurge,
  isSiteWide,
  type Purge,
  type PurgeNotice,
  type PurgeTarget,
} from './purge.ts';
import {
  handleOf,
  type Purgeable,
  type PurgeHandle,
  type PurgeScope,
  prefixScopes,
  SiteScopes,
} from './scopes.ts';
import { type Write, Writes } from './writes.ts';

// The purge fence. Deleting content on a purge is not enough: the old version may be in flight from the origin, or come
// back from a peer that the purge has not reached. Timestamps cannot detect that, because clocks differ. So each PoP
// numbers the purges that it issues, and each response carries a fence: for each issuer, the last matching purge that
// the fetching PoP had applied before it sent the origin request.
//
// B fetches /a with the fence {A: 6}. Meanwhile A issues purge 7 for /a, and C applies it. When B offers its replica, C
// rejects it, because 6 does not cover 7. A fetch that B starts after applying the purge gets {A: 7}, and is accepted.
//
// - Content is valid only if its fence covers every matching purge that this PoP knows. Otherwise it is `gone` after a
//   hard purge, and `stale` after a soft one. Soft purges skip the slices of a large file: only its head is
//   revalidated.
// - A purge takes effect when it is applied here, however long the deletion of its content takes.
// - A later purge of the same issuer replaces earlier ones if it has the same scope or covers their whole site, but a
//   soft one never replaces a hard one. The others are forgotten in the end, as `batch.ts` explains.
// - Signed purges must prove the numbers in a peer's fence, or it could exempt content from future purges.

/**
 * Maximum number of purges that one issuer keeps as notices, about 10 MB in memory. Only one that cannot issue batches gets
 * there. It then purges a whole site, which replaces all its purges of that site. The limit falls where many PoPs issue purges.
 */
const MAX_PURGES_PER_ISSUER = 16_384;
/** Limit for all issuers together, about 150 MB in memory. Each issuer gets an equal share. */
const MAX_PURGES = 262_144;
const MIN_PURGES_PER_ISSUER = 1_024;
/** Number of purges above which an issuer counts as broken: twice as many as a correct one keeps. */
const MAX_PURGES_ACCEPTED = 2 * MAX_PURGES_PER_ISSUER;
/** Part of its share that an issuer may fill with the hard purges of writes, and again with soft ones. */
const WRITES_SHARE = 0.25;
/** Other issuers get larger bursts than they allow themselves, because the network can bunch their purges. */
const PEER_BURST_FACTOR = 1.5;
/** Time for which an issuer is reported after it has exceeded its budget, ms. */
const REPORTED_MS = 60_000;
/** Most generations in memory, their number at which the oldest are forgotten, and the number that then remain. */
const GENERATIONS = { max: 8, due: 6, kept: 2 };
/** Part of its share that an issuer puts into a batch. As many of its latest purges stay notices, for their acknowledgments. */
const BATCH_SHARE = BATCH_PURGES / MAX_PURGES_PER_ISSUER;

/** A purge that is in effect on this PoP. */
interface Entry extends PurgeMatch {
  readonly purge: PurgeNotice;
}

/** The purges of one issuer for one scope: the latest hard one, and the latest soft one after it. */
interface ScopePurges {
  hard?: Entry;
  soft?: Entry;
}

interface Issuer {
  readonly entries: Set<Entry>;
  /** Number of soft purges among them. */
  soft: number;
  /** Purges of whole sites, by site. */
  readonly siteWide: Map<string, ScopePurges>;
}

/** The purges by prefix or tag of one site. */
interface SitePurges {
  /** For each length of a prefix, the number of purges and the position of the last one. */
  readonly prefixLengths: Map<number, { count: number; readonly last: number }>;
  /** Positions of the last purge by prefix and by tag. */
  lastPrefix: number;
  lastTag: number;
}

export interface PurgeSetOptions {
  readonly self: PopId;
  /** Secret of a site of the charter. */
  readonly secretOf: (site: SiteId) => Uint8Array | undefined;
  readonly periods?: SitePeriods;
  readonly maxPurgesPerIssuer?: number;
  /** Number of purges from batches that fit into memory. */
  readonly capacity?: number;
  readonly random?: Random;
}

/**
 * The purges that this PoP has applied. It decides which content they invalidate. For each issuer and scope, only
 * purges that no later one replaces are kept. Clocks are never compared.
 */
export class PurgeSet implements NoticeKind<Purge> {
  readonly name = 'purge';
  /** Content that a PoP has purged does not come back when the PoP leaves the cluster. */
  readonly outlivesCertificate = true;
  readonly encode = encodePurge;
  readonly decode = decodePurge;
  /** Called as soon as a purge is in effect, and so before it is acknowledged. */
  onApply: (target: PurgeTarget) => void = () => undefined;
  readonly writes = new Writes();
  /** The batches that each connected peer has applied, by its own statement. */
  readonly peerProgress = new Map<PopId, Progress>();
  /** Number of purges from batches that fit into memory. */
  readonly capacity: number;
  readonly #options: PurgeSetOptions;
  readonly #issuers = new Map<PopId, Issuer>();
  readonly #scopes = new Map<string, Map<PopId, ScopePurges>>();
  readonly #sites = new Map<string, SitePurges>();
  readonly #hashes = new Map<SiteId, SiteScopes>();
  /** Highest number among the purges of each issuer. */
  readonly #lastSeqs = new Map<PopId, number>();
  /** Issuers without a certificate share the budget `undefined`, because anyone can create them. */
  readonly #budgets = new Map<PopId | undefined, PurgeBudget>();
  /** Purges of this PoP that `reserve` has counted already. */
  readonly #reserved = new WeakSet<Purge>();
  /** Purges of this PoP that are in effect here, but have no number yet, by scope. No fence covers them. */
  readonly #unnumbered = new Map<string, { readonly purge: Purge; readonly ordinal: number }>();
  /** The purges from batches, oldest first. */
  #generations: PurgeGeneration[] = [];
  #forgotten: Progress = new Map();
  /** Highest position of a forgotten purge. */
  #forgottenOrdinal = 0;
  /** Notices that batches have replaced, until the ledger takes them. */
  #batchedNotices: PurgeNotice[] = [];
  /** 0 stands for the time before the start. */
  #ordinal = 1;
  #prefixHashes = 0;
  /** Purges that this PoP has requested above its share since it last purged a whole site. */
  #surplus = 0;

  constructor(options: PurgeSetOptions) {
    this.#options = options;
    const step = GENERATIONS.max * BATCH_PURGES;
    this.capacity = step * Math.max(1, Math.floor((options.capacity ?? 0) / step));
  }

  /** Position of the purge that was applied last. */
  get ordinal(): number {
    return this.#ordinal;
  }

  /** Number of prefixes hashed so far, which measures the work of matching. */
  get prefixHashes(): number {
    return this.#prefixHashes;
  }

  get size(): number {
    let size = this.batched;
    for (const { entries } of this.#issuers.values()) size += entries.size;
    return size;
  }

  /** Number of purges in memory that are from batches. */
  get batched(): number {
    return this.#generations.reduce((sum, { size }) => sum + size, 0);
  }

  /** Whether a further batch must wait until others are forgotten. */
  get isFull(): boolean {
    return this.#generations.length >= GENERATIONS.max && this.#generations.at(-1)!.room < BATCH_PURGES;
  }

  /** Whether responses are being deleted because purges of their sites were missed. */
  get hasGap(): boolean {
    return this.#generations.some(({ gaps }) => gaps.length > 0);
  }

  /** The batches that have been applied to all stored responses, and are no longer in memory. */
  get forgotten(): Progress {
    return this.#forgotten;
  }

  /** Part of its share that this PoP has filled with notices. At 1, it purges a whole site. */
  get backlog(): number {
    return (this.#issuers.get(this.#options.self)?.entries.size ?? 0) / this.#share();
  }

  get isBatchDue(): boolean {
    return this.backlog >= 2 * BATCH_SHARE;
  }

  /** Returns the purges for this PoP's next batch. Those of whole sites are few, and stay notices. */
  nextBatch(): IssuedPurge[] {
    const own = [...(this.#issuers.get(this.#options.self)?.entries ?? [])];
    const narrow = own.map(({ purge }) => purge).filter(({ body }) => !isSiteWide(body.target));
    const length = Math.min(BATCH_PURGES, Math.ceil(BATCH_SHARE * this.#share()));
    return narrow.length < length ? [] : narrow.sort((a, b) => a.seq - b.seq).slice(0, length);
  }

  /**
   * Returns the purges that this PoP issues for a scope: one for each of its `targets`, and one more when it also purges
   * a whole site to stay below its limit. Throws `RPC_PARAMS` for a site that is not in the charter.
   */
  purgesFor(site: SiteId, scope: PurgeScope, soft: boolean): Purge[] {
    const hashes = this.hashesOf(site);
    if (!hashes) throw new PresageError('RPC_PARAMS', `no site ${site} in the charter`);
    const targets = hashes.targets(scope);
    const own = this.#issuers.get(this.#options.self);
    const isNew = targets.some(({ scope: hash }) => !this.#scopes.get(hash)?.has(this.#options.self));
    const isSurplus = own && isNew && own.entries.size >= this.#share();
    // Add a purge of the whole site only to the first surplus purge, or concurrent ones would each purge the site.
    // Repeat it at intervals, in case it has failed.
    const widest =
      isSurplus && this.#surplus++ % MIN_PURGES_PER_ISSUER === 0 ? this.#fullestSite(own.entries) : undefined;
    const purges = targets.map((target) => ({ target, soft }));
    return widest ? [...purges, { target: widest.all, soft: false }] : purges;
  }

  /** Adds a write to `writes`. One to a stem applies to the replicas below it at once. */
  wrote(write: Write): Write | undefined {
    if (write.stem === undefined) return this.writes.add(write);
    const added = this.writes.add({ ...write, ordinal: ++this.#ordinal });
    if (added) this.onApply(write.target);
    return added;
  }

  /**
   * Returns the purge for a write, if this PoP has room to keep it. It is soft once many purges are kept, because only a
   * hard purge of the whole site could replace a hard one.
   */
  fitting({ target, soft }: Purge): Purge | undefined {
    const { self } = this.#options;
    const own = this.#issuers.get(self);
    const kept = this.#scopes.get(target.scope)?.get(self);
    const room = WRITES_SHARE * this.#share();
    if (!soft && (kept?.hard || (own?.entries.size ?? 0) < room)) return { target, soft };
    return kept?.soft || (own?.soft ?? 0) < room ? { target, soft: true } : undefined;
  }

  /** Returns the site whose soft purge would make the most room, if writes have none left. */
  siteToCompact(): SiteScopes | undefined {
    const own = this.#issuers.get(this.#options.self);
    if (!own || own.soft < WRITES_SHARE * this.#share()) return undefined;
    return this.#fullestSite([...own.entries].filter(({ purge }) => purge.body.soft));
  }

  #share(): number {
    const { maxPurgesPerIssuer = MAX_PURGES_PER_ISSUER } = this.#options;
    const share = Math.floor(MAX_PURGES / this.#issuers.size);
    return Math.min(maxPurgesPerIssuer, Math.max(MIN_PURGES_PER_ISSUER, share));
  }

  /** Returns the known site with the most of these purges. */
  #fullestSite(entries: Iterable<Entry>): SiteScopes | undefined {
    const counts = new Map<string, number>();
    for (const { purge } of entries) {
      const { site } = purge.body.target;
      counts.set(site, (counts.get(site) ?? 0) + 1);
    }
    let best: SiteScopes | undefined;
    let most = 1;
    for (const hashes of this.#hashes.values()) {
      const count = counts.get(hashes.site) ?? 0;
      if (count <= most) continue;
      most = count;
      best = hashes;
    }
    return best;
  }

  /** Throws `MAILBOX_FULL` if the issuer has more purges than a correct PoP keeps, or `PURGE_LIMITED`. */
  checkLimits(purge: PurgeNotice, now: number, isCertified = true): void {
    // Do not charge for a replaced purge, or a peer could use up another PoP's budget by replaying its old purges.
    if (this.#isReplaced(purge)) return;
    const { issuer } = purge;
    const count = this.#issuers.get(issuer)?.entries.size ?? 0;
    if (count >= MAX_PURGES_ACCEPTED)
      throw new PresageError('MAILBOX_FULL', `${issuer} keeps too many purges`);
    if (!this.#reserved.delete(purge.body))
      this.#budgetOf(isCertified ? issuer : undefined, now).spend(purge.body.target, now);
  }

  #budgetOf(issuer: PopId | undefined, now: number): PurgeBudget {
    const factor = issuer === this.#options.self ? 1 : PEER_BURST_FACTOR;
    return this.#budgets.getOrInsertComputed(issuer, () => new PurgeBudget(factor, now));
  }

  /** Takes the budget for a purge that this PoP is about to issue. See `PurgeBudget.take`. */
  reserve(purge: Purge, now: number, spare = 0): boolean {
    const isTaken = this.#budgetOf(this.#options.self, now).take(purge.target, now, spare);
    if (isTaken) this.#reserved.add(purge);
    return isTaken;
  }

  /** Puts a purge into effect on this PoP, until a notice with this very object as its body is applied. */
  applyUnnumbered(purge: Purge): void {
    const { target } = purge;
    const ordinal = ++this.#ordinal;
    this.#index(target, ordinal, this.#unnumbered.has(target.scope) ? 0 : 1);
    this.#unnumbered.set(target.scope, { purge, ordinal });
    this.onApply(target);
  }

  /** Returns the highest use of an issuer's budget. */
  budgetUse(now: number): number {
    return highest(this.#budgets.values(), (budget) => budget.used(now));
  }

  /** Returns the issuers that have recently exceeded their budget; `undefined` stands for those without a certificate. */
  overBudget(now: number): (PopId | undefined)[] {
    return [...this.#budgets]
      .filter(([, { exceededAt }]) => now - exceededAt < REPORTED_MS)
      .map(([issuer]) => issuer);
  }

  #isReplaced(purge: PurgeNotice): boolean {
    const { scope, site } = purge.body.target;
    const batched: PurgeMatch[] = [];
    for (const generation of this.#generations) generation.find(scope, batched);
    const { issuer, seq, body } = purge;
    if (batched.some((one) => one.issuer === issuer && one.seq >= seq && (body.soft || !one.soft)))
      return true;
    const sameScope = this.#scopes.get(scope)?.get(purge.issuer);
    return (
      isReplaced(purge, sameScope) || isReplaced(purge, this.#issuers.get(purge.issuer)?.siteWide.get(site))
    );
  }

  apply(purge: PurgeNotice): readonly PurgeNotice[] | undefined {
    const { target } = purge.body;
    if (this.#unnumbered.get(target.scope)?.purge === purge.body) {
      this.#unnumbered.delete(target.scope);
      this.#unindex(target);
    }
    const known = this.#issuers.get(purge.issuer);
    const issuer = known ?? { entries: new Set(), soft: 0, siteWide: new Map() };
    const sameScope = this.#scopes.get(target.scope)?.get(purge.issuer);
    if (this.#isReplaced(purge)) return undefined;
    if (isSiteWide(target) && purge.issuer === this.#options.self) this.#surplus = 0;
    if (!known) this.#issuers.set(purge.issuer, issuer);
    const candidates = isSiteWide(target) ? issuer.entries : entriesOf(sameScope);
    const replaced = [...candidates].filter(
      (entry) => entry.purge.body.target.site === target.site && replaces(purge, entry.purge),
    );
    for (const entry of replaced) this.#remove(issuer, entry);
    this.#insert(issuer, purge);
    if (purge.issuer === this.#options.self) this.writes.purged(target);
    this.onApply(target);
    return replaced.map((entry) => entry.purge);
  }

  /** Returns the notices that batches have replaced. Time ends no purge. */
  expire(): readonly PurgeNotice[] {
    return this.#batchedNotices.splice(0);
  }

  /** Notes that a signature proves the number of a purge. */
  noteIssued(issuer: PopId, seq: number): void {
    this.#lastSeqs.set(issuer, Math.max(seq, this.#lastSeqs.get(issuer) ?? 0));
  }

  /**
   * Puts a batch into effect, and returns its purges that are new here. `last` is the batch of its series that this PoP had
   * before. If others lie between the two, the result has a purge of each site that they may have concerned.
   */
  applyBatch(batch: PurgeBatch, last: number): IssuedPurge[] {
    if ((this.#generations.at(-1)?.room ?? 0) < BATCH_PURGES)
      this.#generations.push(
        new PurgeGeneration(this.capacity / GENERATIONS.max, this.#options.random?.uint32() ?? 0),
      );
    const generation = this.#generations.at(-1)!;
    generation.progress.set(seriesOf(batch), batch.number);
    this.noteIssued(batch.issuer, batch.lastSeq);
    const fresh = batch.number > last + 1 ? this.#addGap(batch, generation) : [];
    for (const purge of batch.purges) {
      const { target } = purge.body;
      const known = this.#replaceNotices(purge);
      if (known === undefined) fresh.push(purge);
      const ordinal = known ?? ++this.#ordinal;
      generation.add(purge, ordinal);
      const { size } = generation.prefixes;
      if (target.kind === 'prefix') generation.prefixes.set(target.site + target.length, target);
      this.#index(target, ordinal, generation.prefixes.size - size);
    }
    for (const { body } of fresh) this.onApply(body.target);
    return fresh;
  }

  #addGap({ issuer, lastSeq: seq, sites }: PurgeBatch, generation: PurgeGeneration): IssuedPurge[] {
    generation.lastOrdinal = ++this.#ordinal;
    generation.gaps.push({ sites: sites && new Set(sites), ordinal: this.#ordinal });
    return [...this.#hashes.values()]
      .filter(({ site }) => sites?.includes(site) ?? true)
      .map(({ all: target }) => ({ issuer, seq, body: { target, soft: false } }));
  }

  /** Removes the notices that a purge from a batch replaces. Returns its position, if it is one of them. */
  #replaceNotices({ issuer, seq, body }: IssuedPurge): number | undefined {
    const sameScope = this.#scopes.get(body.target.scope)?.get(issuer);
    if (!sameScope) return undefined;
    const replaced = [...entriesOf(sameScope)].filter(
      (entry) => entry.seq <= seq && (entry.soft || !body.soft),
    );
    for (const entry of replaced) {
      this.#remove(this.#issuers.get(issuer)!, entry);
      this.#batchedNotices.push(entry.purge);
    }
    return replaced.find((entry) => entry.seq === seq && entry.soft === body.soft)?.ordinal;
  }

  /** Returns the generations that should now be applied to all stored responses. They take no further purges. */
  closeOldest(): PurgeGeneration[] {
    const all = this.#generations;
    const surplus = all.length >= GENERATIONS.due ? all.length - GENERATIONS.kept : 0;
    const oldest = all.slice(0, Math.max(surplus, 1 + all.findLastIndex(({ gaps }) => gaps.length > 0)));
    for (const generation of oldest) generation.isClosed = true;
    return oldest;
  }

  /**
   * Whether a replica must be deleted before some generations are forgotten. A soft purge counts too, because nothing else
   * would remember it. Without its site, there is no telling.
   */
  isPurgedBy(generations: readonly PurgeGeneration[], replica: Purgeable & Pick<Replica, 'fence'>): boolean {
    const handle = this.handle(replica);
    const { site } = handle;
    if (!site || generations.some((generation) => generation.hasGap(site.site, 0))) return true;
    const matches: PurgeMatch[] = [];
    for (const scope of this.#scopesOf(handle, 0))
      for (const generation of generations) generation.find(scope, matches);
    return matches.some(
      ({ issuer, seq, soft }) => !(soft && handle.slice) && seq > (replica.fence.get(issuer) ?? -1),
    );
  }

  /** Drops generations that match no stored response any more. `forgotten` includes their batches. */
  forget(generations: readonly PurgeGeneration[], forgotten: Progress): void {
    for (const { prefixes, lastOrdinal } of this.#generations.filter((one) => generations.includes(one))) {
      for (const target of prefixes.values()) this.#unindex(target);
      this.#forgottenOrdinal = Math.max(this.#forgottenOrdinal, lastOrdinal);
    }
    this.#generations = this.#generations.filter((one) => !generations.includes(one));
    this.#forgotten = forgotten;
  }

  #insert(issuer: Issuer, purge: PurgeNotice): void {
    const { target, soft } = purge.body;
    const ordinal = ++this.#ordinal;
    const entry: Entry = { purge, ordinal, issuer: purge.issuer, seq: purge.seq, soft };
    issuer.entries.add(entry);
    if (soft) issuer.soft += 1;
    this.noteIssued(purge.issuer, purge.seq);
    const byIssuer = this.#scopes.getOrInsertComputed(target.scope, () => new Map<PopId, ScopePurges>());
    const slot = byIssuer.getOrInsertComputed(purge.issuer, (): ScopePurges => ({}));
    slot[soft ? 'soft' : 'hard'] = entry;
    if (isSiteWide(target)) issuer.siteWide.set(target.site, slot);
    this.#index(target, ordinal, 1);
  }

  /** Notes a purge by tag or prefix at its site. `uses`: how often `#unindex` will be called for it. */
  #index(target: PurgeTarget, ordinal: number, uses: number): void {
    if (target.kind === 'url') return;
    const site = this.#sites.getOrInsertComputed(
      target.site,
      (): SitePurges => ({
        prefixLengths: new Map(),
        lastPrefix: 0,
        lastTag: 0,
      }),
    );
    if (target.kind === 'tag') {
      site.lastTag = Math.max(site.lastTag, ordinal);
      return;
    }
    site.lastPrefix = Math.max(site.lastPrefix, ordinal);
    const { count = 0, last = 0 } = site.prefixLengths.get(target.length) ?? {};
    site.prefixLengths.set(target.length, { count: count + uses, last: Math.max(last, ordinal) });
  }

  #remove(issuer: Issuer, entry: Entry): void {
    issuer.entries.delete(entry);
    const { issuer: pop, body } = entry.purge;
    const { target, soft } = body;
    if (soft) issuer.soft -= 1;
    const byIssuer = this.#scopes.get(target.scope);
    const slot = byIssuer?.get(pop);
    if (byIssuer && slot) {
      delete slot[soft ? 'soft' : 'hard'];
      if (!slot.hard && !slot.soft) {
        byIssuer.delete(pop);
        if (byIssuer.size === 0) this.#scopes.delete(target.scope);
        if (isSiteWide(target)) issuer.siteWide.delete(target.site);
      }
    }
    this.#unindex(target);
  }

  #unindex(target: PurgeTarget): void {
    const lengths = this.#sites.get(target.site)?.prefixLengths;
    if (target.kind !== 'prefix' || !lengths) return;
    const sameLength = lengths.get(target.length);
    if (sameLength && sameLength.count > 1) sameLength.count -= 1;
    else lengths.delete(target.length);
  }

  /** Undefined if the site is not in the charter. */
  hashesOf(site: SiteId): SiteScopes | undefined {
    const secret = this.#options.secretOf(site);
    if (!secret) return undefined;
    let hashes = this.#hashes.get(site);
    if (!hashes || hashes.secret !== secret) {
      hashes = new SiteScopes(secret);
      this.#hashes.set(site, hashes);
    }
    return hashes;
  }

  handle(resource: Purgeable): PurgeHandle {
    const { self, periods } = this.#options;
    const site = this.hashesOf(resource.site);
    const handle = handleOf(resource, site, self);
    const keys = periods?.aliasesOf(resource);
    if (!site || !keys?.length) return handle;
    const aliases = keys.map((key) =>
      handleOf({ ...resource, key, key16: key16Of(key, site.secret), tags: [] }, site, self),
    );
    return { ...handle, aliases };
  }

  /**
   * Checks content with this fence against the purges applied after the position `since`: `gone` if the fence does not
   * cover a hard one, `stale` if it does not cover a soft one. A write to a stem counts as its purge. With `since` 0, all purges count.
   * Content that was last checked before a forgotten purge is `gone`.
   */
  check(fence: PurgeFence, handle: PurgeHandle, since = 0): Validity {
    let validity: Validity = handle.site ? 'valid' : 'stale';
    if (since >= this.#ordinal) return validity;
    if (this.#hasForgottenSince(since)) return 'gone';
    for (const generation of this.#generations)
      if (generation.hasGap(handle.site?.site, since)) return 'gone';
    for (const { issuer, seq, soft, ordinal } of this.#matching(handle, since)) {
      if (ordinal <= since || seq <= (fence.get(issuer) ?? -1)) continue;
      if (!soft) return 'gone';
      if (!handle.slice) validity = 'stale';
    }
    if (this.#unnumbered.size > 0)
      for (const scope of this.#scopesOf(handle, since)) {
        const found = this.#unnumbered.get(scope);
        if (!found || found.ordinal <= since) continue;
        if (!found.purge.soft) return 'gone';
        if (!handle.slice) validity = 'stale';
      }
    if (this.writes.isBelowWritten(handle.key, since, true)) return 'gone';
    return !handle.slice && this.writes.isBelowWritten(handle.key, since, false) ? 'stale' : validity;
  }

  /** Whether signed purges prove every number in a fence. A higher number would exempt content from future purges. */
  wasIssued(fence: PurgeFence): boolean {
    for (const [issuer, seq] of fence) if (seq > (this.#lastSeqs.get(issuer) ?? -1)) return false;
    return true;
  }

  /** Whether a peer has applied all that this PoP has forgotten. If not, its replicas may be purged without a trace. */
  isUpToDate(peer: PopId): boolean {
    return seriesBehind(this.peerProgress.get(peer) ?? new Map(), this.#forgotten).length === 0;
  }

  /** Call it before requesting replicas. The result tells whether the fence of one that a peer then sends can be relied on. */
  beginPull(): (peer: PopId) => boolean {
    const before = new Map(this.peerProgress);
    return (peer) =>
      this.isUpToDate(peer) && seriesBehind(before.get(peer) ?? new Map(), this.#forgotten).length === 0;
  }

  #hasForgottenSince(ordinal: number): boolean {
    return ordinal > 0 && ordinal < this.#forgottenOrdinal;
  }

  /** `check` for a replica that is not stored here. It may be older than any write that no purge covers yet. */
  covers(
    fence: PurgeFence,
    resource: Purgeable & Partial<Pick<Replica, 'status' | 'checkedAt' | 'requestedAt'>>,
    handle = this.handle(resource),
  ): Validity {
    if (this.#hasForgottenSince(resource.checkedAt ?? 0)) return 'gone';
    const validity = this.check(fence, handle);
    const { key16, status, requestedAt } = resource;
    const isWritten = this.writes.outdates(key16, status) || this.writes.isReportedAfter(key16, requestedAt);
    return validity === 'valid' && isWritten ? 'stale' : validity;
  }

  /** Whether a fence covers every matching purge, hard or soft. Also works for a handle without its site. */
  covered(fence: PurgeFence, handle: PurgeHandle): boolean {
    return this.#matching(handle, 0).every(({ issuer, seq }) => seq <= (fence.get(issuer) ?? -1));
  }

  /**
   * Whether a purge applied after `since` matches. A response that was requested before the purge must not be sent to
   * clients that request it now. While the tags are unknown, any purge by tag on the site counts.
   */
  purgedSince(since: number, handle: PurgeHandle, tagsKnown: boolean): boolean {
    if (since >= this.#ordinal) return false;
    const lastTag = handle.site ? this.#sites.get(handle.site.site)?.lastTag : undefined;
    if (!tagsKnown && lastTag !== undefined && lastTag > since) return true;
    return this.check(NO_FENCE, handle, since) !== 'valid';
  }

  /**
   * The fence of content that was requested when the purge at `ordinal` was the last one applied. Later purges do not
   * raise it, whatever their numbers.
   */
  fenceAt(ordinal: number, handle: PurgeHandle): PurgeFence {
    const fence = new Map<PopId, number>();
    for (const { issuer, seq, ordinal: position } of this.#matching(handle, 0))
      if (position <= ordinal) fence.set(issuer, Math.max(fence.get(issuer) ?? 0, seq));
    return fence;
  }

  /** Purges that match a handle. Those up to the position `since` may be left out. */
  #matching(handle: PurgeHandle, since: number): PurgeMatch[] {
    const matches: PurgeMatch[] = [];
    for (const scope of this.#scopesOf(handle, since)) {
      const byIssuer = this.#scopes.get(scope);
      if (byIssuer) for (const purges of byIssuer.values()) matches.push(...entriesOf(purges));
      for (const generation of this.#generations)
        if (generation.lastOrdinal > since) generation.find(scope, matches);
    }
    return matches;
  }

  #scopesOf(handle: PurgeHandle, since: number): readonly string[] {
    if (!handle.aliases) return this.#ownScopesOf(handle, since);
    return [handle, ...handle.aliases].flatMap((one) => this.#ownScopesOf(one, since));
  }

  /** The scopes of a handle, and its prefixes of each length that was purged after `since`. */
  #ownScopesOf(handle: PurgeHandle, since: number): readonly string[] {
    const site = handle.site && this.#sites.get(handle.site.site);
    if (!handle.site || !site || site.lastPrefix <= since) return handle.scopes;
    const scopes = [...handle.scopes];
    for (const [length, { last }] of site.prefixLengths) {
      if (last <= since || length > handle.key.length) continue;
      this.#prefixHashes += 1;
      scopes.push(...prefixScopes(handle, length));
    }
    return scopes;
  }
}

const NO_FENCE: PurgeFence = new Map();

function* entriesOf(purges: ScopePurges | undefined): Iterable<Entry> {
  if (purges?.hard) yield purges.hard;
  if (purges?.soft) yield purges.soft;
}

/** Whether `later`, whose scope contains that of `earlier`, makes `earlier` unnecessary. */
function replaces(later: PurgeNotice, earlier: PurgeNotice): boolean {
  if (later.body.soft && !earlier.body.soft) return false;
  if (later.seq !== earlier.seq) return later.seq > earlier.seq;
  // Only a faulty issuer uses a number twice. The order by id keeps the sets of all PoPs equal even then.
  return later.body.soft === earlier.body.soft && later.id > earlier.id;
}

function isReplaced(purge: PurgeNotice, others: ScopePurges | undefined): boolean {
  for (const entry of entriesOf(others)) if (replaces(entry.purge, purge)) return true;
  return false;
}
