import { POPS } from './pops.ts';
import type { PopSample, Sample } from './sampler.ts';
import { type Run, type Verdict, WARM_UP, whole } from './verdict.ts';

/** Lines by name. Undefined values leave a gap. */
type Lines = Record<string, (sample: Sample) => number | undefined>;

const byPop = (field: Exclude<keyof PopSample, 'threadHeaps'>): Lines =>
  Object.fromEntries(POPS.map((pop) => [`pop${pop}`, ({ pops }) => pops[pop]?.[field]]));

const PLOTS: Record<string, Lines> = {
  'Heap after garbage collection, MiB': byPop('heap'),
  'Resident memory, MiB': byPop('resident'),
  'Responses per second': {
    PoPs: ({ responses, seconds }) => responses / seconds,
    control: ({ controlResponses, seconds }) => controlResponses / seconds,
  },
  'Hit ratio, %': { '': ({ hits, responses }) => (100 * hits) / responses },
  'Response time, ms': { median: ({ medianMs }) => medianMs, p99: ({ p99Ms }) => p99Ms },
  'Failed requests per second': { '': ({ clientErrors, seconds }) => clientErrors / seconds },
  'Slowest purge that all PoPs acknowledged, ms': { '': ({ slowestPurgeMs }) => slowestPurgeMs },
  'Stored content, MiB': byPop('stored'),
  'Buffers, MiB': byPop('buffers'),
  'Open files and sockets': byPop('openFiles'),
  'Decided height': byPop('height'),
  'Load average of the machine per core': { '': ({ load }) => load },
};

const STYLE = `
:root { color-scheme: light dark; font: 15px/1.5 system-ui, sans-serif }
body { max-width: 76rem; margin: 2rem auto; padding: 0 1rem }
table { border-collapse: collapse; display: block; overflow-x: auto }
th, td { text-align: left; vertical-align: top; padding: .2rem 1.5rem .2rem 0; border-bottom: 1px solid #8884 }
td:not(:nth-child(3)) { white-space: nowrap }
.plots { display: grid; grid-template-columns: repeat(auto-fit, minmax(min(30rem, 100%), 1fr)); gap: 1.5rem }
figure { margin: 0 } figcaption span { margin-left: .5rem; white-space: nowrap }
text { font-size: 11px; fill: currentColor } rect { fill: #8883 } line { stroke: #8886 }
path { fill: none; stroke: currentColor; stroke-linecap: round; stroke-linejoin: round }
.line0 { color: light-dark(#006f7a, #4fc3cd); stroke-width: 2.2 } .line1 { color: light-dark(#8a5200, #efb55a) }
.line2 { color: light-dark(#7a3fb0, #c9a2f0) } .line3 { color: light-dark(#586466, #9dabad) }
.failed { color: light-dark(#b3161b, #ff8f85); font-weight: bold }`;

/** Formats seconds as `minutes:seconds`. */
export const clockTime = (seconds: number): string =>
  `${Math.floor(seconds / 60)}:${String(Math.floor(seconds % 60)).padStart(2, '0')}`;

const escaped = (text: string) => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
const row = (cells: readonly string[], isFailed: boolean) =>
  `<tr${isFailed ? ' class="failed"' : ''}>${cells.map((cell) => `<td>${escaped(cell)}`).join('')}`;

/** Returns the report as one HTML page that loads nothing. */
export function page(run: Run, { result, checks }: Verdict, conditions: string): string {
  const failures = run.failures
    .toSorted((a, b) => (a.cause ?? '').localeCompare(b.cause ?? '') || a.source.localeCompare(b.source))
    .map(({ cause, source, kind, count, first }) =>
      row([cause ?? 'unexplained', source, kind, whole(count), clockTime(first.since)], !cause),
    );
  return `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Soak test ${result}</title><style>${STYLE}</style>
<h1 class="${result}">Soak test ${result} after ${clockTime(run.seconds)} minutes</h1>
<p>${escaped(conditions)}</p>
<table>${checks.map((check) => row([check.name, check.result, check.evidence], check.result === 'failed')).join('\n')}</table>
<h2>Over time</h2>
<p>Time is in minutes. The dashed line ends the warm-up. Gray bands are disruptions: <b>c</b>rash, <b>p</b>artition,
<b>d</b>rain, <b>r</b>estart and <b>o</b>rigin outage. pop0 is never restarted.</p>
<div class="plots">${Object.entries(PLOTS)
    .map(([title, lines]) => plot(title, lines, run))
    .join('\n')}</div>
<h2>Errors by cause</h2>
<p>Errors from a log or a metric happened inside a PoP. The file errors.jsonl has the details.</p>
<table><tr><th>cause<th>source<th>error<th>count<th>first at${failures.join('\n')}</table></html>\n`;
}

/** Returns round values from 0 to at least `max`. */
function ticks(max: number): number[] {
  const power = 10 ** Math.floor(Math.log10(max / 5));
  const step = power * ([1, 2, 5].find((factor) => factor * power * 7 >= max) ?? 10);
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, index) =>
    Number((index * step).toPrecision(3)),
  );
}

function plot(title: string, lines: Lines, { samples, disruptions, seconds }: Run): string {
  const [left, right, top, bottom] = [46, 570, 18, 180];
  const levels = ticks(
    Math.max(1, ...Object.values(lines).flatMap((read) => samples.map((sample) => read(sample) || 0))),
  );
  const x = (at: number) => Math.round(left + ((right - left) * at) / Math.max(1, seconds));
  const y = (value: number) => (bottom - ((bottom - top) * value) / Math.max(...levels)).toFixed(1);
  const bands = disruptions.map(
    ({ kind, pop, from, to = seconds }) =>
      `<rect x="${x(from)}" y="${top}" width="${Math.max(1, x(to) - x(from))}" height="${bottom - top}">
<title>${kind}${pop === undefined ? '' : ` of pop${pop}`}</title></rect><text x="${x(from)}" y="${top - 5}">${kind[0]}</text>`,
  );
  const grid = levels.map(
    (level) => `<line x1="${left}" x2="${right}" y1="${y(level)}" y2="${y(level)}"/>
<text x="${left - 6}" y="${y(level)}" dy="4" text-anchor="end">${level}</text>`,
  );
  const times = ticks(Math.max(1, seconds) / 60)
    .filter((minute) => minute * 60 <= seconds)
    .map((minute) => `<text x="${x(minute * 60)}" y="${bottom + 16}" text-anchor="middle">${minute}</text>`);
  const paths = Object.values(lines).map((read, line) => {
    const values = samples.map((sample) => read(sample) ?? Number.NaN);
    const steps = samples.map(({ at }, index) =>
      Number.isFinite(values[index])
        ? `${Number.isFinite(values[index - 1]) ? 'L' : 'M'}${x(at)} ${y(values[index] ?? 0)}h0`
        : '',
    );
    return `<path class="line${line}" d="${steps.join('')}"/>`;
  });
  const warm = x(WARM_UP * seconds);
  const legend = Object.keys(lines).map((name, line) => name && `<span class="line${line}">━ ${name}</span>`);
  return `<figure><figcaption><b>${title}</b> ${legend.join(' ')}</figcaption>
<svg viewBox="0 0 580 200" role="img" aria-label="${title}">${[...bands, ...grid, ...times, ...paths.reverse()].join('')}
<path d="M${warm} ${top}V${bottom}" stroke-dasharray="3 4"/></svg></figure>`;
}
