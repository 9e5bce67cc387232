import { hash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { lasts } from '../../../protocol/core/clock-steps.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { key16Of, type PopId } from '../../../protocol/core/ids.ts';
import type { PurgeTarget } from '../../../protocol/purge/invalidation/purge.ts';
import { SiteScopes } from '../../../protocol/purge/invalidation/scopes.ts';
import type { FileReply } from '../../../protocol/replication/preload/messages.ts';
import {
  isTarget,
  type ListedFile,
  nameOf,
  PAGE_FILES,
  type Preload,
  pageCount,
  urlOf,
} from '../../../protocol/replication/preload/preload.ts';
import { EXAMPLES_MAX, failure, type Report } from '../../../protocol/replication/preload/progress.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { Routine, type Steps, wait } from '../../kernel/steps.ts';
import type { FileList } from './list.ts';
import type { Downloads, FileOfSite, PreloadOutcome, PreloadsDeps } from './parts.ts';
import { type PreloadFinding, pageKey, pageOfKey, pagesOf } from './tables.ts';

/** Interval at which a page is checked without a cause, real ms. It finds files that a newer version has outdated. */
const CHECK_MS = 10 * 60_000;
/**
 * Pause while the list is missing, and first pause after a page with failures, real ms.
 * The latter doubles up to `CHECK_MS`, or up to a minute before the deadline.
 */
const RETRY_MS = 2_000;
const RETRY_BEFORE_DEADLINE_MS = 60_000;
/** Pause while the other PoPs are missing, and shortest pause between two rounds, real ms. */
const PAUSE_MS = 500;

/** The other PoPs, as one preload needs them. */
export interface PreloadPeers {
  /** Whether this PoP knows enough about them not to fetch what they have. */
  isInformed(site: Site): boolean;
  /** Returns the connected PoPs that may know the list. */
  sources(preload: Preload): readonly PopId[];
  /** Returns the connected target PoPs, with the number of pages that each has been through. */
  targets(preload: Preload): readonly { readonly pop: PopId; readonly pages: number }[];
}

export interface CheckerDeps extends PreloadsDeps {
  readonly context: ActorContext<CheckMessage>;
  readonly others: PreloadPeers;
}

/** A round of the preload with this name is due. */
export interface CheckMessage {
  readonly type: 'check';
  readonly name: string;
}

/** The result of the last check of a page. It is filled while the first check runs. */
class PageCheck {
  held = 0;
  expiring = 0;
  failed = 0;
  /** Whether a file has failed of which nothing is kept from an earlier check. */
  isLacking = false;
  examples: Report['examples'] = [];
  /** Set if all files are held. */
  proof: string | undefined;
  /** Real Unix ms. */
  dueAt = 0;
  retries = 0;
  /** 32 bits of each scope by which a purge can match a file of the page. */
  readonly scopes = new Set<number>();
}

const shortScope = (scope: string): number => Number.parseInt(scope.slice(0, 8), 16) | 0;

/**
 * Holds the files of one revision of an active preload on this PoP: checks page after page, and again when one is due.
 */
export class PreloadChecker {
  readonly #deps: CheckerDeps;
  readonly #preload: Preload;
  readonly #list: FileList;
  readonly #stopped = new AbortController();
  readonly #downloads: Downloads;
  readonly #rounds: Routine<CheckMessage>;
  readonly #checks = new Map<number, PageCheck>();
  /** Purges since the check of a page began. Undefined between checks. */
  #purges: PurgeTarget[] | undefined;
  /** Numbers of pages from the start that are stored here, and that have been checked at least once. */
  #listed = 0;
  #visited = 0;

  constructor(deps: CheckerDeps, preload: Preload, list: FileList) {
    this.#deps = deps;
    this.#preload = preload;
    this.#list = list;
    this.#downloads = deps.downloads(preload, this.#stopped.signal);
    this.#rounds = new Routine(deps.context, {
      name: 'a preload',
      message: { type: 'check', name: nameOf(preload) },
      round: () => this.#round(),
    });
  }

  /** Protects the files that an earlier process or revision held, and starts to check. */
  async start(): Promise<void> {
    const { kept } = this.#deps;
    for await (const [key, findings] of this.#deps.tables.findings.entries(pagesOf(this.#preload))) {
      if (pageOfKey(key) === this.#visited) this.#visited += 1;
      for (const [id, size] of findings.flatMap((finding) => finding.kept))
        kept.add(nameOf(this.#preload), id, size);
    }
    this.#rounds.wake();
  }

  check(): void {
    this.#rounds.run();
  }

  /** Ends all work. Downloads in progress continue, because clients may share them. */
  stop(): void {
    this.#stopped.abort();
    this.#rounds.close();
  }

  report(): Report {
    const { kept } = this.#deps;
    const checks = [...this.#checks].sort(([a], [b]) => a - b).map(([, check]) => check);
    const sum = (count: 'held' | 'expiring' | 'failed') =>
      checks.reduce((total, check) => total + check[count], 0);
    const proofs = checks.flatMap(({ proof }) => proof ?? []);
    return {
      pages: this.#visited,
      held: sum('held'),
      expiring: sum('expiring'),
      failed: sum('failed'),
      bytes: kept.bytesOf(nameOf(this.#preload)),
      proof: proofs.length === pageCount(this.#preload) ? hash('sha256', proofs.join('')) : undefined,
      examples: checks.flatMap(({ examples }) => examples).slice(0, EXAMPLES_MAX),
    };
  }

  /** See `OwnPreload.isLoading`. */
  get isLoading(): boolean {
    return (
      this.#visited < pageCount(this.#preload) ||
      [...this.#checks.values()].some(({ isLacking }) => isLacking)
    );
  }

  /** Bytes that are expected, and not kept yet. 0 once each file has been tried. */
  get pendingBytes(): number {
    if (!this.#site || this.#visited === pageCount(this.#preload)) return 0;
    const { kept } = this.#deps;
    return Math.max(0, this.#preload.bytes - kept.bytesOf(nameOf(this.#preload)));
  }

  /** Answers a PoP that has left a file to this one. */
  async serve(index: number, readsAlong: boolean): Promise<FileReply> {
    const site = this.#site;
    if (!site || index >= this.#preload.files) return { kind: 'declined' };
    const file = await this.#list.file(index);
    if (!file || !this.#deps.others.isInformed(site)) return { kind: 'pending' };
    return this.#downloads.serve({ ...file, site, isLeading: index < PAGE_FILES }, index, readsAlong);
  }

  /** Withdraws the proof of the pages that these purges may match, and checks them again. */
  purged(targets: readonly PurgeTarget[]): void {
    const site = this.#site;
    const own = site && new SiteScopes(site.secret).site;
    const ofSite = targets.filter((target) => target.site === own);
    if (ofSite.length === 0) return;
    this.#purges?.push(...ofSite);
    const matched = [...this.#checks].filter(([, check]) => matches(ofSite, check));
    for (const [page] of matched) this.#checks.delete(page);
    if (matched.length === 0) return;
    this.#downloads.forgetFailures();
    this.#rounds.wake();
  }

  /** Checks all files again, for example under a new charter. */
  recheck(): void {
    this.#checks.clear();
    this.#downloads.forgetFailures();
    this.#rounds.wake();
  }

  get isTarget(): boolean {
    return this.#site !== undefined;
  }

  /** The site, if this PoP is a target. */
  get #site(): Site | undefined {
    const { sites, self } = this.#deps;
    const site = sites.ofId(this.#preload.site);
    return site && isTarget(this.#preload, site, self) ? site : undefined;
  }

  /** Returns the pause until the next round, real ms. */
  *#round(): Steps<number> {
    const { context, others, kept } = this.#deps;
    const { clock } = context;
    const pages = pageCount(this.#preload);
    const obtain = (page: number) => wait(this.#list.obtain(page, () => others.sources(this.#preload)));
    // Get the whole list before any file, so that the preload soon survives the loss of its issuer.
    for (; this.#listed < pages; this.#listed += 1) if (!(yield* obtain(this.#listed))) return RETRY_MS;
    let dueAt = clock.now() + CHECK_MS;
    for (const page of turnsOf(pages)) {
      const site = this.#site;
      if (!site) {
        kept.clear(nameOf(this.#preload));
        break;
      }
      if (!lasts(this.#checks.get(page)?.dueAt ?? 0, CHECK_MS, clock.now())) {
        const files = others.isInformed(site) ? yield* obtain(page) : undefined;
        if (!files) return PAUSE_MS;
        try {
          yield* this.#checkPage(site, page, files);
        } catch (error) {
          this.#checks.delete(page);
          throw error;
        } finally {
          this.#purges = undefined;
        }
      }
    }
    if (this.#site)
      for (let page = 0; page < pages; page += 1) dueAt = Math.min(dueAt, this.#checks.get(page)?.dueAt ?? 0);
    return Math.min(CHECK_MS, Math.max(PAUSE_MS, dueAt - clock.now()));
  }

  *#checkPage(site: Site, page: number, files: readonly ListedFile[]): Steps {
    const { context, tables } = this.#deps;
    const key = pageKey(this.#preload, page);
    const previous = this.#checks.get(page);
    const check = new PageCheck();
    // Show a check in progress only if it is the page's first. Otherwise, the last result stays until this one ends.
    if (!previous) this.#checks.set(page, check);
    const purges: PurgeTarget[] = [];
    this.#purges = purges;
    const before = yield* wait(tables.findings.get(key));
    check.dueAt = context.clock.now() + CHECK_MS;
    const checked = files.map((file, offset) =>
      this.#rounds.begin(
        this.#checkFile(
          check,
          { ...file, site, isLeading: page === 0 },
          page * PAGE_FILES + offset,
          before?.[offset],
        ),
      ),
    );
    const findings = yield* wait(Promise.all(checked));
    if (!isDeepStrictEqual(findings, before)) yield* wait(tables.findings.put(key, findings));
    this.#visited = Math.max(this.#visited, page + 1);
    if (check.held === files.length) check.proof = proofOf(files, findings);
    else this.#scheduleRetry(check, previous?.retries ?? 0);
    const isWithdrawn = !this.#checks.has(page) || matches(purges, check);
    if (isWithdrawn) this.#checks.delete(page);
    else this.#checks.set(page, check);
  }

  *#checkFile(
    check: PageCheck,
    file: FileOfSite,
    index: number,
    before: PreloadFinding | undefined,
  ): Steps<PreloadFinding> {
    const fetchers = () => this.#fetchersOf(Math.floor(index / PAGE_FILES));
    const outcome = yield* wait(this.#downloads.hold(file, index, before, fetchers).catch(unavailable));
    this.#count(check, file, index, outcome);
    const finding = this.#replace(before, outcome);
    if (finding.failure && finding.kept.length === 0) check.isLacking = true;
    return finding;
  }

  /** Prefers PoPs that have finished this page, or this PoP would fetch their files from the origin again. */
  #fetchersOf(page: number): PopId[] {
    const targets = this.#deps.others.targets(this.#preload);
    const ahead = page < this.#visited ? [] : targets.filter(({ pages }) => pages > page);
    if (ahead.length > 0) return ahead.map(({ pop }) => pop);
    return [this.#deps.self.pop, ...targets.map(({ pop }) => pop)];
  }

  /** Stops keeping the replicas of an earlier version. While the origin is away, they are the best that there is. */
  #replace(before: PreloadFinding | undefined, { kept, held, failure }: PreloadOutcome): PreloadFinding {
    if (failure?.reason === 'unavailable') return { kept: before?.kept ?? [], held, failure };
    const ids = new Set(kept.map(([id]) => id));
    for (const [id] of before?.kept ?? [])
      if (!ids.has(id)) this.#deps.kept.remove(nameOf(this.#preload), id);
    return { kept, held, failure };
  }

  #count(check: PageCheck, file: FileOfSite, index: number, outcome: PreloadOutcome): void {
    const { context, demand } = this.#deps;
    const { clock } = context;
    const { scopes = [key16Of(file.key, file.site.secret)], renewal, failure } = outcome;
    for (const scope of scopes) check.scopes.add(shortScope(scope));
    if (failure) {
      if (failure.reason !== 'unavailable') check.failed += 1;
      const examples = [...check.examples, { ...failure, index }];
      check.examples = examples.sort((a, b) => a.index - b.index).slice(0, EXAMPLES_MAX);
      return;
    }
    check.held += 1;
    if (renewal)
      check.dueAt = Math.min(check.dueAt, clock.now() + (renewal.by - demand.now()) / demand.speed);
    else check.expiring += 1;
  }

  #scheduleRetry(check: PageCheck, retries: number): void {
    const now = this.#deps.context.clock.now();
    const longestMs = now < (this.#preload.at ?? 0) ? RETRY_BEFORE_DEADLINE_MS : CHECK_MS;
    check.retries = retries + 1;
    check.dueAt = Math.min(check.dueAt, now + Math.min(longestMs, RETRY_MS * 2 ** retries));
  }
}

/** The first page has a turn after each other one, because the playlists of a film would expire during a long round. */
function* turnsOf(pages: number): Generator<number> {
  for (let page = 0; page < pages; page += 1) yield* page > 1 ? [0, page] : [page];
}

const unavailable = (error: unknown): PreloadOutcome => ({
  kept: [],
  held: undefined,
  failure: failure('unavailable', coded(error).message),
});

const matches = (purges: readonly PurgeTarget[], { scopes }: PageCheck): boolean =>
  purges.some(({ kind, scope }) => kind === 'prefix' || scopes.has(shortScope(scope)));

const proofOf = (files: readonly ListedFile[], findings: readonly PreloadFinding[]): string =>
  hash('sha256', files.map((file, offset) => `${findings[offset]?.held?.sha256}  ${urlOf(file)}\n`).join(''));
