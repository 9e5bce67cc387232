import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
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
