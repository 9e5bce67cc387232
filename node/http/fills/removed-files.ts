import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { arrived, type Replica } from '../../../protocol/core/replica.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { type Rate, TokenBucket } from '../../../protocol/core/token-bucket.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { Lookup } from '../cache/lookup.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import { discard } from '../origins/bodies.ts';
import { FOR_ALL } from '../semantics/cached-for.ts';
import { formatDate, parseDate } from '../semantics/date.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { isRemoval, REMOVED_FIELD } from '../semantics/removals.ts';
import { type RequestLines, variantOf } from '../semantics/vary.ts';
import type { Fill, FillRequest } from './fill.ts';
import { fillFor } from './fill-request.ts';
import { PURPOSES } from './purposes.ts';
import { repeatedRequest } from './requests.ts';
import type { Obtained } from './upstream.ts';

// Keeps the files of an earlier deploy for the pages that are still open. Such a page may load chunk-3f9a.js an hour
// after a deploy has deleted it, and would break on the 404.
//
// Where `keepRemoved` applies, that 404 counts as a revalidation of the stored file, which is marked with the time of
// its removal. The replica thus survives soft purges, and reaches threads and peers like any other. A PoP that lacks
// the file asks its peers for it.
//
// - The time for which a file is kept counts from the first 404. Further ones do not extend it.
// - A file without a lifetime is not kept, nor one of an earlier origin. A hard purge removes a kept one.
// - A 404 for a request with Authorization or a signed URL is passed on, because it may be a refusal.

/** Searches at the peers for one site. Each costs many calls, and clients can invent any number of missing files. */
const SEARCHES: Rate = { perSecond: 20, burst: 500 };

/** The fill or the pass that has got the origin's response. */
type Asking = Pick<Fill, 'isOutdated' | 'awaited'>;

/** Serves stored files that the origin has removed (`keepRemoved`). */
export class RemovedFiles {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #complete: (request: FillRequest) => Promise<Replica | undefined>;
  readonly #searches = new Map<SiteId, TokenBucket>();
  /** The revalidations for peers that are in progress. */
  readonly #renewals = new Map<Key16, Promise<boolean>>();

  /** `complete` runs a fill without a client. */
  constructor(context: EdgeContext, complete: (request: FillRequest) => Promise<Replica | undefined>) {
    this.#context = context;
    this.#lookup = new Lookup(context);
    this.#complete = complete;
  }

  /** Returns the kept file if the origin has answered that it is missing, and otherwise `obtained`. */
  inPlaceOf(obtained: Obtained, fill: Asking, request: FillRequest): Obtained | Promise<Obtained> {
    if (obtained.kind !== 'fetched') return obtained;
    const { fetched } = obtained;
    const { key, effectiveRules } = request.resolved;
    if (!isRemoval(effectiveRules.settings, key, fetched.response) || !effectiveRules.settings.keepRemoved)
      return obtained;
    // Keep files only for anonymous requests, because origins also refuse credentials with 404 or a login page.
    if (request.lane !== 'anonymous' || sliceOf(key)) return obtained;
    return this.#find(fill, request, fetched).then(
      (kept) => {
        if (kept) discard(fetched.response);
        return kept ?? obtained;
      },
      () => obtained,
    );
  }

  /** Revalidates the variants of a file that a peer has found missing. Returns whether one can be offered. Never rejects. */
  renew(site: Site, key16: Key16, replicas: readonly Replica[]): Promise<boolean> {
    return this.#renewals.getOrInsertComputed(key16, () =>
      Promise.all(replicas.map((replica) => this.#renewVariant(site, replica).catch(() => false)))
        .then((results) => results.includes(true))
        .finally(() => this.#renewals.delete(key16)),
    );
  }

  async #renewVariant(site: Site, replica: Replica): Promise<boolean> {
    const { deps, options } = this.#context;
    const stored = this.#context.stored(replica, site);
    const outgoing = repeatedRequest(this.#context, site, replica);
    if (!outgoing || !stored.isReusable || !this.#mayKeep(outgoing.resolved, stored, outgoing.lines))
      return false;
    if (deps.index.validity(replica) === 'valid' && stored.fresh(deps.demand.now())) return true;
    if (!options.makesBackgroundRequests) return false;
    return (await this.#complete(fillFor('removal', outgoing, { stored }))) !== undefined;
  }

  async #find(fill: Asking, request: FillRequest, fetched: Fetched): Promise<Obtained | undefined> {
    const { index } = this.#context.deps;
    const { resolved, lines, purpose } = request;
    const files = (await index.load(resolved.key16)).filter((replica) =>
      isFile(resolved, this.#context.stored(replica, resolved.site)),
    );
    const held = this.#lookup.select(resolved, lines, files)?.stored;
    if (fill.isOutdated) return undefined;
    if (!held) return PURPOSES[purpose].collapsing === 'off' ? undefined : this.#fromPeers(fill, request);
    if (!this.#mayKeep(resolved, held, lines)) return undefined;
    const { ticket, requestedAt, receivedAt } = fetched;
    const update: Fields = [
      [REMOVED_FIELD, firstOf(held.headers, REMOVED_FIELD) ?? formatDate(receivedAt)],
      ['age', '0'],
      // A file that was public stays so, although no outsider can get it from the origin any more.
      ...(Number.isFinite(held.cachedFor?.lagMs) ? [FOR_ALL] : []),
    ];
    const replica = await index.refresh(ticket, held.replica, update, requestedAt, receivedAt);
    return replica && { ...arrived(replica), kind: 'stored', how: 'removed' };
  }

  async #fromPeers(
    { awaited }: Asking,
    { resolved, lines, source }: FillRequest,
  ): Promise<Obtained | undefined> {
    const now = this.#context.deps.clock.monotonic();
    const searches = this.#searches.getOrInsertComputed(
      resolved.site.id,
      () => new TokenBucket(SEARCHES, now),
    );
    if (!searches.take(now)) return undefined;
    const parse = (replica: Replica): StoredResponse => this.#context.stored(replica, resolved.site);
    for await (const pull of this.#context.deps.cluster?.removed?.(resolved, { source, awaited }) ?? []) {
      let found = await pull();
      // Pull again for the right variant, because only the first replica shows by which headers the file varies.
      if (found && !parse(found.replica).selectedBy(lines))
        found = await pull(variantOf(parse(found.replica).names, lines));
      if (
        found &&
        parse(found.replica).selectedBy(lines) &&
        this.#mayKeep(resolved, parse(found.replica), lines)
      )
        return { ...found, kind: 'stored', how: 'peer' };
    }
    return undefined;
  }

  #mayKeep(resolved: Resolved, stored: StoredResponse, lines: RequestLines): boolean {
    const { index, demand } = this.#context.deps;
    const { replica, headers } = stored;
    // Keep no file without a lifetime, because its origin wants to authorize each request.
    if (stored.lifetimeMs === 0 || !isFile(resolved, stored)) return false;
    // Nor one that only another address has ever got. The origin may hide it from this one with a 404.
    if (!Number.isFinite(stored.lagFor(lines))) return false;
    if (
      !index.isTrusted(replica) ||
      index.isSetAside(replica) ||
      !['valid', 'stale', 'unsure'].includes(stored.validity(index))
    )
      return false;
    const now = demand.now();
    const date = firstOf(headers, REMOVED_FIELD);
    const removedAt = date === undefined ? now : (parseDate(date, now) ?? 0);
    // Allow a date in the future too, because it may come from the clock of another PoP.
    return Math.abs(now - removedAt) < (resolved.effectiveRules.settings.keepRemoved ?? 0);
  }
}

const isFile = ({ effectiveRules, key }: Resolved, stored: StoredResponse): boolean =>
  stored.status === 200 && !isRemoval(effectiveRules.settings, key, stored);
