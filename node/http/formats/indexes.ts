import { PresageError } from '../../../protocol/core/errors.ts';
import { peek } from '../../platform/peek.ts';
import { codingOf, type Fields, firstOf } from '../semantics/fields.ts';
import { MANIFEST_TYPES } from '../semantics/manifest-forms.ts';
import { isManifest } from '../semantics/named-content.ts';
import { INDEX_STEP, type IndexParser, type Listed, malformed, noIndex, type Probe } from './listing.ts';
import { isProjectPage, repositoryParser } from './repositories.ts';
import { type Body, decompressed } from './text.ts';

/** Maximum size of an index, both before and after decompression, bytes. That of conda-forge takes a third. */
const INDEX_BYTES_MAX = 1024 * 1024 * 1024;
/** Maximum size of what a parser may keep in memory: the text between two files, or an npm document. */
export const KEPT_BYTES_MAX = 128 * 1024 * 1024;
/** Maximum number of files in an index. */
export const LISTED_MAX = 2_000_000;
/** Bytes at the start of a body that tell its compression and its format. */
const START_BYTES = 16_384;
/** Compressions that cannot be read, by their first bytes. */
const UNKNOWN_PACKERS = { '425a68': 'bzip2', '04224d18': 'lz4', '5d0000': 'lzma' };

/** Returns the value of Accept with which to request an index. A registry withholds the types that it does not name. */
export const acceptOfIndex = (path: string): string =>
  isManifest(path)
    ? MANIFEST_TYPES
    : `${isProjectPage(path) ? 'text/html' : 'application/vnd.npm.install-v1+json'}, */*;q=0.8`;

/**
 * Yields the files that an index names: a feed, a sitemap or sitemap index, apt's `InRelease`, `Release` or `Packages`, the
 * index of another package repository, or a manifest of a container registry. It may be compressed with gzip, xz or zstd.
 *
 * Each list is the result of one short step, so the caller can pause between them. Throws `INPUT_MALFORMED` if the body
 * is no such index, is incomplete, or exceeds a limit; the files before that may have been yielded.
 */
export async function* readIndex(
  url: string,
  headers: Fields,
  body: Body,
  probe?: Probe,
  ownParser?: Listed['parser'],
): AsyncGenerator<Listed[]> {
  try {
    const decoded = decompressed(bounded(body), codingOf(headers));
    const { start, whole } = await startOf(bounded(await unpacked(bounded(decoded))));
    let parser = ownParser?.();
    let count = 0;
    let keptBytes = 0;
    const encoding = encodingOf(start, headers);
    const decoder = new TextDecoder(encoding);
    for await (const bytes of whole) {
      // Choose the parser inside the loop, so that a failure releases the body.
      parser ??= await parserFor(url, new TextDecoder(encoding).decode(start).trimStart(), probe);
      for (let at = 0; at < bytes.length; at += INDEX_STEP) {
        const files = parser.write(decoder.decode(bytes.subarray(at, at + INDEX_STEP), { stream: true }));
        count += files.length;
        if (count > LISTED_MAX) throw malformed(`it names more than ${LISTED_MAX} files`);
        keptBytes = files.length > 0 ? 0 : keptBytes + Math.min(INDEX_STEP, bytes.length - at);
        if (keptBytes > KEPT_BYTES_MAX) throw malformed(`it names no file in ${KEPT_BYTES_MAX} bytes`);
        yield files;
      }
    }
    yield parser?.end() ?? [];
  } catch (error) {
    throw error instanceof PresageError ? error : malformed((error as Error).message);
  }
}

/** Goes by the content, because origins send all kinds of media types. Parsers are loaded on first use. */
async function parserFor(url: string, text: string, probe: Probe | undefined): Promise<IndexParser> {
  const { pathname } = new URL(url);
  const ofRepository = await repositoryParser(url, text);
  if (ofRepository) return ofRepository;
  if (text.startsWith('<')) return (await import('./feeds.ts')).feedParser(url);
  if (text.startsWith('{') && isManifest(pathname)) return (await import('./oci.ts')).manifestParser(url);
  if (text.startsWith('{') && isJsonFeed(text)) return (await import('./feeds.ts')).jsonFeedParser(url);
  if (text.startsWith('{')) return (await import('./npm.ts')).packumentParser(url);
  if (/\/(?:In)?Release$/.test(pathname)) return (await import('./apt.ts')).releaseParser(url);
  if (/^package:/i.test(text) || /\/(?:Packages(?:\.\w+)?$|by-hash\/)/.test(pathname))
    return (await import('./apt.ts')).packagesParser(url, text, probe);
  if (/^(?:#.*[\r\n]\s*)*https?:\/\//i.test(text)) return (await import('./feeds.ts')).textSitemapParser(url);
  throw noIndex('it is no feed, sitemap, apt index, npm package or manifest');
}

/** The version comes last if the keys are sorted. */
const isJsonFeed = (start: string): boolean =>
  /"version"\s*:\s*"https?:[\\/]+jsonfeed|"items"\s*:\s*\[/.test(start) &&
  !/"(?:dist-tags|versions)"\s*:/.test(start);

/** XML may have any encoding. Its own word counts before Content-Type, to which servers add their default. */
function encodingOf(start: Buffer, headers: Fields): string {
  const text = start.toString('latin1', 0, 256).trimStart();
  // XML shows UTF-16 by its byte order mark, or by its first character.
  if (/^(?:\xff\xfe|<\0)/.test(text)) return 'utf-16le';
  if (/^(?:\xfe\xff|\0<)/.test(text)) return 'utf-16be';
  if (!text.startsWith('<')) return 'utf-8';
  const [, label] =
    /^<\?xml[^>]*\sencoding\s*=\s*["']([\w.:-]+)/.exec(text) ??
    /charset="?([\w.:-]+)/i.exec(firstOf(headers, 'content-type') ?? '') ??
    [];
  try {
    const { encoding } = new TextDecoder(label);
    // Ignore a declared UTF-16: programs declare the encoding of their strings, and then send UTF-8.
    return encoding.startsWith('utf-16') ? 'utf-8' : encoding;
  } catch {
    // Read an unknown encoding as UTF-8. Most URLs are in ASCII, and a check reports the others.
    return 'utf-8';
  }
}

/** Undoes the compression of a file such as `Packages.xz` or `sitemap.xml.gz`. */
async function unpacked(body: AsyncIterable<Uint8Array>): Promise<Body> {
  const { start, whole } = await startOf(body);
  const magic = start.toString('hex', 0, 6);
  if (magic.startsWith('1f8b')) return decompressed(whole, 'gzip');
  if (magic.startsWith('28b52ffd')) return decompressed(whole, 'zstd');
  if (magic === 'fd377a585a00') return (await import('./xz.ts')).unpackedXz(whole);
  const [, packer] = Object.entries(UNKNOWN_PACKERS).find(([first]) => magic.startsWith(first)) ?? [];
  // Throw inside a loop, so that the body is released.
  if (packer)
    for await (const _ of whole)
      throw noIndex(`it is compressed with ${packer}; publish it with gzip, xz or zstd too`);
  return whole;
}

/** Returns the start of a body, and the body including it. */
async function startOf(
  body: AsyncIterable<Uint8Array>,
): Promise<{ start: Buffer; whole: AsyncIterable<Uint8Array> }> {
  const { head, whole } = await peek(body, ({ length }) => length >= START_BYTES);
  return { start: head.subarray(0, START_BYTES), whole };
}

/** Throws as soon as a body exceeds `maxBytes`. */
export async function* bounded(body: Body, maxBytes = INDEX_BYTES_MAX): AsyncGenerator<Uint8Array> {
  let bytes = 0;
  for await (const piece of body) {
    bytes += piece.length;
    if (bytes > maxBytes) throw malformed(`it is larger than ${maxBytes} bytes`);
    yield piece;
  }
}
