import { isDeepStrictEqual } from 'node:util';
import { hasNewRoutes } from '../../../protocol/admin/canary/canary-sites.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { ActiveCharter } from '../../cluster/charter.ts';

/** Maximum number of remembered changes. */
const CHANGES_MAX = 100;

/** A charter or configuration that has taken effect on this PoP. */
export interface RecordedChange {
  /** Such as "charter 5". */
  readonly name: string;
  /** Monotonic ms. */
  readonly at: number;
  /** The sites that it has added, changed or removed. */
  readonly sites: ReadonlySet<string>;
}

export type Charters = Pick<ActiveCharter, 'current' | 'terms' | 'watch'>;

/** Remembers the changes since the start, oldest first. */
export class ChangeLog {
  /** When each site has last got another way to its origins, monotonic ms. */
  readonly movedAt = new Map<string, number>();
  readonly #changes: RecordedChange[] = [];
  readonly #startedAt: number;

  constructor(charters: Charters, clock: Clock) {
    this.#startedAt = clock.monotonic();
    let before = charters.current();
    let reloads = 0;
    charters.watch((charter, { version }) => {
      const name = version > 0 ? `charter ${version}` : `reload ${++reloads}`;
      this.#changes.push({ name, at: clock.monotonic(), sites: changedSites(before, charter) });
      if (this.#changes.length > CHANGES_MAX) this.#changes.shift();
      const earlier = new Map(before.sites.map((site) => [site.id, site]));
      for (const site of charter.sites)
        if (earlier.has(site.id) && hasNewRoutes(earlier.get(site.id), site))
          this.movedAt.set(site.id, clock.monotonic());
      before = charter;
    });
  }

  get all(): readonly RecordedChange[] {
    return this.#changes;
  }

  /** Monotonic time of the last change, or of the start. */
  get lastAt(): number {
    return this.#changes.at(-1)?.at ?? this.#startedAt;
  }

  /** The last change of each site. */
  get latest(): ReadonlyMap<string, RecordedChange> {
    return new Map(
      this.#changes.flatMap((change) => [...change.sites].map((site) => [site, change] as const)),
    );
  }

  /** Returns the last change of a site up to a monotonic time. */
  lastOf(site: string, until = Number.POSITIVE_INFINITY): RecordedChange | undefined {
    return this.#changes.findLast(({ at, sites }) => at <= until && sites.has(site));
  }
}

function changedSites(before: Charter, after: Charter): Set<string> {
  const old = new Map(before.sites.map((site) => [site.id, site]));
  const changed = after.sites.filter((site) => !isDeepStrictEqual(old.get(site.id), site));
  for (const { id } of after.sites) old.delete(id);
  return new Set([...changed.map(({ id }) => id), ...old.keys()]);
}
