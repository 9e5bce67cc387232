import type { Checks } from '../api.ts';
import { counted, duration, number } from './format.ts';
import { html, type MarkupContent } from './markup.ts';
import { type Column, marked, note, prose, type Row, section, siteLink, table } from './parts.ts';
import { query } from './query.ts';

type Finding = Checks['trials'][number]['findings'][number];

/** Maximum number of rules in a table, and of the findings of one. */
const ROWS_MAX = 20;
const FINDINGS_MAX = 3;

const SHADOW_COLUMNS: readonly Column[] = [
  ['Rule'],
  ['Would have saved', 'named'],
  ['Would have differed', 'named'],
  ['What to do'],
];
const SPOT_COLUMNS: readonly Column[] = [
  ['Rule'],
  ['Checked', 'named'],
  ['Out of date', 'named'],
  ['Differed', 'named'],
];

/** The rules in shadow mode and the spot checks of a site. Without one, those of all sites that need attention. */
export function checkSections(site?: string): MarkupContent {
  const { result } = query('checks', site === undefined ? {} : { site });
  if (!result) return false;
  const { trials, spotChecks, unreachable } = result;
  const spots = spotChecks.filter(
    ({ findings }) => site !== undefined || findings.some((one) => one.isProblem),
  );
  const extent = unreachable.length > 0 ? `Without ${unreachable.join(', ')}.` : 'At all PoPs.';
  const shown = (title: string, columns: readonly Column[], rows: readonly Row[]) =>
    rows.length > 0 && section(title, extent, table('checks', columns, rows.slice(0, ROWS_MAX)));
  return [
    shown('Rules in shadow mode', SHADOW_COLUMNS, trials.map(shadowRow)),
    shown('Spot checks', SPOT_COLUMNS, spots.map(spotRow)),
  ];
}

function shadowRow(row: Checks['trials'][number]): Row {
  const { site, rule, verdict, requests, savedHits, savedMs, compared, different, findings, advice } = row;
  const result = verdict.replace('-', ' ');
  return {
    cells: [
      [
        siteLink(site, `${site}: ${rule}`),
        note(verdict === 'safe' || verdict === 'early' ? result : marked('warning', result)),
        row.untested.length > 0 && note(`not tested: ${row.untested.join(', ')}`),
      ],
      [`${number(savedHits)} of ${counted(requests, 'request')}`, note(`${duration(savedMs)} of waiting`)],
      [
        `${number(different)} of ${counted(compared, 'response')}`,
        row.urls > 0 && note(`At least ${counted(row.urls, 'URL')} at ${counted(row.pops, 'PoP')}.`),
        row.uncomparedUrls > 0 &&
          note(
            html`Not compared: ${counted(row.uncomparedUrls, 'URL')}, such as <code>${row.uncomparedExamples[0]}</code>.`,
          ),
        findingNotes(findings),
      ],
      prose(advice),
    ],
  };
}

function spotRow({
  site,
  rule,
  compared,
  different,
  outdatedShare,
  findings,
}: Checks['spotChecks'][number]): Row {
  const name = siteLink(site, `${site}: ${rule ?? 'lifetimes of the origin'}`);
  return {
    cells: [
      findings.some(({ isProblem }) => isProblem) ? marked('warning', name) : name,
      counted(compared, 'hit'),
      `${Math.round(100 * outdatedShare)}\u00a0%`,
      [number(different), findingNotes(findings)],
    ],
  };
}

const findingNotes = (findings: readonly Finding[]): MarkupContent =>
  findings.slice(0, FINDINGS_MAX).map(({ pattern, what, examples, remedy }) =>
    note(html`Responses for <code>${pattern}</code> ${what}, such as <code>${examples[0]}</code>.
      ${remedy !== null && html`Rule to add: <code>${remedy}</code>`}`),
  );
