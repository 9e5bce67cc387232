import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { urlOf } from '../../../protocol/replication/preload/preload.ts';
import { type Film, filmOf, isPlaylist, readPlaylist } from '../prefetch/film.ts';
import type { ListedFiles } from '../prefetch/listed-files.ts';
import { codingOf, linesOf } from '../semantics/fields.ts';
import type { DraftedFile, PreloadDraft } from './drafts.ts';

export interface FilmDeps {
  readonly files: ListedFiles;
  readonly clock: Clock;
}

/** Reads the playlists of a film at the origin. An error names the playlist that has caused it. */
export function fetchFilm(
  first: DraftedFile,
  extent: 'start' | 'whole',
  { files, clock }: FilmDeps,
  signal: AbortSignal,
): Promise<Film> {
  return filmOf(first.key, extent, async (key) => {
    signal.throwIfAborted();
    const file = { ...partOf(first), key };
    try {
      return await readPlaylist(file, await files.open(file), extent, clock);
    } catch (error) {
      const { code, message, data } = coded(error, 'INPUT_MALFORMED');
      const remedy = code.startsWith('INPUT_')
        ? 'Check that the origin serves this playlist without a login.'
        : data.remedy;
      throw new PresageError(code, `${urlOf(file)}: ${message}`, { remedy }, error);
    }
  });
}

/** Adds the films of the playlists in a draft to it. Returns the number of URLs that are left out. */
export async function addFilms(draft: PreloadDraft, deps: FilmDeps, signal: AbortSignal): Promise<number> {
  const listed = draft.files();
  // A URL that stands alone needs no extension, because the operator has said what it is.
  const playlists = listed.length === 1 ? listed : listed.filter(({ key }) => isPlaylist(key));
  if (playlists.length === 0)
    throw new PresageError('INPUT_MALFORMED', '--segments: the list names no playlist', {
      remedy: 'Name a file that ends in .m3u8 or .mpd, or leave out `--segments`.',
    });
  const known = new Set<string>();
  let skipped = 0;
  for (const playlist of playlists) {
    if (known.has(urlOf(playlist))) continue;
    const film = await fetchFilm(playlist, 'whole', deps, signal);
    if (film.isLive)
      throw new PresageError(
        'INPUT_MALFORMED',
        `${urlOf(playlist)}: the stream is live, so it has no whole`,
        {
          remedy: 'Use `presage announce` for a live stream. A film needs #EXT-X-ENDLIST, or type="static".',
        },
      );
    if (!film.hasMedia)
      throw new PresageError('INPUT_MALFORMED', `${urlOf(playlist)}: ${film.obstacle}`, {
        remedy:
          'docs/guides/events.md#films says which URLs are left out. Without `--segments`, only the playlist is loaded.',
      });
    skipped += film.skipped;
    /** Whether the origin compresses, for each playlist, and for the other files by their extension. */
    const codes = new Map<string, boolean>();
    for (const { key, isPlaylist: isRead } of film.files) {
      const file = { ...partOf(playlist), key };
      draft.add(file);
      const kind = isRead ? key : (/\.\w+(?=\?|$)/.exec(key)?.[0] ?? '');
      if (!codes.has(kind)) codes.set(kind, await isCoded(file, deps.files, signal));
      // Also load the uncompressed variant, because players such as ffmpeg accept no content coding.
      if (codes.get(kind)) draft.addUncoded(file);
      if (isRead) known.add(urlOf(file));
    }
  }
  return skipped;
}

async function isCoded(file: DraftedFile, files: ListedFiles, signal: AbortSignal): Promise<boolean> {
  // Ignore a failed probe, because the preload itself reports that file.
  const { headers = [] } =
    (await files.find(file))?.stored ?? (await files.probe(file, signal).catch(() => undefined)) ?? {};
  return codingOf(headers) !== 'identity' && linesOf(headers, 'vary').length > 0;
}

/** Returns what the files of a film have in common with its first playlist. */
export const partOf = ({ site, isHttps }: DraftedFile): Omit<DraftedFile, 'key'> => ({
  site,
  isHttps,
  hash: undefined,
  size: undefined,
  accept: undefined,
  acceptEncoding: undefined,
});
