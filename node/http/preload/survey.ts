import { key16Of } from '../../../protocol/core/ids.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { WHOLE_BYTES_MAX } from '../../../protocol/core/slices.ts';
import type { PreloadFailure } from '../../../protocol/replication/preload/progress.ts';
import type { DraftedFile } from './drafts.ts';
import type { PreloadParts } from './parts.ts';

/** Time for finding the sizes that a list does not state, real ms. The rest is estimated from those. */
const SURVEY_MS = 15_000;
const CONCURRENT_FILES = 16;
/** Number of requests that may fail before the origin is left alone. */
const ERRORS_MAX = 32;

/** The facts about the files of a preload that are known before it starts. */
export interface PreloadSurvey {
  /** Returns the size of a file, or the mean of those that were asked for. */
  sizeOf(file: DraftedFile): number;
  /** Number of files whose size is estimated. */
  readonly estimated: number;
  readonly failures: ReadonlyMap<DraftedFile, PreloadFailure>;
}

/** Finds sizes in the store, or else with HEAD requests. Their order is random, so that they are a fair sample. */
export async function survey(
  { files, clock, random }: Pick<PreloadParts, 'files' | 'clock' | 'random'>,
  listed: readonly DraftedFile[],
): Promise<PreloadSurvey> {
  const unknown = listed.filter(({ size }) => size === undefined);
  const sizes = new Map<DraftedFile, number>();
  const failures = new Map<DraftedFile, PreloadFailure>();
  const ended = new AbortController();
  const cancelTimer = clock.after(SURVEY_MS, () => ended.abort());
  let errors = 0;
  const examine = async (
    file: DraftedFile,
  ): Promise<{ size?: number | undefined; failure?: PreloadFailure | undefined }> => {
    const forbidden = files.forbids(file);
    if (forbidden) return { size: 0, failure: forbidden };
    const { stored } = (await files.find(file)) ?? {};
    if (stored?.status === 200)
      return {
        size: stored.file?.size ?? stored.replica.size,
        failure: files.missedBy(file, stored.headers),
      };
    return files.probe(file, AbortSignal.any([ended.signal]));
  };
  await forEachOf(unknown, CONCURRENT_FILES, async (_, index) => {
    if (ended.signal.aborted) return;
    // One step of a Fisher-Yates shuffle.
    const drawn = index + Math.floor(random.float() * (unknown.length - index));
    const [file] = unknown.splice(drawn, 1, unknown[index] as DraftedFile) as [DraftedFile];
    try {
      const { size, failure } = await examine(file);
      if (size !== undefined) sizes.set(file, size);
      if (failure) failures.set(file, failure);
    } catch {
      if (++errors >= ERRORS_MAX) ended.abort();
    }
  });
  cancelTimer();
  const mean = [...sizes.values()].reduce((sum, size) => sum + size, 0) / Math.max(1, sizes.size);
  return {
    sizeOf: (file) => file.size ?? sizes.get(file) ?? mean,
    estimated: unknown.length - sizes.size,
    failures,
  };
}

/** The origin's speed is measured with so many of the largest files, for at most this time, real ms, or this many bytes of each. */
const SAMPLE = { files: 4, ms: 1_000, bytes: 8 * 1024 * 1024 };
/** Bytes below which a sample shows only round trips. */
const SAMPLED_MIN_BYTES = 1024 * 1024;

/** Returns the time in which the origin can send the files that no PoP has, ms; undefined if that cannot be measured. */
export async function originMsFor(
  { files, clock, store, peers }: Pick<PreloadParts, 'files' | 'clock' | 'store' | 'peers'>,
  listed: readonly DraftedFile[],
  sizeOf: PreloadSurvey['sizeOf'],
): Promise<number | undefined> {
  const { replicas } = store;
  const lacking = listed.filter(({ key, site }) => {
    const key16 = key16Of(key, site.secret);
    return !replicas.catalogue.has(key16) && replicas.holders(key16, peers.connected()).length === 0;
  });
  // Of a sliced file, a PoP may have only the head, as after it was read as an index.
  const wanted = [...new Set([...lacking, ...listed.filter((file) => sizeOf(file) > WHOLE_BYTES_MAX)])];
  const total = wanted.reduce((sum, file) => sum + sizeOf(file), 0);
  if (total < SAMPLED_MIN_BYTES) return 0;
  const largest = wanted.sort((a, b) => sizeOf(b) - sizeOf(a)).slice(0, SAMPLE.files);
  const ended = new AbortController();
  let [bytes, firstAt, lastAt] = [0, Number.NaN, 0];
  let cancelTimer = clock.after(SURVEY_MS, () => ended.abort());
  const read = async (file: DraftedFile) => {
    let own = 0;
    for await (const { length } of files.sample(file, SAMPLE.bytes, AbortSignal.any([ended.signal]))) {
      if (bytes === 0) {
        firstAt = clock.monotonic();
        cancelTimer();
        cancelTimer = clock.after(SAMPLE.ms, () => ended.abort());
      }
      [bytes, own, lastAt] = [bytes + length, own + length, clock.monotonic()];
      if (own >= SAMPLE.bytes || ended.signal.aborted) break;
    }
  };
  await Promise.allSettled(largest.filter((file) => sizeOf(file) >= SAMPLED_MIN_BYTES).map(read));
  cancelTimer();
  return lastAt >= firstAt ? Math.round((total * (lastAt - firstAt)) / bytes) : undefined;
}
