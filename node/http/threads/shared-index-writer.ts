import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { type EntryLocation, prefixOfTag, tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Invalidations, Replica } from '../../../protocol/core/replica.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import type { StorePaths } from '../../storage/disk-reads.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Source } from '../cache/source.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { ChangeCounters, Snapshot } from './change-counters.ts';
import type { SharedIndex } from './shared-index.ts';

/** Time after which the main thread sees another uncacheable response for a resource, and scans it for parts, real s. */
const PASSED_SECONDS = 10;
/** Maximum number of resources that are known to have storable responses as well as others. */
const MIXED_MAX = 16_384;

/** The stored responses, as far as other threads can read them. */
export interface DiskEntries {
  readonly paths: StorePaths;
  /** Returns `undefined` unless the replica is the current one of its variant, and unencrypted. */
  locate(replica: Replica): EntryLocation | undefined;
}

export interface SharedIndexWriterDeps {
  readonly context: EdgeContext;
  readonly directory: SharedIndex;
  readonly changes: ChangeCounters;
  readonly invalidations: Invalidations;
  readonly disk: DiskEntries | undefined;
}

/** Decides what HTTP threads may serve by themselves, and writes it to the shared index. Runs in the main thread. */
export class SharedIndexWriter {
  readonly #deps: SharedIndexWriterDeps;
  readonly #mixed = new BoundedMap<Key16, true>(MIXED_MAX);

  constructor(deps: SharedIndexWriterDeps) {
    this.#deps = deps;
  }

  /** Returns the state that a copy of a response is valid for, or `undefined` if threads must not have one. */
  snapshotOf({ replica, names, followsSidecar }: StoredResponse): Snapshot | undefined {
    const { context, changes, invalidations } = this.#deps;
    const { index } = context.deps;
    // A newer variant with another Vary could match the same requests. The thread would not know of it.
    const isShadowed = index
      .get(replica.key16)
      .some(
        (other) =>
          other.receivedAt > replica.receivedAt && String(context.stored(other).names) !== String(names),
      );
    if (isShadowed || followsSidecar || index.validity(replica) !== 'valid') return undefined;
    // No `await` since the check of the validity, or the snapshot could include a purge of this replica.
    return changes.snapshot([...invalidations.scopesOf(replica), prefixOfTag(tagOf(replica.key16))]);
  }

  /** Handles a response that was stored for a client, or sent to one. */
  readonly stored = (stored: StoredResponse): void => {
    const { context, directory, disk } = this.#deps;
    const { replica } = stored;
    if (stored.file || replica.size > PIECE_BYTES || !stored.fresh(context.deps.demand.now())) return;
    // Only the main thread has compressed forms.
    if (stored.isCompressible && effectiveRulesOfKey(stored.site, replica.key).settings.compress) return;
    const location = disk?.locate(replica);
    const snapshot = location && this.snapshotOf(stored);
    if (!snapshot) return;
    const { segment, unit, units } = location;
    const marks = { receivedAt: replica.receivedAt >>> 0, content: tagOf(replica.content) };
    directory.set(replica.key16, { kind: 'on-disk', segment, unit, units, ...marks }, snapshot);
  };

  /** Handles a reply that the main thread has delivered. */
  readonly delivered = ({ request, resolved }: ResolvedRequest, source: Source, bytes: number): void => {
    const { context, directory, changes } = this.#deps;
    const { kind, why, detail, stored } = source;
    const { key16 } = resolved;
    if (stored) this.stored(stored);
    const isPersonal =
      kind === 'pass' && why === 'uri-miss' && (detail === 'private' || detail === 'no-store');
    // A client must not be able to keep a resource from the cache with its own headers.
    if (!isPersonal || !request.directives.empty || request.hasAuthorization) return;
    // Only the main thread paces large downloads.
    if (bytes > PIECE_BYTES || this.#mixed.has(key16) || context.deps.index.get(key16).length > 0) return;
    const until = Math.floor(context.deps.clock.now() / 1000) + PASSED_SECONDS;
    directory.set(key16, { kind: 'passed', until }, changes.snapshot([key16]));
  };

  expired(key16: Key16): void {
    this.#deps.changes.increment(prefixOfTag(tagOf(key16)));
  }

  /**
   * Takes back a resource for which a thread has got a storable response. If most are personal, the main thread would
   * hardly ever see one of the others.
   */
  takeBack(key16: Key16): void {
    this.#mixed.set(key16, true);
    this.#deps.changes.increment(key16);
  }
}
