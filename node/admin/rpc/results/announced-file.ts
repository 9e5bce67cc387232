import { coded } from '../../../../protocol/core/errors.ts';
import { sum } from '../../../../protocol/core/math/sum.ts';
import { forEachOf, unlessCancelled } from '../../../../protocol/core/ports/waiting.ts';
import { urlOf } from '../../../../protocol/replication/preload/preload.ts';
import { isPlaylist } from '../../../http/prefetch/film.ts';
import type { ListedFiles } from '../../../http/prefetch/listed-files.ts';
import type { DraftedFile, Drafts, LocatedFile } from '../../../http/preload/drafts.ts';
import { type FilmDeps, fetchFilm, partOf } from '../../../http/preload/films.ts';
import { counted } from '../../../platform/terminal.ts';
import { failureText, type PreloadNeeds, skippedText } from './preload.ts';

/** Longest wait for the origin, and for all files of a film, real ms. */
const CHECK_MS = 5_000;
const FILM_MS = 20_000;
const CONCURRENT_FILES = 8;
/** Statuses with which servers refuse HEAD alone. */
const NO_HEAD = [405, 501];

interface FileCheck {
  /** Bytes. */
  readonly size?: number | undefined;
  readonly warning?: string | undefined;
}

export interface AnnouncedCheck {
  /** Bytes of all `files`. */
  readonly size?: number | undefined;
  /** More than 1 for a playlist. */
  readonly files?: number;
  readonly warnings: readonly string[];
}

/** Finds out whether a file, or the start of its film, can be replicated. Never throws. */
export async function checkAnnounced(
  { drafts, releases }: PreloadNeeds & { readonly drafts: Drafts },
  located: LocatedFile,
): Promise<AnnouncedCheck> {
  const { files, clock } = releases.parts;
  const late = new AbortController();
  let limitMs = CHECK_MS;
  let cancelTimer = clock.after(limitMs, () => late.abort());
  try {
    const file = drafts.take(undefined).describe(located, {});
    const { size, warning, isFilm } = await checkFile(files, file, late.signal);
    if (warning) return { size, warnings: [warning] };
    if (!isFilm) return { size, warnings: [] };
    cancelTimer();
    limitMs = FILM_MS;
    cancelTimer = clock.after(limitMs, () => late.abort());
    return await unlessCancelled(checkStart(releases.parts, file, late.signal), late.signal);
  } catch (error) {
    const why = late.signal.aborted
      ? `the origin has not responded within ${limitMs / 1000} s`
      : coded(error).message;
    return { warnings: [`the URL could not be checked: ${why}`] };
  } finally {
    cancelTimer();
  }
}

async function checkStart(deps: FilmDeps, first: DraftedFile, signal: AbortSignal): Promise<AnnouncedCheck> {
  const { files, skipped, obstacle } = await fetchFilm(first, 'start', deps, signal);
  const checks: FileCheck[] = [];
  await forEachOf(files, CONCURRENT_FILES, async ({ key, bytes = Number.POSITIVE_INFINITY }, index) => {
    const file = { ...partOf(first), key };
    const { size, warning } = await checkFile(deps.files, file, signal);
    checks[index] = { size: size && Math.min(size, bytes), warning: warning && `${urlOf(file)}: ${warning}` };
  });
  const [warning, ...more] = checks.flatMap((check) => check.warning ?? []);
  return {
    size: checks.every(({ size }) => size !== undefined)
      ? sum(checks.map(({ size = 0 }) => size))
      : undefined,
    files: files.length,
    warnings: [
      obstacle && `the film will not be ready: ${obstacle}`,
      warning,
      more.length > 0 && `${counted(more.length, 'more file')} of its start will fail`,
      skipped > 0 && skippedText(skipped),
    ].filter((one) => typeof one === 'string'),
  };
}

/** Goes by the rules, the store, or else a HEAD request. Throws if the origin fails. */
async function checkFile(
  files: ListedFiles,
  file: DraftedFile,
  signal: AbortSignal,
): Promise<FileCheck & { readonly isFilm?: boolean }> {
  const forbidden = files.forbids(file);
  if (forbidden) return { warning: failureText(forbidden) };
  const { stored } = (await files.find(file)) ?? {};
  if (stored?.status === 200)
    return { size: stored.file?.size ?? stored.replica.size, isFilm: isPlaylist(file.key, stored.headers) };
  const { status, size, headers, failure } = await files.probe(file, signal);
  if (failure?.reason === 'not-found')
    return {
      warning: `${failureText(failure)}; check the URL, or publish the file ten minutes before the start`,
    };
  if (failure) return { size, warning: failureText(failure) };
  if (status === 200 || NO_HEAD.includes(status)) return { size, isFilm: isPlaylist(file.key, headers) };
  return { warning: `the origin responds with ${status}, and only a 200 is replicated` };
}
