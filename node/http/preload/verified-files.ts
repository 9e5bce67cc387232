import { hash as hashOf } from 'node:crypto';
import type { FileOfSite } from '../../../actors/services/preload/parts.ts';
import type { PreloadFinding } from '../../../actors/services/preload/tables.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { key16Of, type PopId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { type Slice, type SlicedFile, sliceKey } from '../../../protocol/core/slices.ts';
import { type VariantId, variantHash, variantId } from '../../../protocol/replication/catalogue/versions.ts';
import { nameOf, PAGE_FILES, type Preload } from '../../../protocol/replication/preload/preload.ts';
import { failure, type PreloadFailure } from '../../../protocol/replication/preload/progress.ts';
import { type PreloadRenewal, renewalOf } from '../../../protocol/replication/preload/schedule.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { isPlaylist } from '../prefetch/film.ts';
import { downloader, type Fetching, failureOf, type Hashes, slicesOf } from '../prefetch/listed-files.ts';
import { namedHashOf, requiredHashOf } from '../semantics/named-content.ts';
import { preferredValidator } from '../semantics/validators.ts';
import type { PreloadParts } from './parts.ts';

/** Slices of one file that are looked up or pulled concurrently. */
const SLICES_MAX = 4;
const HASHES_MAX = 4_096;

/** The result of an attempt to hold a file. */
export type VerificationOutcome = PreloadFinding & {
  /** Set if the file is held. */
  readonly stored?: StoredResponse;
  readonly renewal?: PreloadRenewal | undefined;
};

export const failed = (why: PreloadFailure): VerificationOutcome => ({
  kept: [],
  held: undefined,
  failure: why,
});

const namesHash = ({ hash, key }: FileOfSite): boolean => (hash ?? namedHashOf(key)) !== undefined;

/** Yields the slices of a file in order. Undefined stands for one that cannot be provided. */
type Slices = (file: SlicedFile) => AsyncIterable<Replica | undefined>;

/** A fetch for this PoP and for those that wait for it. */
interface OwnFetching extends Fetching {
  /** Called when the head of a sliced file is stored, and its slices begin to arrive. */
  readonly begun?: (head: StoredResponse) => void;
}

/** Gets the files of one revision of a preload into the store, verifies them, and keeps them there. */
export class VerifiedPreloads {
  readonly #parts: PreloadParts;
  readonly #preload: Preload;
  readonly #signal: AbortSignal;
  /** Monotonic ms. */
  readonly #startedAt: number;
  /** By `contents`. */
  readonly #hashes = new BoundedMap<string, Hashes>(HASHES_MAX);

  constructor(parts: PreloadParts, preload: Preload, signal: AbortSignal) {
    this.#parts = parts;
    this.#preload = preload;
    this.#signal = signal;
    this.#startedAt = parts.clock.monotonic();
  }

  /** Real Unix ms. After a wrong clock, the number of the revision lies in the future. */
  get #revisedAt(): number {
    const { clock } = this.#parts;
    return Math.min(this.#preload.revision, clock.now() - (clock.monotonic() - this.#startedAt));
  }

  /** Saves reading a file again whose replicas have not changed since an earlier check. */
  remember({ key, hash: listed = namedHashOf(key)?.hex }: FileOfSite, { held }: PreloadFinding): void {
    if (held) this.#hashes.set(held.contents, { sha256: held.sha256, listed: listed ?? held.sha256 });
  }

  /** Verifies what is stored. Returns undefined if the file is missing, incomplete, purged, unconfirmed or due for renewal. */
  async inStore(file: FileOfSite): Promise<VerificationOutcome | undefined> {
    const stored = await this.#valid(file);
    return stored && this.#isCurrent(file, stored) && !this.#isDue(file, stored, 'from')
      ? this.#verify(file, stored, () =>
          inOrder(slicesOf(stored), (slice) => this.#parts.files.findSlice(file, slice)),
        )
      : undefined;
  }

  /**
   * Replicates a variant from the PoP that has fetched it, and never asks the origin. Returns undefined if that fails. With
   * `readsAlong`, that PoP is the parent of the slices, which need not have arrived. Otherwise each is pulled by its hash.
   */
  async fromPeer(
    file: FileOfSite,
    holder: PopId,
    variant: string,
    { isFirstTry, readsAlong }: { readonly isFirstTry: boolean; readonly readsAlong: boolean },
  ): Promise<VerificationOutcome | undefined> {
    const { files, store, peers, puller, pace } = this.#parts;
    // Use nearer holders only if no version is stored here, and only for what a hash or a version names. They may have an old file.
    const takesAny = isFirstTry && !(await files.find(file));
    const pull = async (key: FileOfSite['key'], how: { variant: string } | { isBulk: true }) => {
      const key16 = key16Of(key, file.site.secret);
      const holders = new Set([
        holder,
        ...(takesAny && (key !== file.key || namesHash(file))
          ? store.replicas.holders(key16, peers.connected())
          : []),
      ]);
      return (await puller.pull({ ...how, key16, source: 'plan', pace }, [...holders]))?.stored;
    };
    await pull(file.key, { variant });
    const stored = await this.#valid(file);
    if (!stored || this.#isDue(file, stored, 'by')) return undefined;
    if (readsAlong)
      return this.#downloading((how) => this.#complete(file, stored, { ...how, parent: holder }));
    const pulled = async (slice: Slice) =>
      (await files.findSlice(file, slice)) ?? pull(sliceKey(slice), { isBulk: true });
    return this.#verify(file, stored, () =>
      this.#shown(file, stored, inOrder(slicesOf(stored), pulled), holder),
    );
  }

  /** Fetches a file as a miss would: from PoPs that are known to have it, or else from the origin. Never rejects. */
  async fromAnywhere(file: FileOfSite, begun: (head: StoredResponse) => void): Promise<VerificationOutcome> {
    try {
      return await this.#downloading((how) => this.#fromAnywhere(file, { ...how, begun }));
    } catch (error) {
      const { code, message } = coded(error);
      if (code === 'CONTENT_UNCACHEABLE') return failed(failure('uncacheable'));
      return failed(failure(code === 'STORE_FULL' ? 'no-room' : 'unavailable', message));
    }
  }

  /** Runs a task whose responses are closed when it ends, or when the preload is cancelled. */
  async #downloading<T>(task: (how: Fetching) => Promise<T>): Promise<T> {
    const done = new AbortController();
    const end = (): void => done.abort();
    this.#signal.throwIfAborted();
    this.#signal.addEventListener('abort', end);
    try {
      return await task({ pace: this.#parts.pace, askPeers: true, requester: downloader(done.signal) });
    } finally {
      this.#signal.removeEventListener('abort', end);
      end();
    }
  }

  async #fromAnywhere(file: FileOfSite, how: OwnFetching): Promise<VerificationOutcome> {
    const { files, demand } = this.#parts;
    const found = await files.find(file);
    if (found?.validity !== 'valid') {
      const refusal = await files.fetch(file, found?.stored, how).catch((error) => {
        // Retry without peers, which may remember a failure that the operator has mended since.
        if (coded(error).code !== 'CONTENT_UNCACHEABLE') throw error;
        return files.fetch(file, found?.stored, { ...how, askPeers: false });
      });
      if (refusal) return failed(refusal);
    }
    const stored = await this.#valid(file);
    if (!stored || !this.#isCurrent(file, stored) || this.#isDue(file, stored, 'from'))
      return this.#fromOrigin(file, stored, how);
    const outcome = await this.#complete(file, stored, how);
    const { provenance, requestedAt } = stored.replica;
    const isOwnAndNew = !provenance && requestedAt >= demand.at(this.#revisedAt);
    if (outcome.failure?.reason !== 'wrong-hash' || isOwnAndNew) return outcome;
    // Fetch again, because the cache may have an earlier version. Discard a peer's: a 304 would confirm a forged body.
    if (provenance || namedHashOf(file.key)) await this.#dropSlices(file, stored);
    return this.#fromOrigin(file, provenance ? undefined : stored, { ...how, askPeers: false });
  }

  /** `how.askPeers` applies only to the slices. */
  async #fromOrigin(
    file: FileOfSite,
    held: StoredResponse | undefined,
    how: OwnFetching,
  ): Promise<VerificationOutcome> {
    const { files } = this.#parts;
    const refusal = await files.fetch(file, held, { ...how, askPeers: false });
    if (refusal) return failed(refusal);
    const found = await files.find(file);
    if (!found) return failed(failure('uncacheable', 'it cannot be shared with other clients'));
    if (found.stored.status !== 200) return failed(failureOf(found.stored.status, 'status'));
    if (found.validity !== 'valid') return failed(failure('unavailable', 'it was purged or replaced'));
    if (!this.#isCurrent(file, found.stored))
      return failed(failure('unavailable', 'an earlier request for it was still open'));
    return this.#complete(file, found.stored, how);
  }

  async #complete(file: FileOfSite, stored: StoredResponse, how: OwnFetching): Promise<VerificationOutcome> {
    const askPeers = how.askPeers && file.site.verify !== 'origin';
    const outcome = await this.#verify(file, stored, (sliced) => {
      how.begun?.(stored);
      return this.#shown(
        file,
        stored,
        this.#parts.files.fetchSlices(file, sliced, { ...how, askPeers }),
        how.parent,
      );
    });
    return outcome ?? failed(failure('unavailable'));
  }

  /** Passes the slices of a file on, and tells the operator how far they have come. */
  async *#shown(
    file: FileOfSite,
    head: StoredResponse,
    slices: AsyncIterable<Replica | undefined>,
    holder: PopId | undefined,
  ): AsyncGenerator<Replica | undefined> {
    const arriving = this.#parts.loading.begin(this.#preload, file, head.file?.size ?? 0);
    try {
      for await (const slice of slices) {
        arriving.bytes += slice?.size ?? 0;
        arriving.source = slice?.provenance && (holder ?? slice.provenance.sources[0]?.pop);
        yield slice;
      }
    } finally {
      arriving.end();
    }
  }

  async #dropSlices(file: FileOfSite, stored: StoredResponse): Promise<void> {
    const { files, store } = this.#parts;
    for (const slice of slicesOf(stored)) {
      const replica = await files.findSlice(file, slice);
      if (replica) await store.replicas.drop(replica.key16, replica.variant);
    }
  }

  /** Deletes the other variants of a file that are from before the preload, and may be of another version. */
  async #dropOutdated({ replica, headers }: StoredResponse): Promise<void> {
    const { store, demand } = this.#parts;
    const validator = preferredValidator(headers);
    for (const other of [...(await store.replicas.load(replica.key16))]) {
      const isSame =
        other.content === replica.content ||
        (validator !== undefined && validator === preferredValidator(other.headers)) ||
        store.replicas.catalogue.kept.ownersOf(other.id).includes(nameOf(this.#preload));
      if (!isSame && other.requestedAt < demand.at(this.#revisedAt))
        await store.replicas.drop(other.key16, other.variant);
    }
  }

  /** Returns the stored response if it is the file, and may be served while it is fresh. */
  async #valid(file: FileOfSite): Promise<StoredResponse | undefined> {
    const found = await this.#parts.files.find(file);
    return found?.validity === 'valid' && found.stored.status === 200 ? found.stored : undefined;
  }

  /** Whether a response is what the preload means. Without a hash, only the origin can say so, after the preload has begun. */
  #isCurrent(file: FileOfSite, { replica }: StoredResponse): boolean {
    return namesHash(file) || replica.requestedAt >= this.#parts.demand.at(this.#revisedAt);
  }

  /** The playlists of a film live much shorter than its segments, but they are few, and lead its list. */
  #renewalOf({ key, isLeading }: FileOfSite, stored: StoredResponse): PreloadRenewal | undefined {
    const { replica, bornAt, lifetimeMs, headers } = stored;
    const { files } = this.#preload;
    const alike = isLeading && isPlaylist(key, headers) ? Math.min(files, PAGE_FILES) : files;
    return renewalOf(replica.receivedAt, bornAt + lifetimeMs, alike);
  }

  #isDue(file: FileOfSite, stored: StoredResponse, limit: keyof PreloadRenewal): boolean {
    const { demand } = this.#parts;
    const renewal = this.#renewalOf(file, stored);
    if (renewal) return demand.now() >= renewal[limit];
    // Renew an expired response only if it was fetched before the preload, because it may then be of any age.
    return !stored.fresh(demand.now()) && stored.replica.receivedAt < demand.at(this.#revisedAt);
  }

  /** Keeps a response with its slices, and hashes it. Returns undefined if a slice is missing. */
  async #verify(
    file: FileOfSite,
    stored: StoredResponse,
    slicesFrom: Slices,
  ): Promise<VerificationOutcome | undefined> {
    const { files, store } = this.#parts;
    const missed = files.missedBy(file, stored.headers);
    if (missed) return failed(missed);
    const { kept: keptReplicas } = store.replicas.catalogue;
    const owner = nameOf(this.#preload);
    const kept = new Map<VariantId, number>();
    const keep = ({ key16, variant, size }: Replica) => {
      this.#signal.throwIfAborted();
      const id = variantId(key16, variantHash(variant));
      if (!keptReplicas.add(owner, id, size)) throw new PresageError('STORE_FULL');
      kept.set(id, size);
    };
    const giveUp = (why: PreloadFailure): VerificationOutcome => {
      for (const id of kept.keys()) keptReplicas.remove(owner, id);
      return failed(why);
    };
    const slices: Replica[] = [];
    try {
      keep(stored.replica);
      // Each slice is kept as it arrives, or a full store would evict it for the next one.
      for await (const replica of stored.file ? slicesFrom(stored.file) : []) {
        if (!replica) return undefined;
        keep(replica);
        slices.push(replica);
      }
    } catch (error) {
      if (coded(error).code === 'STORE_FULL') return giveUp(failure('no-room'));
      throw error;
    }
    const names = [stored.replica, ...slices].map(({ content }) => content);
    const contents = hashOf('sha256', [file.key, ...names].join(' '), 'base64url');
    const hash = file.hash ?? (stored.file && requiredHashOf(stored.file)?.hex);
    const hashes = this.#hashes.get(contents) ?? (await files.hash({ hash }, stored, slices));
    this.#hashes.set(contents, hashes);
    const { sha256, listed } = hashes;
    if (listed !== (hash ?? listed)) return giveUp(failure('wrong-hash', listed));
    await files.recordProof(file.site, stored, slices, listed);
    await this.#dropOutdated(stored);
    const held = { sha256, size: stored.file?.size ?? stored.replica.size, contents };
    const proven = file.hash === undefined ? stored : await files.proven(file.site, stored);
    const renewal = this.#renewalOf(file, proven);
    return { kept: [...kept].sort(), held, failure: undefined, stored: proven, renewal };
  }
}

/** Yields the results for some slices in their order, and works on the next ones meanwhile. */
async function* inOrder<T>(slices: readonly Slice[], work: (slice: Slice) => Promise<T>): AsyncGenerator<T> {
  const running: Promise<T>[] = [];
  for (const slice of slices) {
    const result = work(slice);
    result.catch(() => undefined);
    if (running.push(result) === SLICES_MAX) yield* running.splice(0, 1);
  }
  yield* running;
}
