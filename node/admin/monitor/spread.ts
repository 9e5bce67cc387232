import { TIMELINE_MINUTES, type Timeline } from '../../../forecasting/demand/timeline.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { fileName } from '../../platform/wording.ts';
import { explainForecast } from '../rpc/methods/actor-queries.ts';
import type { Spread } from '../rpc/methods/spread.ts';
import { keysOf, resourceOf } from '../rpc/results/names.ts';
import { answerOf, copyAt, copyIn, type Placement } from './copies.ts';
import { type MonitorParts, realTime } from './parts.ts';
import { type Describe, placementsOf } from './placements.ts';
import type { MonitoredPopState } from './pops.ts';
import { announcements, keyOf, risingResources, type Signs, trends } from './resources.ts';
import { storyOf } from './story.ts';

const DEADLINE_MS = 3_000;

/** Builds the result of the RPC method `spread`. `describe` returns the state of resources at this PoP. */
export async function spreadOf(
  parts: MonitorParts,
  pops: readonly MonitoredPopState[],
  describe: Describe,
  wanted: string | undefined,
): Promise<Spread[]> {
  const { clock } = parts;
  const named = wanted === undefined ? undefined : resourceOf(parts, wanted);
  const signs = { pops, trends: await trends(parts), announcements: await announcements(parts) };
  const resources = named
    ? [{ key16: named.key16, siblings: 0 }]
    : risingResources(signs, clock.now(), (key16) => keysOf(parts, key16).key);
  if (resources.length === 0) return [];
  const keys = resources.map(({ key16 }) => key16);
  const placements = await placementsOf(parts, pops, describe, keys, DEADLINE_MS);
  return Promise.all(
    resources.map((resource) => {
      const key = named?.key ?? keyOf(parts, resource.key16);
      return assemble(parts, { ...resource, key }, signs, placements.get(resource.key16) ?? []);
    }),
  );
}

async function assemble(
  parts: MonitorParts,
  resource: { readonly key16: Key16; readonly key: string; readonly siblings: number },
  signs: Signs,
  placements: readonly Placement[],
): Promise<Spread> {
  const { actors, clock, demand, operator } = parts;
  const { key, key16 } = resource;
  const explanation = await explainForecast(actors, key16);
  const { regions } = operator.charters.current();
  const at = Math.floor(clock.now());
  const stepMs = 60_000 / demand.speed;
  const reports = placements.flatMap(({ report }) => report ?? []);
  return {
    ...resource,
    answer: answerOf(fileName(key), placements),
    size: Math.max(0, ...reports.map(({ size }) => size)) || explanation.demand?.size || null,
    responses: reports.reduce((sum, { responses }) => sum + responses, 0),
    at,
    stepMs,
    regions: regions.map((region) => ({
      region,
      copy: copyIn(region, placements),
      ...demandOf(
        explanation.timelines.find((one) => one.region === region),
        signs.announcements
          .filter((one) => one.key16 === key16 && (one.region ?? region) === region)
          .map((one) => ({
            minute: (one.at - at) / stepMs,
            perHour: one.expect / (one.region ? 1 : regions.length),
          })),
      ),
    })),
    pops: placements.map((one) => ({
      name: one.pop.name,
      copy: copyAt(one),
      worth: one.report?.worth ?? null,
    })),
    story: storyOf(parts, key16, explanation, signs, placements),
    stored: await storedHere(parts, key16),
  };
}

/** Pads the past to a whole hour, and adds announced demand that has not begun to the forecast. */
function demandOf(timeline: Timeline | undefined, announced: readonly { minute: number; perHour: number }[]) {
  const { past = [], expected = [], upper = [] } = timeline ?? {};
  const minutes = Array.from({ length: TIMELINE_MINUTES }, (_, minute) => minute);
  const next = announced.find(({ minute }) => minute > 0 && minute < TIMELINE_MINUTES);
  const raised = (forecast: readonly number[]) =>
    next
      ? minutes.map((minute) => (forecast[minute] ?? 0) + (minute + 1 >= next.minute ? next.perHour / 60 : 0))
      : [...forecast];
  return {
    past: minutes.map((minute) => past.at(minute - TIMELINE_MINUTES) ?? 0),
    expected: raised(expected),
    upper: raised(upper),
  };
}

async function storedHere(
  parts: Pick<MonitorParts, 'demand' | 'store' | 'edge'>,
  key16: Key16,
): Promise<Spread['stored']> {
  const [replica] = await parts.store.replicas.load(key16);
  if (!replica) return null;
  const { bornAt, lifetimeMs } = parts.edge.parse(replica);
  return {
    site: replica.site,
    tags: [...replica.tags],
    receivedAt: realTime(parts, replica.receivedAt),
    freshUntil: realTime(parts, bornAt + lifetimeMs),
  };
}
