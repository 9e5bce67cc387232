import * as v from 'valibot';
import type { GainFigure, GainTally } from '../../../../protocol/admin/monitoring/gain-ledger.ts';
import {
  REPLICATION_KINDS,
  type ReplicationKind,
} from '../../../../protocol/placement/replication-accounts.ts';
import {
  bytes,
  counted,
  instant as formatInstant,
  percent,
  printable,
  span,
  table,
} from '../../../platform/terminal.ts';
import { listed } from '../../../platform/wording.ts';
import { choice, count, instant, list, number, text } from './fields.ts';
import { gaps } from './requests.ts';

export const WEEK_DAYS = 7;

/** The name under which the summary lists each kind of replication. */
const CAUSES: Readonly<Record<ReplicationKind, string>> = {
  demand: 'demand at other PoPs',
  burst: 'demand at other PoPs',
  companions: 'prefetching',
  parts: 'prefetching',
  segments: 'prefetching',
  dependencies: 'prefetching',
  trails: 'prefetching',
  forecast: 'forecasts',
  published: 'forecasts',
  announcement: 'announcements',
  purge: 'warming',
  join: 'warming',
  handover: 'warming',
};

const bySource = (description: string) =>
  v.pipe(
    v.object({ peerBytes: count('From other PoPs, bytes'), originBytes: count('From origins, bytes') }),
    v.description(description),
  );

const figures = {
  requests: count('Client requests'),
  waitMs: count(
    'Time that clients did wait at the PoP, ms: for the headers of a response, and for the body of a miss',
  ),
  savedMs: count('Estimate of the time that they would also have waited without replication, ms'),
  savedShare: number('`savedMs` ÷ (`waitMs` + `savedMs`)'),
  kinds: list(
    v.object({
      kind: choice(REPLICATION_KINDS, 'Reason for the replicas, as in `accuracy`'),
      savedMs: count('Its part of `savedMs`'),
    }),
    'The kinds of replication that have saved time, the greatest first',
  ),
  costs: v.optional(
    list(
      v.object({
        kind: choice(REPLICATION_KINDS, 'Reason for the replicas'),
        unusedBytes: count('Size of its replicas, less that of those that got their first request, bytes'),
      }),
      'The kinds of replication that have cost bytes, the greatest first',
    ),
  ),
  uses: count('Proactive replicas that got their first request'),
  replicated: bySource('What replication fetched'),
  replaced: bySource(
    'What the misses would have fetched that these first requests replaced. The difference is the cost',
  ),
  originBytes: count('All data received from origins, bytes'),
  ready: v.optional(
    v.pipe(
      v.object({
        files: count('Their number, counted at each PoP'),
        requests: count('Requests that are forecast or announced for them'),
      }),
      v.description('Fresh replicas that wait for their first request now; only in a period that ends today'),
    ),
  ),
  preloads: v.optional(
    v.pipe(
      v.object({
        files: count('Files that are held now, counted at each PoP; only in a period that ends today'),
        uses: count('Files that got their first hit'),
        savedMs: count(
          'Estimate of the time that these clients would have waited for the headers of a miss, ms',
        ),
      }),
      v.description('Preloads, which are no part of the gain and cost of replication'),
    ),
  ),
};
type Figures = v.InferOutput<v.ObjectSchema<typeof figures, undefined>>;

const period = v.object({
  start: instant('Start of its first day, UTC'),
  days: count('Its length, days'),
  ...figures,
});

export const gainResult = v.object({
  summary: text('`total` in a few sentences; the wording may change'),
  total: v.pipe(
    period,
    v.description('Sums over all days up to now, and all sites or the one that was asked for'),
  ),
  sites: list(
    v.object({ site: text('Id of the site'), ...figures }),
    'The same for each site, the busiest first',
  ),
  siteCount: count('Number of sites in `total`'),
  days: list(period, 'The same for each day, oldest first'),
  weeks: list(period, 'The same for each seven days, oldest first. The last week ends today'),
  unreachable: gaps.unreachable,
});
export type Gain = v.InferOutput<typeof gainResult>;

export interface GainQuery {
  readonly site?: string | undefined;
  readonly days: number;
  readonly limit: number;
}

export function gainFigures(tally: GainTally): Figures {
  const of = (figure: GainFigure) => Math.round(tally[figure] ?? 0);
  const kinds = REPLICATION_KINDS.map((kind) => ({ kind, savedMs: of(kind) }))
    .filter(({ savedMs }) => savedMs > 0)
    .sort((a, b) => b.savedMs - a.savedMs);
  const savedMs = Math.min(
    Number.MAX_SAFE_INTEGER,
    kinds.reduce((sum, one) => sum + one.savedMs, 0),
  );
  return {
    requests: of('requests'),
    waitMs: of('waitMs'),
    savedMs,
    savedShare: savedMs / (of('waitMs') + savedMs || 1),
    kinds,
    costs: REPLICATION_KINDS.map((kind) => ({ kind, unusedBytes: of(`${kind}Bytes`) - of(`${kind}Used`) }))
      .filter(({ unusedBytes }) => unusedBytes > 0)
      .sort((a, b) => b.unusedBytes - a.unusedBytes),
    uses: of('uses'),
    replicated: { peerBytes: of('replicatedPeerBytes'), originBytes: of('replicatedOriginBytes') },
    replaced: { peerBytes: of('replacedPeerBytes'), originBytes: of('replacedOriginBytes') },
    originBytes: of('originBytes'),
    ready: { files: of('readyFiles'), requests: of('readyRequests') },
    preloads: { files: of('preloadFiles'), uses: of('preloadUses'), savedMs: of('preloadSavedMs') },
  };
}

/** Returns the bytes that were fetched in addition to those without replication. Negative values were spared. */
const extraOf = ({ replicated, replaced }: Figures) => ({
  peerBytes: replicated.peerBytes - replaced.peerBytes,
  originBytes: replicated.originBytes - replaced.originBytes,
});

/** Says what replication has gained and cost, what waits for its clients, and what preloads have saved. */
export function gainSummary(all: Figures): string {
  const { replicated, uses } = all;
  const [gained, ready, preloaded] = [gainOf(all), readyOf(all), preloadsOf(all)];
  const hasReplicated = replicated.peerBytes + replicated.originBytes + uses > 0;
  const nothing = hasReplicated
    ? 'Nothing was gained: clients waited as long as without replication.'
    : !preloaded && 'Nothing was gained, because nothing was replicated ahead of a request.';
  const sentences = [gained ?? ready ?? nothing, hasReplicated && costOf(all), gained && ready, preloaded];
  return sentences.filter(Boolean).join(' ');
}

function readyOf({ ready }: Figures): string | undefined {
  if (!ready?.files) return undefined;
  const expected = counted(Number((ready.requests / ready.files).toPrecision(2)), 'expected request');
  return ready.files === 1
    ? `1 file is ready for ${expected}.`
    : `${ready.files} files are ready for ${expected} each.`;
}

function preloadsOf({ preloads }: Figures): string | undefined {
  const { files = 0, uses = 0, savedMs = 0 } = preloads ?? {};
  if (uses > 0)
    return `Preloads made ${counted(uses, 'first request')} a hit, which saved about ${span(savedMs)}.`;
  return files > 0 ? `Preloads hold ${counted(files, 'file')}, without a hit so far.` : undefined;
}

/** Returns undefined if nothing was gained. An estimate deserves no decimals. */
function gainOf({ savedShare, savedMs, kinds }: Figures): string | undefined {
  // 100 % would mean that clients did not wait at all.
  const saved = Math.min(99, 100 * savedShare);
  const percentage = Math.round(saved);
  if (percentage === 0) return undefined;
  const causes = [...Map.groupBy(kinds, ({ kind }) => CAUSES[kind])]
    .map(([cause, some]) => ({
      cause,
      points: Math.round((saved * some.reduce((sum, one) => sum + one.savedMs, 0)) / savedMs),
    }))
    .sort((a, b) => b.points - a.points)
    .filter(({ points }, index) => points > 0 || index === 0);
  const parts = causes.map(
    ({ cause, points }, index) => `${index === 0 ? counted(points, 'point') : points} through ${cause}`,
  );
  const how =
    causes.length > 1 ? `: ${new Intl.ListFormat('en').format(parts)}` : `, through ${causes[0]?.cause}`;
  return `Clients waited about ${percentage} % less than without replication${how}.`;
}

function costOf(all: Figures): string {
  const { peerBytes, originBytes } = extraOf(all);
  const change = (amount: number) =>
    amount === 0 ? 'nothing more' : `${bytes(Math.abs(amount))} ${amount > 0 ? 'more' : 'less'}`;
  const without = all.originBytes - originBytes;
  const share = originBytes !== 0 && without > 0 ? ` (${percent(Math.abs(originBytes) / without)})` : '';
  const causes = [...Map.groupBy(all.costs ?? [], ({ kind }) => CAUSES[kind])]
    .map(([cause, some]) => ({ cause, size: some.reduce((sum, one) => sum + one.unusedBytes, 0) }))
    .sort((a, b) => b.size - a.size)
    .map(({ cause, size }) => `${bytes(size)} through ${cause}`);
  const why =
    causes.length > 0 && Math.max(originBytes, peerBytes) > 0
      ? ` The cost is in replicas that no client has requested yet: ${new Intl.ListFormat('en').format(causes)}.`
      : '';
  return `For that, origins sent ${change(originBytes)}${share}, and PoPs sent each other ${change(peerBytes)}.${why}`;
}

/** Formats rows of the account. `title` names the first column. */
export function gainTable(title: string, rows: readonly (readonly [name: string, Figures])[]): string {
  const signed = (amount: number) => `${amount > 0 ? '+' : amount < 0 ? '-' : ''}${bytes(Math.abs(amount))}`;
  return table(
    [title, '>requests', '>waited', '>time saved', '>less waiting', '>from origins', '>between PoPs'],
    rows.map(([name, one]) => [
      name,
      one.requests,
      span(one.waitMs),
      span(one.savedMs),
      percent(one.savedShare),
      signed(extraOf(one).originBytes),
      signed(extraOf(one).peerBytes),
    ]),
  );
}

export const dateOf = (start: number): string => formatInstant(start)?.slice(0, 10) ?? '';

/** Returns the summary, the sites if there are several, and the PoPs that are missing. */
export function gainLines({
  summary,
  total,
  sites,
  siteCount,
  unreachable,
}: Omit<Gain, 'days' | 'weeks'>): string[] {
  const time = total.days === 1 ? 'Today' : `In the last ${total.days} days`;
  const isOfPresent = /^(?:\d|Preloads hold)/.test(summary);
  const missing = `Not included, because unreachable: ${listed(unreachable)}.`;
  const rows = sites.map((one) => [one.site, one] as const);
  return [
    ...(isOfPresent ? summary : `${time}, ${summary.charAt(0).toLowerCase()}${summary.slice(1)}`)
      .split(/(?<=\.) /)
      .map(printable),
    ...(unreachable.length > 0 ? [printable(missing)] : []),
    ...(siteCount > 1 ? ['', gainTable('site', rows)] : []),
    ...(siteCount > sites.length
      ? [`${sites.length} of ${siteCount} sites; \`presage gain --limit N\` lists more.`]
      : []),
  ];
}
