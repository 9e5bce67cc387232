import { ShortSeries } from '../../../forecasting/cold-start/class-profiles.ts';
import { forecastDemand } from '../../../forecasting/demand/forecast.ts';
import {
  type LabelOf,
  type Trace,
  TraceBuilder,
  topLevelDomain,
} from '../../../node/cli/simulation/trace.ts';
import { readLogFile } from '../../../node/ingest/logs/log-reader.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { History } from '../../../protocol/demand/history.ts';
import {
  groupOfKey,
  kindOfPath,
  type Summary,
  type SummaryResource,
} from '../../../protocol/demand/summary.ts';
import { absent, dataPath } from '../data-sets.ts';

const WINDOW_MS = 60_000;
const HORIZON_MS = 7_200_000;
const EVERY_MS = 900_000;
const WARM_UP_MS = 7_200_000;
/** Lower bound on forecasts, requests. A forecast of zero could have infinite deviance. */
const LEAST = 0.02;

interface ColdScore {
  readonly forecasts: number;
  readonly requests: number;
  /** Mean Poisson deviance of the requests of the horizon, without the class's prior and with it. */
  readonly without: number;
  readonly with: number;
  readonly biasWithout: number;
  readonly biasWith: number;
}

/** A log, and the name of each of its resources by number. */
interface NamedTrace {
  readonly trace: Trace;
  readonly names: readonly string[];
}

const keyOf = (resource: number) => resource.toString(16).padStart(32, '0') as Key16;
const regionOf = (pop: number) => `region-${pop + 1}` as RegionId;
const timeOf = ({ at }: Trace, request: number) => 1_000 * at[request]!;

/** Forecasts the short series of a log every 15 minutes, and compares with the actual demand of the next two hours. */
function scoreColdStarts(named: NamedTrace): ColdScore {
  const { trace } = named;
  const start = timeOf(trace, 0);
  const end = timeOf(trace, trace.requests - 1);
  const times = new Map<string, number[]>();
  for (let request = 0; request < trace.requests; request += 1) {
    const id = keyOf(trace.resource[request]!) + regionOf(trace.pop[request]!);
    const known = times.get(id);
    if (known) known.push(timeOf(trace, request));
    else times.set(id, [timeOf(trace, request)]);
  }
  const history = new History();
  const cold = new ShortSeries(history);
  const sum = { forecasts: 0, requests: 0, without: 0, with: 0, biasWithout: 0, biasWith: 0 };
  let at = 0;
  for (let now = start + WINDOW_MS; now + HORIZON_MS <= end; now += WINDOW_MS) {
    at = fold(history, named, at, now);
    if (now - start < WARM_UP_MS || (now - start) % EVERY_MS !== 0) continue;
    for (const series of cold.series(now, Number.POSITIVE_INFINITY)) {
      const request = { now, windowMs: WINDOW_MS, horizonMs: HORIZON_MS, level: 0.9 };
      const { prior: _, ...alone } = series;
      const without = forecastDemand(alone, request).mean / 1000;
      const borrowed = forecastDemand(series, request).mean / 1000;
      const actual = times.get(series.id)!.filter((time) => time >= now && time < now + HORIZON_MS).length;
      sum.forecasts += 1;
      sum.requests += actual;
      sum.without += deviance(actual, without);
      sum.with += deviance(actual, borrowed);
      sum.biasWithout += without - actual;
      sum.biasWith += borrowed - actual;
    }
  }
  return {
    forecasts: sum.forecasts,
    requests: sum.requests,
    without: sum.without / sum.forecasts,
    with: sum.with / sum.forecasts,
    biasWithout: sum.biasWithout / sum.requests,
    biasWith: sum.biasWith / sum.requests,
  };
}

/** Adds one window per PoP to the history. Returns the index of the next unread request. */
function fold(history: History, { trace, names }: NamedTrace, from: number, now: number): number {
  const pops = Array.from({ length: trace.pops }, () => new Map<number, SummaryResource>());
  let at = from;
  for (; at < trace.requests && timeOf(trace, at) < now; at += 1) {
    const [pop, resource] = [trace.pop[at]!, trace.resource[at]!];
    const name = names[resource]!;
    const count = (pops[pop]!.get(resource)?.regions[0]?.count ?? 0) + 1;
    pops[pop]!.set(resource, {
      key16: keyOf(resource),
      site: 'site' as SiteId,
      size: trace.sizes[resource]!,
      clients: [0, 0],
      kind: kindOfPath(name),
      group: groupOfKey(name),
      regions: [{ region: regionOf(pop), count, bytes: 0 }],
    });
  }
  pops.forEach((resources, pop) => {
    const summary: Summary = {
      pop: `pop ${pop}` as PopId,
      sequence: now,
      from: now - WINDOW_MS,
      to: now,
      requests: 0,
      bytes: 0,
      tail: { requests: 0, bytes: 0 },
      capacities: { storageBudgetMiB: 1, storageFreeMiB: 1, fillKiBps: 1, load: 0, state: 'up' },
      resources: [...resources.values()],
      rateSums: [],
      coRequested: [],
    };
    history.add(summary);
  });
  return at;
}

function deviance(actual: number, forecast: number): number {
  const mean = Math.max(LEAST, forecast);
  return 2 * ((actual > 0 ? actual * Math.log(actual / mean) : 0) - actual + mean);
}

/** Reads an access log from the data folder, and assigns its clients to PoPs. */
async function traceOf(name: string, pops: number, labelOf: LabelOf): Promise<NamedTrace | undefined> {
  const path = dataPath(name);
  if (path === undefined) return undefined;
  const builder = new TraceBuilder();
  // The builder numbers resources in the order in which they first appear, too.
  const names = new Set<string>();
  for await (const batch of readLogFile(path, { host: 'site' })) {
    for (const { at, client, method, host, url, status, bytes } of batch) {
      if (method !== 'GET' || status !== 200 || bytes === 0) continue;
      names.add(host + url);
      builder.add({ at, client, key: host + url, bytes });
    }
  }
  return { trace: builder.finish(pops, labelOf), names: [...names] };
}

const byNetwork: LabelOf = () => undefined;
const LOGS = [
  ['nasa-http-1995-08-01.tsv', 5, 'top-level domain', topLevelDomain],
  ['nasa-http-1995-08-01.tsv', 3, 'network', byNetwork],
  ['apache-combined-2015-05.log', 5, 'network', byNetwork],
] as const;

/** `node test/bench/forecast/cold.ts` measures how much short series gain from shrinking toward their class mean. */
for (const [name, pops, by, labelOf] of LOGS) {
  const named = await traceOf(name, pops, labelOf);
  if (named === undefined) {
    process.stdout.write(`${absent(name)}\n`);
    continue;
  }
  const score = scoreColdStarts(named);
  const gain = (100 * (score.without - score.with)) / score.without;
  process.stdout.write(
    `${name}, ${pops} regions by ${by}: ${score.forecasts} forecasts of short series for two hours, ` +
      `deviance ${score.without.toFixed(3)} alone, ${score.with.toFixed(3)} with their class's prior ` +
      `(${gain.toFixed(1)} % less); bias ${score.biasWithout.toFixed(2)}, ${score.biasWith.toFixed(2)}\n`,
  );
}
