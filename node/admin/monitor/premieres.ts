import { LEAD_MS } from '../../../actors/forecasts/announcer.ts';
import { type PopReport, ROWS_MAX } from '../../../protocol/admin/monitoring/messages.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Announcement } from '../../../protocol/demand/announcement.ts';
import { isActive, type Preload } from '../../../protocol/replication/preload/preload.ts';
import { FAILURES } from '../../../protocol/replication/preload/progress.ts';
import { isPlaylist } from '../../http/prefetch/film.ts';
import { bytes, counted, span } from '../../platform/terminal.ts';
import { asSentence, fileName, listed } from '../../platform/wording.ts';
import type { Overview } from '../rpc/methods/overview.ts';
import { isExpired, type PlacementSource, readinessOf } from '../rpc/results/placements.ts';
import { progressOf } from '../rpc/results/preload.ts';
import type { PreloadProgress } from '../rpc/results/preload-progress.ts';
import type { MonitorParts } from './parts.ts';
import type { MonitoredPopState } from './pops.ts';
import { keyOf } from './resources.ts';

type Events = Overview['upcoming'];

/** Longest wait for the preloads of this PoP, and for the reports of the others, real ms. */
const PRELOADS_MS = 1_000;

/** Says for each announcement whether the first clients would get hits. Times are real time. */
export async function announcedEvents(
  parts: MonitorParts,
  announced: readonly Announcement[],
  pops: readonly MonitoredPopState[],
  placements: PlacementSource['placements'],
): Promise<Events> {
  const leadMs = LEAD_MS / parts.demand.speed;
  const isDue = ({ at }: Announcement) => at - leadMs <= parts.clock.now();
  const states = await placements(announced.filter(isDue).map(({ key16 }) => key16));
  return announced.map((one) => {
    const { key16, at, expect, region } = one;
    const names = pops.filter((pop) => pop.region === (region ?? pop.region)).map(({ name }) => name);
    const targets = (states.get(key16) ?? []).filter(({ pop }) => names.includes(pop.name));
    const expired = targets.filter(isExpired).length;
    const { readyAt, obstacle, warning } = readinessOf(parts, key16, targets);
    const state = isDue(one)
      ? `Ready at ${readyAt} of ${counted(names.length, 'PoP')}${expired > 0 ? `, and stored but expired at ${expired}` : ''}.`
      : `Replication begins ${span(leadMs)} before.`;
    return {
      at,
      what: `Demand for ${titleOf(keyOf(parts, key16))} begins`,
      detail: `${counted(expect, 'request')} announced. ${state}${obstacle ? ` Not ready: ${obstacle}.` : ''}${warning ? ` ${asSentence(warning)}` : ''}`,
    };
  });
}

/** Describes the preloads whose deadline is ahead, that this PoP still loads, or that some PoP reports as a problem. */
export async function preloadEvents(parts: MonitorParts, reports: readonly PopReport[]): Promise<Events> {
  const { releases, clock } = parts;
  const open = new Set([
    ...reports
      .flatMap(({ problems }) => problems)
      .flatMap(({ code, subject }) => (code === 'PRELOAD_FAILED' ? subject : [])),
    ...releases.own().flatMap(({ preload, isLoading }) => (isLoading ? preload.id : [])),
  ]);
  const shown = ((await atMost(clock, PRELOADS_MS, releases.all())) ?? [])
    .filter((one) => isActive(one, clock.now()) && (open.has(one.id) || timeOf(one) > clock.now()))
    .sort((a, b) => timeOf(a) - timeOf(b));
  const groups = [...Map.groupBy(shown, ({ id }) => id).values()].slice(0, ROWS_MAX) as [
    Preload,
    ...Preload[],
  ][];
  return Promise.all(
    groups.map(async (group) => {
      const [first] = group;
      const replies = await atMost(clock, PRELOADS_MS, releases.collect(first.id));
      const progress = replies && (await progressOf(parts, group, replies));
      const hasFailed = progress?.state === 'failed' || progress?.pops.some(({ failed }) => failed > 0);
      const isAhead = timeOf(first) > clock.now();
      const verb = hasFailed
        ? 'has failed'
        : isAhead
          ? 'is due'
          : first.at === undefined
            ? 'has begun'
            : 'is late';
      return {
        at: timeOf(first),
        what: `The preload ${first.id} of ${listed(group.map(({ site }) => site))} ${verb}`,
        detail: `${progress ? detailOf(progress) : 'A PoP does not reply.'}${progress?.state === 'confirmed' ? '' : ` See \`presage preload show ${first.id}\`.`}`,
      };
    }),
  );
}

/** The playlists of all films tend to have one name, so their folder tells them apart. */
const titleOf = (key: string): string =>
  (isPlaylist(key) ? (/^[^?]*\/([^/?]{1,40}\/)[^/?]*(?:\?|$)/.exec(key)?.[1] ?? '') : '') + fileName(key);

const timeOf = ({ at, revision }: Preload): number => at ?? revision;

/** Names no URL, because a token that only reads may not list the files of a preload. */
function detailOf({ files, bytes: size, pops, summary, problems: [problem] }: PreloadProgress): string {
  const failed = Math.max(0, ...pops.map((pop) => pop.failed));
  const why = problem
    ? ` ${failed > 0 ? `${counted(failed, 'file')} failed` : 'It waits'}: ${FAILURES[problem.reason]}.`
    : '';
  return `${counted(files, 'file')}, ${bytes(size)}. Confirmed at ${summary}.${why}`;
}
