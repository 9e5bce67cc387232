import { median } from '../../statistics.ts';
import { markdown } from '../table.ts';
import { type Outcome, type Plan, type Sample, VISITS } from './plan.ts';

const FIGURES = { paint: 'largest paint', blocking: 'last blocking file' };
type Figure = keyof typeof FIGURES;

/** Takes the median of the rounds for each page and visit of a contender, and returns their geometric mean, ms. */
export function timeOf(samples: readonly Sample[], name: string | undefined, figure: Figure): number {
  const own = samples.filter((sample) => sample.name === name);
  const cases = [...Map.groupBy(own, ({ page, visit }) => `${page} ${visit}`).values()];
  const logs = cases.map((rounds) => Math.log(median(rounds.map((sample) => sample[figure]))));
  return Math.round(Math.exp(logs.reduce((sum, log) => sum + log, 0) / logs.length));
}

export const firstVisits = (samples: readonly Sample[]): Sample[] =>
  samples.filter(({ visit }) => visit !== 'returning');

/** Returns the times of all contenders, and those of the first one divided by each of the others. */
function timesOf(
  { entrants, visits }: Plan,
  title: string,
  samples: readonly Sample[],
  figure: Figure,
): string {
  const columns = [
    ...visits.map((visit) => samples.filter((sample) => sample.visit === visit)),
    firstVisits(samples),
  ];
  const names = entrants.map(({ name }) => name);
  const [first, ...others] = names;
  const row = (label: string, digits: number, cell: (some: readonly Sample[]) => number) => [
    label,
    ...columns.map((some) => (some.length > 0 ? cell(some).toFixed(digits) : '')),
  ];
  return markdown(
    [`${title}: ${FIGURES[figure]}, ms`, ...visits.map((visit) => VISITS[visit].title), 'all first visits'],
    [
      ...names.map((name) => row(name, 0, (some) => timeOf(some, name, figure))),
      ...others.map((name) =>
        row(`${first} ÷ ${name}`, 2, (some) => timeOf(some, first, figure) / timeOf(some, name, figure)),
      ),
    ],
  );
}

/** Lists each file once that failed, or was larger than the origin would have sent it. */
function faultsOf(samples: readonly Sample[]): string {
  const faults = new Map<string, string>();
  for (const { name, visit, files } of samples)
    for (const { path, status, bytes, originBytes } of files) {
      const file = `${name}, ${path.replace(/^\/\w+/, '')}`;
      if (status >= 400) faults.set(file, `status ${status} (${visit})`);
      else if (bytes > originBytes)
        faults.set(file, `${bytes} bytes, but ${originBytes} from the origin (${visit})`);
    }
  const lines = [...faults].map(([file, fault]) => `- ${file}: ${fault}\n`);
  return lines.sort().join('') || "No response was an error, or larger than the origin's own.\n";
}

/** Returns the outcome as Markdown: each page, then all pages together. */
export function tablesOf(plan: Plan, { samples, traffic, conditions }: Outcome): string {
  const pages = plan.pages.length > 1 ? [...Map.groupBy(samples, ({ page }) => page)] : [];
  const megabytes = traffic.map(({ name, origin, peers }) => [
    name,
    ...[origin, peers].map((bytes) => (bytes / 1e6).toFixed(2)),
  ]);
  return [
    ...pages.map(([page, some]) => timesOf(plan, page, some, 'paint')),
    timesOf(plan, plan.link, samples, 'paint'),
    timesOf(plan, plan.link, samples, 'blocking'),
    markdown(['MB', 'from the origin', 'between PoPs'], megabytes),
    faultsOf(samples),
    `The processors were ${Math.round(100 * conditions.busy)} % busy, and packets up to ${conditions.lateMs + 1} ms late.\n`,
  ].join('\n');
}
