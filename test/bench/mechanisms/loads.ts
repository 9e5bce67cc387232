import { type Trace, TraceBuilder, topLevelDomain } from '../../../node/cli/simulation/trace.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { arrivals, below, type Request, sizeOf, zipfRank } from '../race/loads/load.ts';
import { POPS } from '../race/worlds.ts';
import type { Post } from './policies.ts';

const START = Date.UTC(2026, 0, 5);
/** The PoP of each top-level domain. */
const PLACED: ReadonlyMap<string, number> = new Map(
  Array.from({ length: POPS }, (_, pop) => [`p${pop}`, pop]),
);

/** Turns requests of the race into a trace. Resources are numbered in the order of `requests`. */
export function traceOf(requests: readonly Request[], medianBytes?: number): Trace {
  const builder = new TraceBuilder();
  for (const { at, pop, client, path } of requests)
    builder.add({ at: START + at, client: `${client}.p${pop}`, key: path, bytes: sizeOf(path, medianBytes) });
  return builder.finish(POPS, topLevelDomain, PLACED);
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

/** Twenty builds of four projects, ten minutes apart. Each fetches the 200 packages of its project in order, except a few. */
export function repeatedBuilds(): Trace {
  const random = seededRandom(1);
  const requests = Array.from({ length: 20 }).flatMap((_, build) =>
    Array.from({ length: 200 }, (_unused, step) => ({
      at: 600_000 * build + 50 * step,
      pop: build % POPS,
      client: build,
      path: `/packages/${build % 4}/${step}.jar`,
    })).filter(() => random.float() < 0.95),
  );
  return traceOf(requests);
}

/** Each PoP stores 3,000 thumbnails of its own. Twelve hours later, readers come for 300 new articles, for four minutes. */
export function articlesAfterThumbnails(): Trace {
  const random = seededRandom(1);
  const builder = new TraceBuilder();
  const add = (ms: number, client: string, key: string, bytes: number): void =>
    builder.add({ at: START + ms, client, key, bytes });
  for (let file = 0; file < 3_000 * POPS; file += 1)
    add(0, `old.p${file % POPS}`, `/archive/${file}.jpg`, 3_000);
  // A replay exchanges summaries only before a request.
  add(60_000, 'old.p0', '/archive/0.jpg', 3_000);
  for (const [reader, ms] of arrivals(random, 3, 240).entries()) {
    const path = `/articles/${zipfRank(random, 300, 0.9)}`;
    add(12 * 3_600_000 + ms, `${reader}.p${below(random, POPS)}`, path, 20_000);
  }
  return builder.finish(POPS, topLevelDomain, PLACED);
}
