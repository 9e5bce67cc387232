import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { type SharedEntries, tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Invalidations } from '../../../protocol/purge/invalidation/scopes.ts';
import { variantHash, variantId } from '../../../protocol/replication/catalogue/versions.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Source } from '../cache/source.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { ChangeCounters, Snapshot } from './change-counters.ts';
import type { PassedUrls } from './passed-urls.ts';

/** Time after which the main thread sees another uncacheable response for a resource, and scans it for parts, real ms. */
const PASSED_MS = 10_000;
/** Maximum number of resources that are known to have storable responses as well as others. */
const MIXED_MAX = 16_384;
const WITHHELD_MAX = 16_384;

export interface PublisherDeps {
  readonly context: EdgeContext;
  readonly passed: PassedUrls;
  readonly changes: ChangeCounters;
  readonly invalidations: Invalidations;
  readonly entries: SharedEntries | undefined;
}

/** Decides what HTTP threads may serve by themselves, and notes that in shared memory. Runs in the main thread. */
export class Publisher {
  readonly #deps: PublisherDeps;
  readonly #mixed = new BoundedMap<Key16, true>(MIXED_MAX);
  readonly #withheldUntil = new BoundedMap<Key16, number>(WITHHELD_MAX);

  constructor(deps: PublisherDeps) {
    this.#deps = deps;
  }

  /** Returns the state that a copy of a response is valid for, or `undefined` if threads must not have one. */
  snapshotOf(
    { replica, names, followsSidecar, file }: StoredResponse,
    variants?: readonly Replica[],
  ): Snapshot | undefined {
    const { context, changes, invalidations } = this.#deps;
    const { index, clock } = context.deps;
    if (clock.monotonic() < (this.#withheldUntil.get(replica.key16) ?? 0)) return undefined;
    // Give threads no copy if a newer variant with another Vary could match the same requests.
    // They would not know of it.
    const isShadowed = (variants ?? index.get(replica.key16)).some(
      (other) =>
        other.receivedAt > replica.receivedAt && String(context.stored(other).names) !== String(names),
    );
    if (isShadowed || followsSidecar || index.validity(replica) !== 'valid') return undefined;
    // Only the main thread keeps such a head apart from newer slices.
    if (file && index.hasUnsureBytes(replica)) return undefined;
    // No `await` since the check of the validity, or the snapshot could include a purge of this replica.
    return changes.snapshotOf(invalidations.handleOf(replica), replica.key16);
  }

  stored(stored: StoredResponse): void {
    const variants = this.#deps.context.deps.index.get(stored.replica.key16);
    if (variants.includes(stored.replica)) this.#seal(stored, variants);
  }

  /** Seals the row of a response if threads may serve it. They judge its freshness themselves. */
  #seal(stored: StoredResponse, variants: readonly Replica[]): void {
    const { changes, entries } = this.#deps;
    const { replica } = stored;
    const { key16, variant } = replica;
    const snapshot = this.snapshotOf(stored, variants);
    if (snapshot) entries?.seal(variantId(key16, variantHash(variant)), changes.sealOf(replica, snapshot));
  }

  /** Seals the variants of a resource that a thread has found without a valid seal. Never rejects. */
  async check(key16: Key16): Promise<void> {
    const { context, changes } = this.#deps;
    const before = changes.snapshot([], key16);
    const variants = await context.deps.index.load(key16, true);
    // Seal only if nothing changed during the load. A replica that has left memory would not show a newer version.
    if (changes.isCurrent(before))
      for (const replica of variants) this.#seal(context.stored(replica), variants);
  }

  /** Handles a reply that the main thread has delivered. */
  readonly delivered = ({ request, resolved }: ResolvedRequest, source: Source, bytes: number): void => {
    const { context, passed } = this.#deps;
    const { kind, why, detail } = source;
    const { key16 } = resolved;
    const isPersonal =
      kind === 'pass' && why === 'uri-miss' && (detail === 'private' || detail === 'no-store');
    // Ignore requests with directives or Authorization, or a client could keep a resource from the cache with them.
    if (!isPersonal || !request.directives.empty || request.hasAuthorization) return;
    // Leave large downloads to the main thread, because only it paces them.
    if (bytes > PIECE_BYTES || this.#mixed.has(key16) || context.deps.index.get(key16).length > 0) return;
    passed.add(key16, request.lane, context.deps.clock.now() + PASSED_MS);
  };

  /** Ends the seals and copies of a resource. In this order, a thread cannot make a new copy under an old seal. */
  expired(key: string): void {
    this.#deps.entries?.unseal(tagOf(key));
    this.#deps.changes.change(key);
  }

  withhold(key16: Key16, until: number): void {
    this.#withheldUntil.set(key16, until);
    this.expired(key16);
  }

  /**
   * Takes back a resource for which a thread has got a storable response. If most are personal, the main thread would
   * hardly ever see one of the others.
   */
  takeBack(key16: Key16): void {
    this.#mixed.set(key16, true);
    this.#deps.changes.change(key16);
  }
}
