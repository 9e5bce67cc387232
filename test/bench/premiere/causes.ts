// Explains the figures of a run: for what the readers waited, and why requests failed.
import { editsOf } from './audience.ts';
import type { Sample } from './browser.ts';
import { isHit, type Run } from './figures.ts';
import { DYING } from './program.ts';
import { isStocked, isVideo } from './site.ts';

export const CLASSES = [
  'hit',
  'uncacheable',
  'new to the cluster',
  'new to the PoP',
  'purged',
  'missed again',
] as const;
export type WaitClass = (typeof CLASSES)[number];
export type Wait = Sample & { readonly class: WaitClass };

/** Returns the readers' requests that got a response. Misses are classified by what clients had requested before. */
export function waitsOf({ samples, seed, pops }: Pick<Run, 'samples' | 'seed' | 'pops'>): Wait[] {
  const edits = Map.groupBy(editsOf(seed), ({ path }) => path);
  /** For each file, the time of its last request at each PoP. */
  const requested = new Map<string, Map<number, number>>();
  const classOf = (sample: Sample): WaitClass => {
    const { path, pop, at, status } = sample;
    if (/bypass/i.test(status)) return 'uncacheable';
    const times =
      requested.get(path) ?? new Map(pops.filter((one) => isStocked(path, one)).map((one) => [one, 0]));
    const lastAt = times.get(pop);
    requested.set(path, times.set(pop, at));
    if (isHit(sample)) return 'hit';
    if (lastAt === undefined) return times.size > 1 ? 'new to the PoP' : 'new to the cluster';
    return edits.get(path)?.some((edit) => edit.at > lastAt && edit.at < at) ? 'purged' : 'missed again';
  };
  return samples
    .filter(({ outcome, path }) => outcome !== 'failed' && !isVideo(path))
    .map((sample) => ({ ...sample, class: classOf(sample) }));
}

/** Describes a failed or wrong request, without the details that differ between requests. */
export function causeOf({ pop, reason }: Sample): string {
  if (pop < 0) return 'no address from DNS';
  return `${reason.replace(/ \(.*/, '')}, at ${pop === DYING ? 'the PoP that dies' : 'another PoP'}`;
}
