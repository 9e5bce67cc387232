import * as v from 'valibot';
import type { PreloadPop } from '../../../../actors/services/preload/parts.ts';
import type { Charter, Site } from '../../../../protocol/cluster/charter/charter.ts';
import type { RegionHours } from '../../../../protocol/cluster/charter/hours.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { PreloadPopReport } from '../../../../protocol/replication/preload/messages.ts';
import type { PreloadTerms } from '../../../../protocol/replication/preload/preload.ts';
import { copyingMs } from '../../../../protocol/replication/preload/schedule.ts';
import { bytes, span, table } from '../../../platform/terminal.ts';
import { popFields } from './delivery.ts';
import { choice, count, list, nullable } from './fields.ts';
import { absenceOf, type PreloadNeeds, targetsOf } from './preload.ts';

const VERDICTS = {
  'in-time': 'ok',
  late: 'too slow for the deadline: raise mirror.bandwidth, or the budget in the charter',
  'no-room': 'no room: raise storage.budget or storage.objects, or cancel a preload',
  unreachable: 'unreachable; it loads the files when it is back',
  drained: 'drained and unreachable; it is not awaited',
  incompatible: 'its version of Presage has no preloads: upgrade it',
} as const;
type Verdict = keyof typeof VERDICTS;

export const outlooks = list(
  v.object({
    ...popFields,
    verdict: choice(
      Object.keys(VERDICTS) as [Verdict, ...Verdict[]],
      'Whether the PoP can load the files in time',
    ),
    bytes: count('Bytes that it has yet to keep'),
    roomBytes: nullable(count('Free part of its storage for preloads')),
    copyingMs: nullable(
      count(
        'Time that it needs at its bandwidth limit for replication, including other open preloads, and at least `originMs`, ms',
      ),
    ),
  }),
  'What each target PoP can expect',
);
type Outlooks = v.InferOutput<typeof outlooks>;

/** Compares a preload that is about to start with the storage and bandwidth of each target PoP. */
export function outlooksOf(
  daemon: PreloadNeeds,
  parts: readonly { readonly terms: PreloadTerms; readonly site: Site }[],
  reports: ReadonlyMap<PopId, PreloadPopReport>,
  { hours = [] }: Pick<Charter, 'hours'>,
  originMs: number,
): Outlooks {
  const duties = new Map<PopId, { member: PreloadPop; terms: PreloadTerms[] }>();
  for (const { terms, site } of parts)
    for (const member of targetsOf(daemon, terms, site))
      duties.set(member.pop, { member, terms: [...(duties.get(member.pop)?.terms ?? []), terms] });
  const now = daemon.releases.parts.clock.now();
  return [...duties.values()].map(({ member, terms }) => {
    const { pop, name } = member;
    const report = reports.get(pop);
    if (report) return { pop, name, ...outlookOf(member, terms, report, hours, now, originMs) };
    return {
      pop,
      name,
      verdict: absenceOf(daemon, pop),
      bytes: sum(terms, 'bytes'),
      roomBytes: null,
      copyingMs: null,
    };
  });
}

function outlookOf(
  { region }: PreloadPop,
  terms: readonly PreloadTerms[],
  report: PreloadPopReport,
  hours: readonly RegionHours[],
  now: number,
  originMs: number,
) {
  const { room, bytesPerSecond } = report;
  // A preload that is repeated has some of its files already.
  const begun = report.preloads.map((one) => one.report);
  const needed = Math.max(0, sum(terms, 'bytes') - sum(begun, 'bytes'));
  const fits =
    needed <= room.bytes - report.pendingBytes && sum(terms, 'files') - sum(begun, 'held') <= room.replicas;
  const ownMs = copyingMs(needed + report.pendingBytes, { region, bytesPerSecond }, hours, now);
  const ms = Math.max(ownMs, needed > 0 ? originMs : 0);
  const isLate = needed > 0 && terms.some(({ at }) => at !== undefined && now + ms > at);
  const verdict: Verdict = !fits && needed > 0 ? 'no-room' : isLate ? 'late' : 'in-time';
  return { verdict, bytes: needed, roomBytes: Math.max(0, room.bytes - report.pendingBytes), copyingMs: ms };
}

const sum = <Name extends string>(rows: readonly Readonly<Record<Name, number>>[], name: Name): number =>
  rows.reduce((total, row) => total + row[name], 0);

/** `originMs` is null if the origin was not measured. */
export const outlookTable = (pops: Outlooks, originMs: number | null): string =>
  table(
    ['PoP', '>to load', '>room', originMs === null ? '>takes at least' : '>takes', 'outlook'],
    pops.map((pop) => [
      pop.name,
      bytes(pop.bytes),
      pop.roomBytes === null ? null : bytes(pop.roomBytes),
      pop.copyingMs === null ? null : span(pop.copyingMs),
      verdictText(pop, originMs),
    ]),
  );

function verdictText(
  { verdict, bytes: needed, copyingMs: ms }: Outlooks[number],
  originMs: number | null,
): string {
  if (verdict === 'late' && ms === originMs) return 'the origin is too slow for the deadline';
  const isOpen = verdict === 'in-time' && originMs === null && needed > 0;
  return isOpen ? 'ok; the speed of the origin is not known' : VERDICTS[verdict];
}
