import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { STORED_KEY_MAX } from '../../../protocol/sites/key.ts';
import { mayExpire } from '../../../protocol/sites/url-tokens.ts';
import { FILM_FILES_MAX, type FilmPart } from '../formats/film.ts';
import { formatOf } from '../formats/formats.ts';
import { bounded } from '../formats/indexes.ts';
import { absolute } from '../formats/outline.ts';
import { type Body, decompressed } from '../formats/text.ts';
import { codingOf, type Fields } from '../semantics/fields.ts';
import { keyOf } from './reader.ts';

/** Maximum size of a playlist, bytes. */
const PLAYLIST_BYTES_MAX = 16 * 1024 * 1024;
/** Maximum numbers of playlists of a film, and of files of its start. */
const PLAYLISTS_MAX = 256;
const START_FILES_MAX = 1_024;
/** Steps of a scan between two pauses, in which clients are served. */
const STEPS = 512;
/** Maximum number of steps for all playlists of a film. A step is a line, an element or a file, and a file takes a few. */
const STEPS_MAX = 8 * FILM_FILES_MAX;
/** A query that signs nothing: one number, such as a time of modification, or a version. */
const VERSION = /^\?(?:\w+=\d{1,13}|(?:v|ver|version)=[\w.-]*)$/;
const WITHHELD = 'the URLs of a rendition have a token, or a rule passes them on';
const NO_MEDIA = 'it leads to no segment that Presage may request';

export interface FilmFile extends Pick<FilmPart, 'isPlaylist' | 'bytes'> {
  readonly key: ResourceKey;
}

/** The files that one playlist names, or all playlists of a film. */
export interface Film {
  readonly files: readonly FilmFile[];
  readonly isLive: boolean;
  /** URLs that Presage must not request: those of other sites, with a token or a variable, or which a rule passes on. */
  readonly skipped: number;
  /** Whether `files` has segments. */
  readonly hasMedia: boolean;
  /** Why a viewer would wait even if all `files` were stored. It names no URL. */
  readonly obstacle: string | undefined;
  /** The work of reading it; see `STEPS_MAX`. */
  readonly steps: number;
}

/** Stands for a playlist whose files are unknown. */
export const unreadable = (obstacle: string): Film => ({
  files: [],
  isLive: false,
  skipped: 0,
  hasMedia: false,
  obstacle,
  steps: 0,
});

export function isPlaylist(key: string, headers: Fields = []): boolean {
  const format = formatOf(key, headers);
  return format === 'hls' || format === 'dash';
}

/** Returns what an HLS playlist or a DASH manifest names. Throws `INPUT_MALFORMED`, or the error of its body. */
export async function readPlaylist(
  { site, key }: { readonly site: Site; readonly key: ResourceKey },
  { headers, body }: { readonly headers: Fields; readonly body: Body },
  extent: 'start' | 'whole',
  clock: Clock,
): Promise<Film> {
  const decoded = decompressed(bounded(body, PLAYLIST_BYTES_MAX), codingOf(headers));
  const pieces: Uint8Array[] = [];
  for await (const piece of bounded(decoded, PLAYLIST_BYTES_MAX)) pieces.push(piece);
  const text = new TextDecoder().decode(Buffer.concat(pieces));
  const isHls = text.startsWith('#EXTM3U');
  if (!isHls && !/<MPD[\s>]/.test(text))
    throw new PresageError('INPUT_MALFORMED', 'it is no HLS playlist and no DASH manifest');
  const scan = isHls
    ? (await import('../formats/hls.ts')).hlsFilm
    : (await import('../formats/dash.ts')).dashFilm;
  const from = { site, host: key.slice(0, key.indexOf('/')) };
  const files = new Map<ResourceKey, FilmFile>();
  const scanning = scan(text, `http://${key}`, extent === 'whole');
  /** The renditions that have a segment in `files`, and those that have one of this site that must not be requested. */
  const [taken, withheld] = [new Set<number>(), new Set<number>()];
  let [skipped, named] = [0, 0];
  for (let steps = 1; ; steps += 1) {
    const { done, value: part } = scanning.next();
    if (done) {
      const obstacle = [...withheld].every((track) => taken.has(track)) ? undefined : WITHHELD;
      return { files: [...files.values()], isLive: part, skipped, hasMedia: taken.size > 0, obstacle, steps };
    }
    if (steps > STEPS_MAX) throw tooMany(STEPS_MAX, 'steps of parsing');
    if (steps % STEPS === 0) await sleep(clock, 0);
    if (!part || (extent === 'start' && !part.isStart)) continue;
    if (++named > filesMax(extent)) throw tooMany(filesMax(extent), 'files');
    const { reference, base, isPlaylist = false, bytes, track } = part;
    const url = absolute(reference, base, STORED_KEY_MAX);
    // Skip a variable that is left, because its value comes from the client.
    const found = url && !reference.includes('{$') ? keyOf(url, from) : undefined;
    if (found && found.length <= STORED_KEY_MAX && !isNeverCached(site, found) && !looksSigned(found, key)) {
      addFile(files, { key: found, isPlaylist, bytes });
      if (track !== undefined) taken.add(track);
    } else {
      skipped += 1;
      // Do not wait for a rendition of another site, because its viewers do not come here.
      const isOwn = url && (url.host === from.host || site.hosts.includes(url.host));
      if (isOwn && track !== undefined) withheld.add(track);
    }
  }
}

/** Returns the files of a film, its playlists first. `read` returns undefined for a playlist that it does not have. */
export async function filmOf(
  key: ResourceKey,
  extent: 'start' | 'whole',
  read: (key: ResourceKey) => Promise<Film | undefined>,
): Promise<Film> {
  const playlists = new Set([key]);
  const media = new Map<ResourceKey, FilmFile>();
  let [isLive, hasMedia, isRead, skipped, steps] = [false, false, true, 0, 0];
  let obstacle: string | undefined;
  for (const playlist of playlists) {
    const named = await read(playlist);
    isLive ||= named?.isLive ?? false;
    hasMedia ||= named?.hasMedia ?? false;
    isRead &&= named !== undefined;
    obstacle ??= named?.obstacle;
    skipped += named?.skipped ?? 0;
    steps += named?.steps ?? 0;
    if (steps > STEPS_MAX) throw tooMany(STEPS_MAX, 'steps of parsing');
    for (const file of named?.files ?? [])
      if (file.isPlaylist) playlists.add(file.key);
      else addFile(media, file);
    if (playlists.size > PLAYLISTS_MAX) throw tooMany(PLAYLISTS_MAX, 'playlists');
    if (media.size > filesMax(extent)) throw tooMany(filesMax(extent), 'files');
  }
  const others = [...media.values()].filter((file) => !playlists.has(file.key));
  return {
    files: [...[...playlists].map((one) => ({ key: one, isPlaylist: true })), ...others],
    isLive,
    skipped,
    hasMedia,
    obstacle: obstacle ?? (isRead && !isLive && !hasMedia ? NO_MEDIA : undefined),
    steps,
  };
}

/**
 * Whether a query may hold a token under an unknown name. The path is not judged, because the names of segments and their
 * folders are full of times and hashes. Nor is the query of the playlist itself, which has been requested already.
 */
function looksSigned(key: ResourceKey, playlist: ResourceKey): boolean {
  const query = queryOf(key);
  return query !== queryOf(playlist) && !VERSION.test(query) && mayExpire(`/${query}`);
}

const queryOf = (key: ResourceKey): string => /\?.*/.exec(key)?.[0] ?? '';

/** Of several ranges of one file, the last end counts. */
function addFile(files: Map<ResourceKey, FilmFile>, file: FilmFile): void {
  const known = files.get(file.key) ?? file;
  files.set(file.key, { ...known, bytes: known.bytes && file.bytes && Math.max(known.bytes, file.bytes) });
}

const filesMax = (extent: 'start' | 'whole'): number =>
  extent === 'whole' ? FILM_FILES_MAX : START_FILES_MAX;

const tooMany = (max: number, what: string) =>
  new PresageError('INPUT_MALFORMED', `it leads to more than ${max} ${what}`);
