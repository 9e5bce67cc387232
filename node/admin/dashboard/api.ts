import type { Changes } from '../rpc/methods/changes.ts';
import type { HistoryResult } from '../rpc/methods/history.ts';
import type { Overview } from '../rpc/methods/overview.ts';
import type { SitesResult as Sites } from '../rpc/methods/sites.ts';
import type { Spread } from '../rpc/methods/spread.ts';
import type { TailResult as Tail, TailQuery } from '../rpc/methods/tail.ts';
import type { TopResult as Top } from '../rpc/methods/top.ts';
import type { CheckResults as Checks } from '../rpc/results/checks.ts';
import type { Gain } from '../rpc/results/gain.ts';
import type { PreloadProgress } from '../rpc/results/preload-progress.ts';

export type { OverviewProblem, PopRow } from '../rpc/methods/overview.ts';
export type { Changes, Checks, Gain, HistoryResult, Overview, PreloadProgress, Sites, Spread, Tail, Top };

interface Named {
  readonly name: string;
}

export interface PurgeRow {
  readonly at: number;
  readonly kind: 'url' | 'tag' | 'prefix' | 'site';
  readonly target: string;
  readonly soft: boolean;
  readonly by: string;
  readonly acknowledged: readonly (Named & { readonly afterMs: number | null })[];
  readonly missing: readonly Named[];
  readonly drained: readonly Named[];
}

/**
 * The part of the RPC that the dashboard uses. Importing all methods would make the type check of the browser code load
 * the whole daemon, so a test checks that these types match.
 */
export interface Api {
  overview: { params: Record<string, never>; result: Overview };
  history: { params: { pop?: string; spanMs: number }; result: HistoryResult };
  sites: { params: { site?: string; match?: string; limit?: number; spanMs: number }; result: Sites };
  gain: { params: { site?: string; limit: number }; result: Gain };
  top: {
    params: { by: Top['by']; site?: string; match?: string; limit: number; spanMs?: number };
    result: Top;
  };
  tail: { params: TailQuery; result: Tail };
  checks: { params: { site?: string }; result: Checks };
  spread: { params: { resource?: string }; result: { resources: Spread[] } };
  purges: { params: { limit: number }; result: { purges: PurgeRow[]; unreachable: string[] } };
  changes: { params: Record<string, never>; result: Changes };
  'release.list': {
    params: Record<string, never>;
    result: { releases: { id: string; state: 'active' | 'cancelled' | 'ended' }[] };
  };
  'release.show': { params: { id: string }; result: PreloadProgress };
  explain: { params: { resource: string }; result: { key: string; answer: string } };
  purge: {
    params: { url?: string; tag?: string; prefix?: string; soft: boolean; dryRun?: boolean };
    result: { target: string; warning?: string | undefined };
  };
  announce: { params: { url: string; at: number; expect?: number; region?: string }; result: unknown };
  drain: { params: { pop: string; reason: string; forMs?: number; wait: false }; result: unknown };
  undrain: { params: { pop: string }; result: unknown };
}
