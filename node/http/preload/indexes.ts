import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { isList, ListReader } from '../../../protocol/replication/preload/list.ts';
import { STORED_KEY_MAX } from '../../../protocol/sites/key.ts';
import { keyAt } from '../../../protocol/sites/watching.ts';
import { linesOf } from '../../ingest/logs/lines.ts';
import { peek } from '../../platform/peek.ts';
import { acceptOfIndex, readIndex } from '../formats/indexes.ts';
import { isLacking, type Listed, type Probe } from '../formats/listing.ts';
import { decompressed } from '../formats/text.ts';
import type { ListedFiles } from '../prefetch/listed-files.ts';
import { codingOf, firstOf } from '../semantics/fields.ts';
import { hubListingAt } from '../semantics/hub-paths.ts';
import { digestOf, isManifest, namedHashOf, withDigest } from '../semantics/named-content.ts';
import type { LocatedFile, PreloadDraft, Stated } from './drafts.ts';

/** Maximum number of indexes that one preload reads, such as the sitemaps of a sitemap index. */
const INDEXES_MAX = 1_000;
/** Bytes at the start of a body that tell a list from an index. */
const START_BYTES = 4_096;

export interface IndexDeps {
  readonly files: ListedFiles;
  /** Throws if no site serves the URL. */
  locate(url: string): LocatedFile;
  /** Whether the caller reads playlists; see `addFilms`. */
  readonly takesFilms?: boolean;
  /** Whether the caller must learn nothing that was fetched. A preload passes the rules that keep clients out. */
  readonly isDiscreet?: boolean;
}

type Named = Pick<Listed, 'url' | 'isIndex' | 'isOptional'> &
  Stated & { readonly fallbacks?: readonly Named[] };

/** The numbers of URLs in an index that a preload leaves out. */
export interface Skipped {
  foreign: number;
  tooLong: number;
  /** Optional indexes that the package mirror lacks. */
  lacking: number;
  /** Playlists that are not read as films. */
  films: number;
}

export const SEGMENTS_REMEDY = 'This is a playlist. Add `--segments` to load its film.';

/**
 * Adds what an index names to a draft, and what the indexes among these name. Clients also need the indexes themselves, so
 * those that can be stored are added too. A URL that is no index stands for itself.
 */
export async function addIndex(
  draft: PreloadDraft,
  url: string,
  deps: IndexDeps,
  signal: AbortSignal,
): Promise<Skipped> {
  const first = deps.locate(url);
  const indexes = new Map<string, Named>([[baseOf(first), { url }]]);
  const skipped = { foreign: 0, tooLong: 0, lacking: 0, films: 0 };
  function add(file: Named): void {
    signal.throwIfAborted();
    // A site for all hosts (`*`) must not claim those of third parties.
    const { host, hostname, pathname, search } = new URL(file.url);
    const isLong = (text = file.url) => text.length > STORED_KEY_MAX;
    if (host !== first.host && !first.site.hosts.includes(hostname)) skipped.foreign += 1;
    else if (isLong() && isLong(keyAt(first.site, host, pathname + search))) skipped.tooLong += 1;
    else if (!file.isIndex) draft.add(draft.describe(deps.locate(file.url), file));
    else if (indexes.set(file.url, file).size > INDEXES_MAX)
      throw new PresageError('INPUT_MALFORMED', `it leads to more than ${INDEXES_MAX} indexes`);
  }
  for (const named of indexes.values()) {
    const { films } = skipped;
    try {
      for await (const file of filesOf(draft, named, deps, skipped, signal)) add(file);
    } catch (error) {
      const { code, message, data } = coded(error, 'INPUT_MALFORMED');
      if (named.url === url && data.isNoIndex) {
        draft.add(draft.describe(first, {}));
        continue;
      }
      // Skip an optional list that the mirror lacks, unless it lacks them all, which means that it is broken.
      if (named.isOptional && isLacking(data.status) && ++skipped.lacking < indexes.size - 1) continue;
      const usual = data.status
        ? 'Check the URL, and that the origin serves it without a login.'
        : 'Check the URL. docs/guides/events.md#preload-files lists the formats that Presage reads. To load only this file, pass its URL to `presage preload -`.';
      const ofInput = skipped.films > films ? SEGMENTS_REMEDY : usual;
      const remedy = code.startsWith('INPUT_') ? ofInput : data.remedy;
      const shown = deps.isDiscreet ? `${url}: ${discreet(error).message}` : `${named.url}: ${message}`;
      throw new PresageError(
        code,
        shown,
        { remedy: deps.isDiscreet && !code.startsWith('INPUT_') ? undefined : remedy },
        error,
      );
    }
  }
  return skipped;
}

/** Returns an error without the text that may have come from a response. */
export function discreet(error: unknown): PresageError {
  const { code, message, data } = coded(error, 'INPUT_MALFORMED');
  if (typeof data.status === 'number' && code === 'INPUT_UNREADABLE')
    return new PresageError(code, `the origin responds with status ${data.status}`);
  const line = /^line \d+: [^:]+/.exec(message)?.[0];
  return new PresageError(
    code,
    line ?? (code === 'INPUT_MALFORMED' ? 'it is no valid list or index' : undefined),
  );
}

const baseOf = ({ scheme = 'http', host, target }: LocatedFile): string => `${scheme}://${host}${target}`;

/** Opens the first form of an index that the origin has. */
async function open(draft: PreloadDraft, named: Named, { files, locate }: IndexDeps) {
  let failure: unknown;
  for (const form of [named, ...(named.fallbacks ?? [])]) {
    const located = locate(form.url);
    const index = draft.describe(located, { ...form, accept: form.accept ?? acceptOfIndex(located.target) });
    try {
      return { index, url: baseOf(located), ...(await files.open(index)) };
    } catch (error) {
      if (!isLacking(coded(error).data.status)) throw error;
      failure ??= error;
    }
  }
  throw failure;
}

async function* filesOf(
  draft: PreloadDraft,
  named: Named,
  deps: IndexDeps,
  skipped: Skipped,
  signal: AbortSignal,
): AsyncGenerator<Named> {
  const { index, url, headers, body, isStored: isKept } = await open(draft, named, deps);
  async function* decoded() {
    yield* decompressed(body, codingOf(headers));
  }
  const { head, whole } = await peek(decoded(), ({ length }) => length >= START_BYTES);
  const isPlaylist = /^\uFEFF?#EXTM3U|<MPD[\s>]/.test(head.toString('utf8', 0, START_BYTES));
  // Check this first, or a playlist with complete URLs would pass for a list.
  if (deps.takesFilms && isPlaylist) {
    // End the body through a loop, which releases it.
    for await (const _ of whole) break;
    draft.add({ ...index, accept: undefined });
    return;
  }
  if (isPlaylist) skipped.films += 1;
  if (isList(head.toString('utf8', 0, START_BYTES))) {
    // Any word is a relative URL, and would come back in the list of the preload's files.
    const reader = new ListReader('line ', url, !deps.isDiscreet);
    for await (const lines of linesOf(whole, 'raw')) yield* lines.flatMap((line) => reader.read(line) ?? []);
    return;
  }
  const probe: Probe = async (file) =>
    (await deps.files.probe(draft.describe(deps.locate(file), {}), signal)).status;
  const type = headers.filter(([name]) => name === 'content-type');
  for await (const listed of readIndex(url, type, whole, probe)) {
    // Add the index only once it lists a file. It might be no index, which clients request with other headers.
    if (isKept && listed.length > 0) draft.add(index);
    yield* listed.filter(({ choice }) => choice !== 'other').map(namedOf);
  }
  if (isKept) draft.add(index);
  // Clients resolve a tag, and then request the manifest by its digest.
  const digest = isManifest(url) && !namedHashOf(url) && digestOf(headers);
  if (digest && isKept)
    yield { url: withDigest(url, digest), accept: index.accept, hash: digest.split(':')[1] };
  const next = hubListingAt(url) && /<([^>]+)>\s*;\s*rel="?next/.exec(firstOf(headers, 'link') ?? '')?.[1];
  if (next) yield { url: new URL(next, url).href, isIndex: true };
}

const namedOf = ({ hash, fields = [], fallbacks = [], ...file }: Listed): Named => ({
  ...file,
  hash: hash?.hex,
  accept: firstOf(fields, 'accept'),
  acceptEncoding: firstOf(fields, 'accept-encoding'),
  fallbacks: fallbacks.map(namedOf),
});
