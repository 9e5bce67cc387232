import * as v from 'valibot';
import { SITES_MAX } from '../../cluster/charter/features.ts';
import { rows, text, uint } from '../../core/wire/schemas.ts';

/** Maximum number of findings, and of doubts, in a report, and length of each text. */
export const LISTED_MAX = 64;
export const TEXT_MAX = 512;

const count = (description: string) => v.pipe(uint(), v.description(description));
const words = (description: string) => v.pipe(text(4 * TEXT_MAX), v.description(description));
const site = words('Id of the site');

const finding = v.object({
  site,
  url: words('A URL that shows it, and what else its request needs'),
  before: words('What its clients get now'),
  after: words('What they would get'),
});
/** A harm that a change would do to clients. */
export type Finding = v.InferOutput<typeof finding>;
export type Harm = Pick<Finding, 'before' | 'after'>;

const cacheEffect = v.object({
  site,
  stored: count('Its responses that are in use'),
  setAside: count('Those that would be fetched again, unless the change is taken back'),
  deleted: count('Those that would be deleted, because the site no longer allows their PoP'),
  restored: count('Responses that an earlier change has set aside, and that would be used again'),
  isEstimate: v.pipe(v.boolean(), v.description('Whether the numbers come from a sample')),
});
export type CacheEffect = v.InferOutput<typeof cacheEffect>;

const entries = {
  played: count('Requests that were played under both versions'),
  fetched: count('Requests that origins got for that'),
  doubts: v.pipe(rows(words('Reason'), LISTED_MAX), v.description('What it could not show')),
  cache: v.pipe(rows(cacheEffect, 2 * SITES_MAX), v.description('The changed sites with stored responses')),
};

export const REHEARSAL = v.object({ ...entries, findings: rows(finding, LISTED_MAX) });
/** What one PoP has found. */
export type Rehearsal = v.InferOutput<typeof REHEARSAL>;

const pops = v.pipe(v.array(words('Name')), v.description('The PoPs that report it'));
export const REHEARSED = v.object({
  pops,
  ...entries,
  findings: v.pipe(v.array(v.object({ ...finding.entries, pops })), v.description('Harm to clients')),
});
/** What all PoPs have found. */
export type Rehearsed = v.InferOutput<typeof REHEARSED>;

export interface PopRehearsal {
  readonly name: string;
  /** Undefined if it has not replied, or its release cannot rehearse. */
  readonly rehearsal: Rehearsal | undefined;
}

export function sumOfRehearsals(all: readonly PopRehearsal[]): Rehearsed {
  const reports = all.flatMap(({ name, rehearsal }) => (rehearsal ? [{ name, ...rehearsal }] : []));
  const absent = all.filter(({ rehearsal }) => !rehearsal).map(({ name }) => name);
  const sum = <K extends string>(list: readonly Record<K, number>[], key: K) =>
    list.reduce((total, one) => total + one[key], 0);
  const findings = Map.groupBy(
    reports.flatMap((report) => report.findings.map((one) => ({ one, pop: report.name }))),
    ({ one }) => [one.site, one.before, one.after].join('\n'),
  );
  const cache = Map.groupBy(
    reports.flatMap((report) => report.cache),
    (one) => one.site,
  );
  return {
    pops: reports.map(({ name }) => name).sort(),
    played: sum(reports, 'played'),
    fetched: sum(reports, 'fetched'),
    findings: [...findings.values()].map((same) => ({
      ...same[0]!.one,
      pops: same.map(({ pop }) => pop).sort(),
    })),
    doubts: listedDoubts([
      ...(absent.length > 0 ? [`no rehearsal at ${absent.sort().join(', ')}: no reply`] : []),
      ...new Set(reports.flatMap(({ doubts }) => doubts)),
    ]),
    cache: [...cache].map(([id, same]) => ({
      site: id,
      stored: sum(same, 'stored'),
      setAside: sum(same, 'setAside'),
      deleted: sum(same, 'deleted'),
      restored: sum(same, 'restored'),
      isEstimate: same.some(({ isEstimate }) => isEstimate),
    })),
  };
}

/** Returns as many doubts as a report holds. The last one then says that there are more. */
export const listedDoubts = (doubts: string[]): string[] =>
  doubts.length > LISTED_MAX
    ? [
        ...doubts.slice(0, LISTED_MAX - 1),
        `at least ${doubts.length - LISTED_MAX + 1} more doubts are not listed`,
      ]
    : doubts;
