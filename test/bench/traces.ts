import { ringLayout } from '../../node/cli/simulation/layout.ts';
import { referrerOf } from '../../node/cli/simulation/parts.ts';
import type { ReplayOptions } from '../../node/cli/simulation/replay.ts';
import { type LabelOf, type Trace, TraceBuilder, topLevelDomain } from '../../node/cli/simulation/trace.ts';
import { readLogFile } from '../../node/ingest/logs/log-reader.ts';
import { dataFile } from './data-sets.ts';
import { sum } from './statistics.ts';

export const POPS = 5;

/** Reads a real access log from the folder `PRESAGE_DATA`, and assigns its clients to the PoPs. */
export async function readLog(
  file: string,
  nameOf: (url: string, at: number) => string = (url) => url,
  [labelOf, placed]: readonly [LabelOf, ReadonlyMap<string, number>?] = [topLevelDomain],
): Promise<Trace> {
  const builder = new TraceBuilder();
  for await (const batch of readLogFile(dataFile(file), { host: 'site' })) {
    for (const entry of batch) {
      const { at, client, method, host, url, status, bytes } = entry;
      const range = status === 206 ? (entry.range ?? {}) : undefined;
      if (method === 'GET' && (status === 200 || range) && bytes > 0)
        builder.add({ at, client, key: nameOf(host + url, at), bytes, range, referrer: referrerOf(entry) });
    }
  }
  return builder.finish(POPS, labelOf, placed);
}

/** Gives each PoP storage for `share` of the unique bytes of the trace. */
export const optionsOf = (trace: Trace, share: number, layout = ringLayout(POPS)): ReplayOptions => ({
  ...layout,
  storage: share * sum(trace.sizes),
  bandwidth: 50 << 20,
});
