import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { isParticular, type Replica } from '../../../protocol/core/replica.ts';
import { plainReplica } from '../../../protocol/replication/catalogue/held-replica.ts';
import type { Resolved, ResolvedRequest } from '../admission/request.ts';
import type { EdgeCore } from '../edge.ts';
import type { OnAdmitted } from '../request-path.ts';
import { CODINGS } from '../semantics/codings.ts';
import type { ChangeCounters, Snapshot } from './change-counters.ts';
import type { Link } from './link.ts';
import type { Publisher } from './publisher.ts';
import { NAMES_MAX, type ThreadCopy } from './thread-cache.ts';

/** A thread gets a copy after two hits within this time, real ms. Rarer hits would only evict other copies. */
const POPULAR_MS = 10_000;
/** Time before a copy is sent again, real ms. Requests that were already on their way must not each cause one. */
const RESEND_MS = 50;

export interface CopySenderDeps {
  readonly edge: EdgeCore;
  readonly changes: ChangeCounters;
  readonly publisher: Publisher;
}

/** Sends one thread the sites of its clients, and the popular replicas that it could not read from disk. Runs in the main thread. */
export class CopySender {
  readonly #link: Link;
  readonly #deps: CopySenderDeps;
  readonly #times = new WeakMap<Replica, { hitAt: number; sentAt: number }>();
  readonly #sentSites = new Map<SiteId, Site>();
  readonly #sentNames = new BoundedMap<string, Snapshot>(NAMES_MAX);

  constructor(link: Link, deps: CopySenderDeps) {
    this.#link = link;
    this.#deps = deps;
  }

  readonly onAdmitted: OnAdmitted = (admitted, isHit) => {
    this.#sendSite(admitted.resolved);
    if (isHit) this.#sendCopy(admitted);
  };

  #sendSite({ site, name: hostName }: Resolved): void {
    const { changes } = this.#deps;
    const sent = this.#sentNames.get(hostName);
    const isKnown = this.#sentSites.get(site.id) === site;
    if (isKnown && sent && changes.isCurrent(sent)) return;
    const snapshot = changes.snapshot([]);
    this.#link.send(['site', 0, { hostName, site: isKnown ? site.id : site, snapshot }]);
    this.#sentSites.set(site.id, site);
    this.#sentNames.set(hostName, snapshot);
  }

  #sendCopy({ request, resolved }: ResolvedRequest): void {
    const { edge, publisher } = this.#deps;
    const stored = edge.lookup.select(resolved, request.lines)?.stored;
    if (!stored) return;
    const { replica } = stored;
    const snapshot = this.#isDue(replica) && publisher.snapshotOf(stored);
    if (!snapshot) return;
    const small = (bytes?: Uint8Array) =>
      bytes && bytes.length <= PIECE_BYTES ? this.#link.copy(bytes) : undefined;
    const body = small(replica.body ?? edge.context.deps.blobs.peek(replica.content));
    const encoded: ThreadCopy['encoded'] = {};
    for (const coding of CODINGS) {
      const bytes = small(edge.encodings.get(replica, coding));
      if (bytes) encoded[coding] = bytes;
    }
    // Send no copy if no body is in memory, as after a hit that was a 304.
    if (!body && Object.keys(encoded).length === 0) return;
    const plain = {
      ...plainReplica(replica),
      tags: [],
      provenance: undefined,
      clientHeaders: undefined,
      body,
    };
    const hasParticular = edge.context.deps.index
      .get(replica.key16)
      .some(({ variant }) => isParticular(variant));
    this.#link.send(['copy', 0, { replica: plain, encoded, snapshot, hasParticular }]);
  }

  /** Records a hit, and returns whether a copy should follow it. */
  #isDue(replica: Replica): boolean {
    const now = this.#deps.edge.context.deps.clock.monotonic();
    const { hitAt = -POPULAR_MS, sentAt = -RESEND_MS } = this.#times.get(replica) ?? {};
    const isDue = now - hitAt < POPULAR_MS && now - sentAt >= RESEND_MS;
    this.#times.set(replica, { hitAt: now, sentAt: isDue ? now : sentAt });
    return isDue;
  }
}
