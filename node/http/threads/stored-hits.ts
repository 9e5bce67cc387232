import { buffer } from 'node:stream/consumers';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { type Key16, key16Of, type PopId } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { bytesOf, type ExtentDigest, type Piece } from '../../../protocol/core/ports/extents.ts';
import { isParticular, type Replica } from '../../../protocol/core/replica.ts';
import {
  HEAD_BYTES,
  rangeOfSlice,
  SLICE_BYTES,
  type SlicedFile,
  sliceKey,
} from '../../../protocol/core/slices.ts';
import { handleOf, SiteScopes } from '../../../protocol/purge/invalidation/scopes.ts';
import { needsClient } from '../../../protocol/sites/origins.ts';
import type { EntryPlace } from '../../storage/segments/table.ts';
import type { StoreView } from '../../storage/store-view.ts';
import type { Admitted, Exchange } from '../admission/exchange.ts';
import type { HitContext } from '../cache/context.ts';
import { reuseOf, type Selected } from '../cache/lookup.ts';
import { type BodySource, bodyInMemory, type Reply } from '../cache/reply.ts';
import { hitOn } from '../cache/source.ts';
import { ageOf, type StoredResponse } from '../cache/stored-response.ts';
import { Handover } from '../delivery/delivery.ts';
import { CHECKED_BYTES, checkedRanges } from '../fills/slices/checked-ranges.ts';
import { JoinedRanges } from '../fills/slices/joined-ranges.ts';
import { during } from '../messages/stopwatch.ts';
import { requiredHashOf } from '../semantics/named-content.ts';
import { type ByteRange, RANGES_MAX, reachesPast } from '../semantics/ranges.ts';
import { rangesToSend } from '../semantics/requested-ranges.ts';
import { isOvertakenBy } from '../semantics/validators.ts';
import type { ChangeCounters } from './change-counters.ts';
import type { Relay } from './relay.ts';
import type { RequestLog } from './request-log.ts';
import { CopyLookup, type Kept, type ThreadCache } from './thread-cache.ts';

// Every HTTP thread reads the table of the store, and so finds every response on disk. But only the main thread knows the
// purges, newer versions and revocations. It writes its verdict into the row as a *seal*: a digest of the response and of
// the counters of all purges that could match it.
//
// A thread reads /a.jpg, and computes that digest from the record. If the row has the same, no such purge has come since,
// and the thread serves it. Otherwise, as after a restart, it asks the main thread to check the row, and compares again.
//
// - Whatever is not a fresh hit, or fails before its first byte, is relayed.
// - If a later slice is missing or new, the main thread takes the response over, and sends the rest of the same version.

export interface StoredHitsDeps {
  readonly self: PopId;
  readonly context: HitContext;
  readonly view: StoreView;
  readonly changes: ChangeCounters;
  readonly copies: ThreadCache;
  readonly relay: Pick<Relay, 'check'>;
  readonly log: Pick<RequestLog, 'addSlice' | 'unused'>;
}

/** A replica from the disk. It may not be valid. */
interface Read extends Kept {
  readonly place: EntryPlace;
}

/** Finds the hits of an HTTP thread that need the disk, a range or an encoder. */
export class StoredHits {
  readonly #deps: StoredHitsDeps;
  readonly #lookup: CopyLookup;
  readonly #joinedRanges = new JoinedRanges((slice) => this.mayHave(slice));
  readonly #scopes = new WeakMap<Site, SiteScopes>();

  constructor(deps: StoredHitsDeps) {
    this.#deps = deps;
    this.#lookup = new CopyLookup(deps.context);
  }

  mayHave(key16: Key16): boolean {
    return this.#deps.view.has(key16);
  }

  /** Returns `undefined` if the request is one for the main thread. */
  async replyTo(admitted: Exchange): Promise<Reply | undefined> {
    const { request, resolved } = admitted;
    const copied = this.#lookup.select(resolved, request.lines);
    const read = copied ? [] : await this.#read(resolved.site, resolved.key16);
    const selected = copied ?? this.#lookup.select(resolved, request.lines, read);
    const now = this.#deps.context.deps.demand.now();
    if (!selected || !isPlainHit(admitted, selected, now)) return undefined;
    const { stored } = selected;
    if (this.#joinedRanges.needsConfirmation(admitted, stored, now)) return undefined;
    const { replica, file, fields, status } = stored;
    if (!copied && !(await this.#keep(replica as Read, admitted))) return undefined;
    const body = file ? await this.#bodyOfFile(admitted, stored, file) : this.#bodyOf(replica);
    return (
      body && {
        status,
        fields: file ? fields.filter(([name]) => name !== 'content-range') : fields,
        body,
        source: hitOn(stored),
        age: ageOf(stored, now),
      }
    );
  }

  async #read(site: Site, key16: Key16): Promise<Read[]> {
    const { view, changes, self } = this.#deps;
    if (!this.#scopes.has(site)) this.#scopes.set(site, new SiteScopes(site.secret));
    const found = await view.read(key16);
    const hasParticular = found.some(({ replica }) => isParticular(replica.variant));
    return found.map(({ replica, place }) => {
      const snapshot = changes.snapshotOf(handleOf(replica, this.#scopes.get(site), self), key16);
      return Object.assign(replica, {
        encoded: {},
        snapshot,
        hasParticular,
        parsed: undefined,
        place,
        tags: [],
      });
    });
  }

  /** Makes a replica a copy if it is valid. Its snapshot is older than this verdict, so it misses no later change. */
  async #keep(read: Read, { permit }: Exchange): Promise<boolean> {
    const { view, changes, relay, copies, context, log } = this.#deps;
    const isSealed = (): boolean => view.sealOf(read.place) === changes.sealOf(read, read.snapshot);
    if (!isSealed() && !(await during(permit.stopwatch, 'processor', relay.check(read.key16)).then(isSealed)))
      return false;
    const isFirstUse = view.use(read.place, context.deps.demand.now());
    if (isFirstUse && read.source !== 'client') log.unused.add(read);
    copies.keepIfRepeated(read);
    return true;
  }

  #bodyOf({ body, content, size }: Replica): BodySource | undefined {
    const { blobs, memory } = this.#deps.view;
    const whole = body ?? memory.get(content);
    if (whole) return bodyInMemory(whole);
    const name = blobs.nameOf(content);
    return (
      name && {
        size,
        extent: (start = 0, end = size) => blobs.extent(name, start, end),
        read: (start = 0, end = size) => blobs.read(name, start, end, true),
      }
    );
  }

  async #bodyOfFile(
    admitted: Exchange,
    head: StoredResponse,
    file: SlicedFile,
  ): Promise<BodySource | undefined> {
    const { request, resolved } = admitted;
    const { site, signed, effectiveRules } = resolved;
    const ranges = rangesToSend(request, head.fields, file.size, this.#deps.context.deps.clock.now());
    const { start, end } = ranges[0] ?? { start: 0, end: 0 };
    // All slices must be stored for a request that could not fetch a missing one later.
    const needsAll =
      signed || needsClient(effectiveRules.settings) || request.directives.has('only-if-cached');
    // Only the main thread has the proofs.
    if (end - start === file.size && requiredHashOf(file)) return undefined;
    if (ranges.length > 1 || (needsAll && end - start > CHECKED_BYTES)) return undefined;
    const checked = checkedRanges({ start, end }, !request.range).flatMap((part) => [
      ...slicesOf(site, file, part),
    ]);
    if (!checked.every(({ key16 }) => this.mayHave(key16))) return undefined;
    const slices = await Promise.all(checked.map(({ key16 }) => this.#slice(admitted, head, key16)));
    if (slices.includes(undefined)) return undefined;
    return { size: file.size, read: () => this.#readFile(admitted, head, file, { start, end }) };
  }

  async #slice(admitted: Exchange, head: StoredResponse, key16: Key16): Promise<Replica | undefined> {
    const { copies } = this.#deps;
    const copy = copies.get(key16).find((one) => copies.validity(one) === 'valid');
    const [read] = copy ? [] : await this.#read(admitted.resolved.site, key16);
    const slice = read && (await this.#keep(read, admitted)) ? read : copy;
    return slice && isOvertakenBy(slice.headers, head.headers) ? undefined : slice;
  }

  async *#readFile(
    admitted: Exchange,
    head: StoredResponse,
    file: SlicedFile,
    range: ByteRange,
  ): AsyncGenerator<Piece> {
    const { site } = admitted.resolved;
    const begunAt = this.#deps.context.deps.demand.now();
    let at = range.start;
    const partOf = async function* (
      body: BodySource | undefined,
      { start, end }: ByteRange,
    ): AsyncGenerator<Piece> {
      if (!body) throw new PresageError('CONTENT_MISSING');
      for await (const piece of body.read(at - start, Math.min(end, range.end) - start)) {
        at += piece.length;
        yield piece;
      }
    };
    const sentParts: ExtentDigest[] = [];
    const isWhole = range.end - range.start === file.size;
    if (at < HEAD_BYTES) {
      const start = await buffer(bytesOf(partOf(this.#bodyOf(head.replica), { start: 0, end: HEAD_BYTES })));
      if (isWhole) sentParts.push({ length: start.length, hash: chunkHashOf(start) });
      yield start;
    }
    try {
      for (const { key16, index } of slicesOf(site, file, range)) {
        const slice = await this.#slice(admitted, head, key16);
        // Refuse a newer slice: the site may have moved to an origin with the same validator for another file.
        if (slice && slice.requestedAt > begunAt) throw new PresageError('CONTENT_FENCED');
        const own = rangeOfSlice({ file, index });
        const isWholeSlice = range.start <= own.start && own.end <= range.end;
        if (slice) this.#deps.log.addSlice(admitted, slice, head.isReusable, isWholeSlice);
        yield* partOf(slice && this.#bodyOf(slice), own);
        if (slice && isWhole) sentParts.push({ length: slice.size, hash: slice.content });
      }
    } catch (error) {
      throw at === range.start ? error : new Handover({ sentBytes: at - range.start, sentParts });
    }
  }
}

/** Whether the main thread would do nothing but send the response. A range past the end may find that the file has grown. */
function isPlainHit({ request }: Admitted, selected: Selected, now: number): boolean {
  const { range } = request;
  const { size } = selected.stored.file ?? selected.stored.replica;
  if (range !== undefined && (range.split(',').length > RANGES_MAX || reachesPast(range, size, false)))
    return false;
  return reuseOf(selected, request, now) === 'fresh';
}

function* slicesOf(
  { secret }: Site,
  file: SlicedFile,
  { start, end }: ByteRange,
): Generator<{ readonly index: number; readonly key16: Key16 }> {
  for (
    let index = Math.floor(start / SLICE_BYTES);
    Math.max(HEAD_BYTES, index * SLICE_BYTES) < end;
    index += 1
  )
    yield { index, key16: key16Of(sliceKey({ file, index }), secret) };
}
