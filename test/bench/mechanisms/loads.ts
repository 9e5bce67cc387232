import { type Trace, TraceBuilder, topLevelDomain } from '../../../node/cli/simulation/trace.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { arrivals, below, type Request, sizeOf } from '../race/loads/load.ts';
import { POPS } from '../race/worlds.ts';
import type { Post } from './policies.ts';

const START = Date.UTC(2026, 0, 5);

/** Turns requests of the race into a trace. Resources are numbered in the order of `requests`. */
export function traceOf(requests: readonly Request[], medianBytes?: number): Trace {
  const builder = new TraceBuilder();
  for (const { at, pop, client, path } of requests)
    builder.add({ at: START + at, client: `${client}.p${pop}`, key: path, bytes: sizeOf(path, medianBytes) });
  const placed = new Map(Array.from({ length: POPS }, (_, pop) => [`p${pop}`, pop]));
  return builder.finish(POPS, topLevelDomain, placed);
}

/** Every 70 s, a clip goes viral at one PoP, and reaches the others 12 s later: too late for a trend, too soon for an epoch. */
export function viralClips(): Trace {
  const random = seededRandom(1);
  const requests = Array.from({ length: 30 }).flatMap((_, clip) =>
    Array.from({ length: POPS }).flatMap((_unused, pop) => {
      const delayMs = pop === clip % POPS ? 0 : 12_000;
      return arrivals(random, 8, 10).map((ms) => ({
        at: 70_000 * clip + delayMs + ms,
        pop,
        client: random.uint32(),
        path: `/clips/${clip}.mp4`,
      }));
    }),
  );
  return traceOf(requests, 400_000);
}

/** Two days with an article every five minutes. A post links to each ten minutes before some 15 readers come within an hour. */
export function postedArticles(): { readonly trace: Trace; readonly posts: Post[] } {
  const random = seededRandom(1);
  const posts = Array.from({ length: 576 }, (_, resource) => ({
    resource,
    at: START / 1_000 + 300 * resource,
  }));
  const requests = posts.flatMap(({ resource, at }) =>
    [0, ...arrivals(random, 14 / 3_600, 3_600)].map((ms) => ({
      at: 1_000 * at - START + 600_000 + ms,
      pop: below(random, POPS),
      client: random.uint32(),
      path: `/articles/${resource}`,
    })),
  );
  return { trace: traceOf(requests), posts };
}
