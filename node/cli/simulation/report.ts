import { bytes, percent, span, table } from '../../platform/terminal.ts';
import type { ReplayOutcome } from './comparison.ts';
import { WITHOUT_FORECASTS } from './foresight.ts';

/** Share by which the latency may exceed that of the largest storage, for a size to count as large enough. */
const ENOUGH = 0.01;

const outcomeOf = (
  outcomes: readonly ReplayOutcome[],
  policy: string,
  storage: number,
): ReplayOutcome | undefined =>
  outcomes.find((outcome) => outcome.policy === policy && outcome.storage === storage);

/** `31 % less` or `4 % more`. */
function difference(value: number, base: number): string {
  const share = Math.round(100 * (value / Math.max(1e-9, base) - 1));
  return share === 0 ? 'as much' : `${Math.abs(share)} % ${share < 0 ? 'less' : 'more'}`;
}

/** Splits the change in waiting into its causes, because two of them need no prediction. */
function causes(outcomes: readonly ReplayOutcome[], storage: number): string[] {
  const [separate, ...steps] = ['reactive-lru', 'no-parents', 'cooperative', 'presage'].map(
    (policy) => outcomeOf(outcomes, policy, storage)?.latencyMs.mean,
  );
  if (!separate || steps.includes(undefined)) return [];
  const [held = 0, parents = 0, all = 0] = steps.map((ms = 0) => Math.round(100 * (1 - ms / separate)));
  if (held === 0 && parents === 0 && all === 0) return [];
  return [
    `Of the waiting at ordinary caches, fetching through a parent saves ${parents - held} %, ` +
      `fetching what other PoPs store ${held} %, and Presage's replication and eviction ${all - parents} %.`,
  ];
}

/** Summarizes the comparison in sentences for the operator. */
export function verdict(outcomes: readonly ReplayOutcome[]): string[] {
  const storages = [...new Set(outcomes.map(({ storage }) => storage))].sort((a, b) => a - b);
  const sentences = storages.flatMap((storage) => {
    const presage = outcomeOf(outcomes, 'presage', storage);
    const separate = outcomeOf(outcomes, 'reactive-lru', storage);
    const cooperative = outcomeOf(outcomes, 'cooperative', storage);
    if (!presage || !separate || !cooperative) return [];
    const wait = difference(presage.latencyMs.mean, separate.latencyMs.mean);
    const origin = difference(presage.originBytes, separate.originBytes);
    const peers = difference(presage.latencyMs.mean, cooperative.latencyMs.mean);
    const gdsf = outcomeOf(outcomes, 'gdsf', storage);
    const bySize = gdsf
      ? ` If those evicted by GDSF, clients would wait ${difference(presage.latencyMs.mean, gdsf.latencyMs.mean)} with Presage.`
      : '';
    const { startMs } = presage;
    return [
      `With ${bytes(storage)} per PoP, clients would wait ${wait}, and the origin would send ${origin}.`,
      ...causes(outcomes, storage),
      `Against caches that already fetch from each other, clients would wait ${peers}.${bySize}`,
      ...(startMs
        ? [`Audio and video would start after ${startMs.mean} ms instead of ${separate.startMs?.mean} ms.`]
        : []),
    ].join(' ');
  });
  const largest = outcomeOf(outcomes, 'presage', storages.at(-1) ?? 0);
  const enough = storages.find((storage) => {
    const ms = outcomeOf(outcomes, 'presage', storage)?.latencyMs.mean ?? Number.POSITIVE_INFINITY;
    return largest !== undefined && ms <= largest.latencyMs.mean * (1 + ENOUGH);
  });
  if (storages.length > 1 && enough !== undefined && enough !== storages.at(-1))
    sentences.push(`More than ${bytes(enough)} per PoP gains nothing.`);
  return sentences;
}

export function textReport(outcomes: readonly ReplayOutcome[]): string {
  const hasStarts = outcomes.some(({ startMs }) => startMs);
  const titles = [
    '>storage',
    'policy',
    '>mean ms',
    '>p95 ms',
    ...(hasStarts ? ['>start ms'] : []),
    '>hits',
    '>bytes hit',
    '>cold misses',
    '>avoided',
    '>origin',
    '>its requests',
    '>peers',
    '>replicated',
    '>unused',
  ];
  const rows = outcomes.map((outcome) => [
    bytes(outcome.storage),
    outcome.policy,
    outcome.latencyMs.mean,
    outcome.latencyMs.p95,
    ...(hasStarts ? [outcome.startMs?.mean ?? ''] : []),
    percent(outcome.hitRatio),
    percent(outcome.byteHitRatio),
    outcome.coldMisses,
    outcome.coldMissesAvoided,
    bytes(outcome.originBytes),
    outcome.originRequests,
    bytes(outcome.peerBytes),
    bytes(outcome.prefetchedBytes),
    percent(outcome.wastedBytes / outcome.prefetchedBytes),
  ]);
  return [table(titles, rows), ...contributionsTable(outcomes), ...aftermathTable(outcomes)].join('\n\n');
}

/** What each source of foresight has saved. Forecasts serve several of them, so only leaving them out shows theirs. */
function contributionsTable(outcomes: readonly ReplayOutcome[]): string[] {
  const ours = outcomes.filter(({ policy }) => policy === 'presage');
  const rows = ours.flatMap(({ storage, contributions = [] }) =>
    contributions.map(({ kind, copies, bytes: size, uses, usedBytes, savedMs }) => [
      bytes(storage),
      kind,
      copies,
      uses,
      bytes(size),
      // Replicas from the warm-up may be used after it.
      percent(Math.max(0, 1 - usedBytes / size)),
      span(savedMs),
    ]),
  );
  const forecasts = ours.flatMap(({ storage, latencyMs: { mean } }) => {
    const without = outcomeOf(outcomes, WITHOUT_FORECASTS, storage)?.latencyMs.mean;
    return without === undefined
      ? []
      : [
          `With ${bytes(storage)} per PoP, clients would wait ${mean} ms with forecasts, and ${without} ms without.`,
        ];
  });
  const titles = ['>storage', 'replicas for', '>replicas', '>used', '>replicated', '>unused', '>time saved'];
  const copies = rows.length === 0 ? [] : ['What Presage replicated before a request:', table(titles, rows)];
  return [...copies, forecasts.join('\n')].filter((text) => text !== '');
}

function aftermathTable(outcomes: readonly ReplayOutcome[]): string[] {
  const rows = outcomes.flatMap(({ storage, policy, aftermath }) =>
    aftermath ? [[bytes(storage), policy, aftermath.meanMs, percent(aftermath.hitRatio)]] : [],
  );
  if (rows.length === 0) return [];
  const title = 'In the hour after each purge, and in the first hour of each new PoP:';
  return [title, table(['>storage', 'policy', '>mean ms', '>hits'], rows)];
}

const escapeHtml = (text: string): string =>
  text.replace(/[&<>"]/g, (letter) => `&#${letter.charCodeAt(0)};`);

/** Width and height of a plot, and the room for its labels, px. */
const PLOT = { width: 620, height: 300, left: 60, right: 130, top: 20, bottom: 40 };
const COLORS = [
  '#888',
  '#111',
  '#c60',
  '#06c',
  '#393',
  '#a3a',
  '#d22',
  '#777',
  '#bbb',
  '#099',
  '#960',
  '#c69',
];

/** A plot of one figure of each policy over the storage sizes, which are evenly spaced. */
function plot(
  title: string,
  outcomes: readonly ReplayOutcome[],
  figureOf: (outcome: ReplayOutcome) => number,
): string {
  const storages = [...new Set(outcomes.map(({ storage }) => storage))].sort((a, b) => a - b);
  const policies = [...new Set(outcomes.map(({ policy }) => policy))];
  const most = Math.max(1e-9, ...outcomes.map(figureOf));
  const { width, height, left, right, top, bottom } = PLOT;
  const x = (index: number) => left + ((width - left - right) * (index + 0.5)) / Math.max(1, storages.length);
  const y = (value: number) => height - bottom - ((height - top - bottom) * value) / most;
  const grid = [0, 0.25, 0.5, 0.75, 1].map((share) => {
    const at = y(share * most);
    const label = Number((share * most).toPrecision(3));
    return (
      `<line x1="${left}" x2="${width - right}" y1="${at}" y2="${at}" stroke="#ddd"/>` +
      `<text x="${left - 6}" y="${at + 4}" text-anchor="end">${label}</text>`
    );
  });
  const names = storages.map(
    (storage, index) =>
      `<text x="${x(index)}" y="${height - bottom + 18}" text-anchor="middle">${bytes(storage)}</text>`,
  );
  const lines = policies.map((policy, index) => {
    const points = storages.map((storage, place) => {
      const outcome = outcomeOf(outcomes, policy, storage);
      return `${x(place).toFixed(1)},${y(outcome ? figureOf(outcome) : 0).toFixed(1)}`;
    });
    const color = COLORS[index % COLORS.length];
    const marks = points.map(
      (point) => `<circle cx="${point.replace(',', '" cy="')}" r="3" fill="${color}"/>`,
    );
    return (
      `<polyline points="${points.join(' ')}" fill="none" stroke="${color}" ` +
      `stroke-width="${policy === 'presage' ? 3 : 1.5}"/>${marks.join('')}` +
      `<text x="${width - right + 10}" y="${top + 14 + 18 * index}" fill="${color}">${escapeHtml(policy)}</text>`
    );
  });
  return (
    `<figure><figcaption>${escapeHtml(title)}</figcaption>` +
    `<svg viewBox="0 0 ${width} ${height}" role="img" aria-label="${escapeHtml(title)}">` +
    `${grid.join('')}${names.join('')}${lines.join('')}</svg></figure>`
  );
}

/** The report as one HTML page without scripts or references to other files. */
export function htmlReport(subject: string, outcomes: readonly ReplayOutcome[]): string {
  const mib = (size: number) => size / 2 ** 20;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Presage: simulation</title>
<style>
  body { font: 15px/1.5 system-ui, sans-serif; max-width: 75rem; margin: 2rem auto; padding: 0 1rem; }
  figure { display: inline-block; width: min(100%, 37rem); margin: 1rem 0; }
  figcaption { font-weight: 600; }
  svg { width: 100%; font-size: 11px; }
  pre { overflow-x: auto; }
</style>
<h1>What Presage would have done for this traffic</h1>
<p>${escapeHtml(subject)}</p>
${verdict(outcomes)
  .map((sentence) => `<p><strong>${escapeHtml(sentence)}</strong></p>`)
  .join('\n')}
${plot('Mean latency, ms', outcomes, ({ latencyMs }) => latencyMs.mean)}
${plot('Hit ratio, %', outcomes, ({ hitRatio }) => 100 * hitRatio)}
${plot('Sent by the origin, MiB', outcomes, ({ originBytes }) => mib(originBytes))}
${plot('Replicated in advance, MiB', outcomes, ({ prefetchedBytes }) => mib(prefetchedBytes))}
<pre>${escapeHtml(textReport(outcomes))}</pre>
</html>
`;
}
