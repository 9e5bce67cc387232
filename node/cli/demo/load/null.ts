import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import type { DemoFile } from './content.ts';
import { below, exponential, type Load, type LoadRequest, objectSize } from './load.ts';

const CATALOGUE = 15_000;
const REQUESTS = 9_000;
const CLIENTS = 4_000;

const pathOf = (index: number): string => `/object/${index}.bin`;

/**
 * Generates independent, uniform requests over a large catalogue. Past requests do not predict future ones, so
 * replication is wasted. `durationMs` is demand time.
 */
export function nullLoad(options: {
  readonly seed: number;
  readonly start: number;
  readonly durationMs: number;
  readonly regions: number;
}): Load {
  const random = seededRandom(options.seed);
  const files = new Map<string, DemoFile>();
  for (let i = 0; i < CATALOGUE; i += 1) {
    const path = pathOf(i);
    files.set(path, {
      path,
      size: objectSize(random, 16_000, 1, 500_000),
      type: 'application/octet-stream',
      tags: [`group-${i % 100}`],
      maxAgeS: 7 * 86_400,
    });
  }
  const requests: LoadRequest[] = [];
  const end = options.start + options.durationMs;
  const gap = options.durationMs / REQUESTS;
  for (let at = options.start + exponential(random, gap); at < end; at += exponential(random, gap)) {
    requests.push({
      at: Math.round(at),
      region: below(random, options.regions),
      client: below(random, CLIENTS),
      path: pathOf(below(random, CATALOGUE)),
    });
  }
  return {
    name: 'null',
    description: `independent uniform requests over ${CATALOGUE} objects, nothing to learn`,
    start: options.start,
    end,
    requests,
    files,
    skipped: {},
    scenes: [
      {
        at: options.start,
        text: 'Clients request random files. Nothing can be foreseen, so replication would be wasted.',
      },
    ],
  };
}
