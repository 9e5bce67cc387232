import { plainReplica } from '../../../protocol/catalogue/held-replica.ts';
import type { Site } from '../../../protocol/charter/charter.ts';
import type { SiteId } from '../../../protocol/ids.ts';
import { PIECE_BYTES } from '../../../protocol/ports/blobs.ts';
import type { Invalidations, Replica } from '../../../protocol/replica.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { EdgeCore } from '../edge.ts';
import { CODINGS } from '../semantics/codings.ts';
import type { ChangeCounters } from './change-counters.ts';
import type { Copy } from './copies.ts';
import type { Link } from './link.ts';

/** A thread gets a copy after two hits within this time, real ms. Rarer hits would only evict other copies. */
const POPULAR_MS = 10_000;
/** Time before a copy is sent again, real ms. Requests that were already on their way must not each cause one. */
const RESEND_MS = 50;

export interface CopySenderDeps {
  readonly edge: EdgeCore;
  readonly changes: ChangeCounters;
  readonly invalidations: Invalidations;
}

/** Sends one thread the replicas that its clients request often. Runs in the main thread. */
export class CopySender {
  readonly #link: Link;
  readonly #deps: CopySenderDeps;
  readonly #times = new WeakMap<Replica, { hitAt: number; sentAt: number }>();
  readonly #sentSites = new Map<SiteId, Site>();

  constructor(link: Link, deps: CopySenderDeps) {
    this.#link = link;
    this.#deps = deps;
  }

  /** Handles a request of the thread that was a hit in the memory of the main thread. */
  readonly onHit = ({ request, resolved }: ResolvedRequest): void => {
    const { edge, changes, invalidations } = this.#deps;
    const selected = edge.lookup.select(resolved, request.lines);
    if (selected?.validity !== 'valid') return;
    const { replica } = selected.stored;
    const { site, name: hostName } = resolved;
    if (!this.#isDue(replica) || this.#isShadowed(selected.stored)) return;
    const small = (bytes?: Uint8Array) =>
      bytes && bytes.length <= PIECE_BYTES ? this.#link.copy(bytes) : undefined;
    const body = small(replica.body ?? edge.context.deps.blobs.peek(replica.content));
    const encoded: Copy['encoded'] = {};
    for (const coding of CODINGS) {
      const bytes = small(edge.encoded(replica, coding));
      if (bytes) encoded[coding] = bytes;
    }
    // The hit was a 304.
    if (!body && Object.keys(encoded).length === 0) return;
    // No `await` since the check of the validity, or the snapshot could include a purge of this replica.
    const snapshot = changes.snapshot(invalidations.scopesOf(replica));
    const copy = {
      replica: {
        ...plainReplica(replica),
        site: site.id,
        tags: [],
        provenance: undefined,
        body,
      },
      site: this.#sentSites.get(site.id) === site ? undefined : site,
    };
    this.#link.send(['copy', 0, { ...copy, encoded, snapshot, hostName }]);
    this.#sentSites.set(site.id, site);
  };

  /** Records a hit, and returns whether a copy should follow it. */
  #isDue(replica: Replica): boolean {
    const now = this.#deps.edge.context.deps.clock.monotonic();
    const { hitAt = -POPULAR_MS, sentAt = -RESEND_MS } = this.#times.get(replica) ?? {};
    const isDue = now - hitAt < POPULAR_MS && now - sentAt >= RESEND_MS;
    this.#times.set(replica, { hitAt: now, sentAt: isDue ? now : sentAt });
    return isDue;
  }

  /** Whether a newer variant with another Vary could match the same requests. The thread would not know of it. */
  #isShadowed({ replica, names }: StoredResponse): boolean {
    const { context } = this.#deps.edge;
    return context.deps.index
      .get(replica.key16)
      .some(
        (other) =>
          other.receivedAt > replica.receivedAt && String(context.stored(other).names) !== String(names),
      );
  }
}
