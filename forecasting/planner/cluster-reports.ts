import type { Key16, PopId, RegionId } from '../../protocol/core/ids.ts';
import type { ResourceDemand } from '../../protocol/demand/history.ts';
import { ReportedVolumes } from '../../protocol/demand/reported-volumes.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import type { TargetPop } from '../../protocol/placement/targets.ts';
import { RecentDemand } from '../demand/recent.ts';
import type { PlannerMember } from './messages.ts';

/** Number of windows without a summary after which a PoP is no longer a target. */
const SILENT_WINDOWS = 6;

/** The summaries of all PoPs, with limits for what a faulty PoP can report. */
export class ClusterReports {
  readonly #newest = new Map<PopId, Summary>();
  readonly #volumes = new ReportedVolumes();
  /** The share of its requests that counts, for each PoP. */
  readonly #shares = new Map<PopId, number>();
  readonly #recent = new RecentDemand();

  /** Adds a summary that is newer than the last one of its PoP. */
  add(summary: Summary, pops: number): void {
    const { pop, to, resources } = summary;
    const requests = resources.reduce(
      (sum, { regions }) => sum + regions.reduce((all, { count }) => all + count, 0),
      0,
    );
    const share = this.#volumes.add(pop, requests, to / 1_000, Math.floor((pops - 1) / 3));
    this.#shares.set(pop, share);
    this.#recent.add(summary, share);
    this.#newest.set(pop, { ...summary, resources: [], coRequested: [] });
  }

  /** The share of the requests for a resource that counts: each PoP's part with the share of that PoP. */
  shareOf(resource: ResourceDemand | undefined): number {
    let all = 0;
    let counted = 0;
    for (const { pop, total } of resource?.pops ?? []) {
      all += total;
      counted += total * (this.#shares.get(pop) ?? 1);
    }
    return all > 0 ? counted / all : 1;
  }

  /** Requests of all PoPs from demand time `from`, ms, for `lengthMs`; thousandths. */
  observed(key16: Key16, region: RegionId, from: number, lengthMs: number): number {
    return this.#recent.observed(key16, region, from, lengthMs);
  }

  /** Deletes counts that are too old to be compared with a forecast. `now` is demand time, ms. */
  forget(now: number, windowMs: number): void {
    this.#recent.forget(now, windowMs);
  }

  /** The members with the capacities that they reported last. */
  pops(members: readonly PlannerMember[], now: number): TargetPop[] {
    return members.flatMap(({ id, name, region }) => {
      const summary = this.#newest.get(id);
      if (!summary) return [];
      const { capacities, from, to } = summary;
      const isSilent = now - to > SILENT_WINDOWS * (to - from);
      return [
        { id, name, region, capacities: isSilent ? { ...capacities, state: 'sick' as const } : capacities },
      ];
    });
  }
}
