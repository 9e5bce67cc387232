import type { ForecastExplanation } from '../../../actors/forecasts/forecaster.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { counted, decimal, span } from '../../platform/terminal.ts';
import { listed } from '../../platform/wording.ts';
import { REPLICATION_REASONS } from '../rpc/methods/explain.ts';
import type { Spread } from '../rpc/methods/spread.ts';
import type { Placement } from './copies.ts';
import { type MonitorParts, realTime } from './parts.ts';
import type { Signs } from './resources.ts';

type Story = Spread['story'];

/** Maximum number of first requests for replicas in a story. */
const USES_MAX = 3;

const earliest = (events: Story, count: number): Story =>
  events.toSorted((a, b) => a.at - b.at).slice(0, count);

/** Returns the events that brought a resource to where it is, oldest first. */
export function storyOf(
  parts: Pick<MonitorParts, 'demand' | 'operator'>,
  key16: Key16,
  { timelines, decided, planned }: ForecastExplanation,
  signs: Signs,
  placements: readonly Placement[],
): Story {
  const firstRequests = timelines.map(({ region, first }) => ({
    at: realTime(parts, first),
    text: `First requests reported to all PoPs, from ${region}.`,
  }));
  const story = [...signEvents(parts, key16, signs), ...copyEvents(placements)];
  // Requests are reported at the end of an epoch. After a burst or a replication, they add no information.
  story.push(...earliest(firstRequests, 1).filter((first) => story.every(({ at }) => first.at <= at)));
  const expected = decided?.agreed?.regions.reduce((sum, region) => sum + region.expected / 1000, 0);
  if (expected) {
    const requests = counted(Number(expected.toPrecision(2)), 'request');
    const text = `The latest forecast is ${requests} in ${span(parts.operator.charters.current().horizonMs)}.`;
    story.push({ at: realTime(parts, planned.madeAt), text });
  }
  return story.sort((a, b) => a.at - b.at);
}

function signEvents(
  parts: Pick<MonitorParts, 'demand'>,
  key16: Key16,
  { pops, trends, announcements }: Signs,
): Story {
  const isOwn = (sign: { readonly key16: Key16 }) => sign.key16 === key16;
  const bursts = pops.flatMap(({ name, report }) =>
    (report?.bursts ?? []).filter(isOwn).map(({ at, count }) => ({
      at,
      text: `Burst: ${name} counted ${counted(count, 'request')} within a second.`,
    })),
  );
  const rises = trends.filter(isOwn).map(({ since, region, perMinute }) => ({
    at: realTime(parts, since),
    text: `Rising in ${region}, lately to ${decimal(perMinute)} requests per minute.`,
  }));
  const announced = announcements.filter(isOwn).map(({ at, expect }) => ({
    at,
    text: `Announced start, with ${counted(expect, 'request')} in the first hour.`,
  }));
  return [bursts, rises, announced].flatMap((events) => earliest(events, 1));
}

function copyEvents(placements: readonly Placement[]): Story {
  const copies = placements.flatMap(({ pop, report }) =>
    report?.copied ? [{ ...report.copied, name: pop.name }] : [],
  );
  const copied = [...Map.groupBy(copies, ({ kind }) => kind)].map(([kind, group]) => {
    const chance = Math.round((100 * group.reduce((sum, copy) => sum + copy.chance, 0)) / group.length);
    const where = listed(group.map(({ name }) => name));
    return {
      at: Math.min(...group.map(({ at }) => at)),
      text: `Replicated to ${where} because of ${REPLICATION_REASONS[kind]}. The predicted chance of a request was ${chance} %.`,
    };
  });
  const uses = placements.flatMap(({ pop, report }) => {
    if (!report?.used) return [];
    const { at, waitMs, missMs } = report.used;
    const text = `First request for the replica at ${pop.name}, answered in ${span(Math.ceil(waitMs))}. A miss takes about ${span(missMs)}.`;
    return [{ at, text }];
  });
  return [...copied, ...earliest(uses, USES_MAX)];
}
