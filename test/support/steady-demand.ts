import type { PlannerOptions } from '../../forecasting/planner/planner.ts';
import { previewCharter } from '../../node/cluster/standalone.ts';
import { loadConfig } from '../../node/config/config.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../protocol/core/ids.ts';
import { HISTORY_BYTES } from '../../protocol/demand/history.ts';
import type { Summary } from '../../protocol/demand/summary.ts';

const self = `12D3KooW${'a'.repeat(44)}` as PopId;
const region = 'local' as RegionId;
const REGIONS = [region, 'eu', 'us', 'asia'] as RegionId[];
/** Requests per file, region and minute: enough for a time series. */
const COUNT = 30;

/** The planner of a single PoP. */
export const PLANNER: PlannerOptions = {
  self,
  region,
  charter: previewCharter(loadConfig({ flags: { region, origin: 'http://o.example' } })),
  charterHash: '',
  members: [{ id: self, name: 'a', region }],
  historyBytes: HISTORY_BYTES,
};

/** Its summary of a minute in which four regions request each file. */
export const steadyMinute = (minute: number, files: number): Summary => ({
  pop: self,
  sequence: minute + 1,
  from: Date.UTC(2026, 0, 1, 0, minute),
  to: Date.UTC(2026, 0, 1, 0, minute + 1),
  requests: files * REGIONS.length * COUNT,
  bytes: files * REGIONS.length * COUNT,
  tail: { requests: 0, bytes: 0 },
  capacities: { storageBudgetMiB: 10, storageFreeMiB: 10, fillKiBps: 100, load: 0, state: 'up' },
  resources: Array.from({ length: files }, (_, file) => ({
    key16: file.toString(16).padStart(32, '0') as Key16,
    site: 'default' as SiteId,
    size: 1,
    kind: 1,
    group: 1,
    clients: [1, 0],
    regions: REGIONS.map((region) => ({ region, count: COUNT, bytes: COUNT })),
  })),
  rateSums: [],
  coRequested: [],
});
