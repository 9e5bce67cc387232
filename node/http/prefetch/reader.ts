import { LRUCache } from 'lru-cache';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { type Rate, TokenBucket } from '../../../protocol/core/token-bucket.ts';
import { canonicalTarget } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import type { Resolved } from '../admission/request.ts';
import type { Content } from '../cache/reply.ts';
import { type Format, formatOf, SCANNERS } from '../formats/formats.ts';
import { scanLinks } from '../formats/links.ts';
import { absolute, type Blocker, Outline } from '../formats/outline.ts';
import { decompressed, readText, textPieces } from '../formats/text.ts';
import { codingOf, linesOf } from '../semantics/fields.ts';
import { ScanTime, SLICE_MS } from './scan-time.ts';

/** Time that the scans of one site and format may take, ms. */
const TIME: Rate = { perSecond: 50, burst: 2_000 };
/** Maximum concurrent scans per format. */
const ACTIVE_MAX = 16;
/** Memory for the results of scans, and the overhead of each key in it, bytes. */
const MEMORY_BYTES = 8 * 1024 * 1024;
const KEY_BYTES = 128;

/** An `Outline`, reduced to the keys that may be prefetched. */
export interface References {
  readonly parts: readonly ResourceKey[];
  /** See `Outline.blockers`. `target` is the path and query as the response spells them. */
  readonly blockers: readonly (Blocker & { readonly key: ResourceKey; readonly target: string })[];
  /** See `Outline.pictures`. */
  readonly pictures: readonly ResourceKey[];
  /** See `Outline.sizes`. */
  readonly sizes: readonly { readonly key: ResourceKey; readonly slot: string }[];
  readonly tracks: readonly { readonly segments: readonly ResourceKey[]; readonly isDefault: boolean }[];
  readonly updateMs: number | undefined;
  readonly dependencies: readonly { readonly key: ResourceKey; readonly range: string }[];
}

export interface ReadOptions {
  readonly format?: Format | 'link';
  /** See `Outline.wanted`. */
  readonly wanted?: readonly string[];
  /** Receives the parts that each piece of a page names, and the pictures among them, before the scan has ended. */
  readonly onParts?: (
    parts: readonly ResourceKey[],
    pictures: readonly ResourceKey[],
    areBlockers: boolean,
  ) => void;
}

/**
 * Scans responses within limits of time and memory. Each format has its own limits, so that a crawler of pages cannot
 * delay live playlists.
 */
export class Reader {
  readonly #world: Pick<World, 'clock' | 'metrics'>;
  readonly #budgets = new Map<string, TokenBucket>();
  readonly #active = { html: 0, css: 0, hls: 0, dash: 0, oci: 0, npm: 0, link: 0 };
  readonly #results = new LRUCache<string, References & { readonly version: string }>({
    maxSize: MEMORY_BYTES,
    sizeCalculation: ({ parts, pictures, blockers, sizes, tracks, dependencies }) =>
      sizes
        .map(({ key, slot }) => key + slot)
        .concat(
          parts,
          pictures,
          blockers.map(({ key, target }) => key + target),
          dependencies.map(({ key }) => key),
          ...tracks.map(({ segments }) => segments),
        )
        .reduce((sum, key) => sum + key.length + KEY_BYTES, 4 * KEY_BYTES),
  });

  constructor(world: Pick<World, 'clock' | 'metrics'>) {
    this.#world = world;
  }

  /** Returns what a response refers to; undefined if it is unreadable or a limit is reached. Never rejects. */
  async read(
    resolved: Resolved,
    content: Content,
    { format = formatOf(resolved.path, content.headers) ?? 'link', wanted = [], onParts }: ReadOptions = {},
  ): Promise<References | undefined> {
    const versionOf = (hash: string) => [hash, format, ...wanted].join('\n');
    const known = this.#results.get(resolved.key16);
    if (typeof content.hash === 'string' && known?.version === versionOf(content.hash)) return known;
    const count = (outcome: string) => this.#world.metrics.count('scans_total', { format, outcome });
    this.#active[format] += 1;
    try {
      const references = await this.#scan(resolved, content, format, wanted, onParts);
      if (references)
        void Promise.resolve(content.hash).then(
          (hash) => hash && this.#results.set(resolved.key16, { ...references, version: versionOf(hash) }),
        );
      count(references ? 'scanned' : 'limited');
      return references;
    } catch {
      count('unreadable');
      return undefined;
    } finally {
      this.#active[format] -= 1;
    }
  }

  async #scan(
    resolved: Resolved,
    content: Content,
    format: Format | 'link',
    wanted: readonly string[],
    onParts: ReadOptions['onParts'],
  ): Promise<References | undefined> {
    const now = this.#world.clock.monotonic();
    const id = `${format} ${resolved.site.id}`;
    const budget = this.#budgets.getOrInsertComputed(id, () => new TokenBucket(TIME, now));
    // Each scan is charged one slice for reading and decompressing, which cannot be timed.
    if (this.#active[format] > ACTIVE_MAX || !budget.take(now, SLICE_MS)) return undefined;
    const outline = new Outline(`http://${resolved.key}`, wanted);
    scanLinks(linesOf(content.headers, 'link'), outline);
    const time = new ScanTime(this.#world.clock, budget);
    if (format === 'html') {
      const scanner = new (await import('../formats/html.ts')).PageScanner(outline);
      const keysOf = (urls: readonly string[]): ResourceKey[] =>
        urls.flatMap((url) => partKeyOf(absolute(url, url), resolved) ?? []);
      let reported = 0;
      for await (const piece of textPieces(content.read(), codingOf(content.headers))) {
        await time.run(scanner.scan(piece));
        if (outline.isFull) break;
        const added = [...outline.parts].slice(reported);
        reported += added.length;
        for (const [areBlockers, urls] of Map.groupBy(added, (url) => outline.blockers.has(url)))
          onParts?.(keysOf(urls), keysOf(urls.filter((url) => outline.pictures.has(url))), areBlockers);
      }
    } else if (format !== 'link') {
      const text = await this.#textOf(content, format, wanted, time);
      if (text === undefined) return undefined;
      const scan = await SCANNERS[format]();
      await time.run(scan(text, outline));
    }
    // A scan that has run out of time still has the start of its text.
    return new ScanTime(this.#world.clock, budget).run(referencesOf(outline, resolved));
  }

  /** Returns undefined if the response is too large. */
  async #textOf(
    { headers, read }: Content,
    format: Format,
    wanted: readonly string[],
    time: ScanTime,
  ): Promise<string | undefined> {
    const { text, isWhole } = await readText(read(), codingOf(headers));
    // The start of a style sheet is useful, but a truncated playlist would seem to be live.
    if (isWhole || format === 'css') return text;
    if (format !== 'npm') return undefined;
    const { excerptOf } = await import('../formats/npm-excerpt.ts');
    return excerptOf(
      () => decompressed(read(), codingOf(headers)),
      wanted,
      (steps) => time.run(steps),
    );
  }
}

function* referencesOf(outline: Outline, from: Resolved): Generator<void, References> {
  function* keysOf(references: Iterable<string>, base: string): Generator<void, ResourceKey[]> {
    const keys: ResourceKey[] = [];
    for (const reference of references) {
      const key = partKeyOf(absolute(reference, base), from);
      if (key) keys.push(key);
      yield;
    }
    return keys;
  }
  const tracks = [];
  for (const { segments, base, isDefault } of outline.tracks)
    tracks.push({ segments: yield* keysOf(segments, base), isDefault });
  const dependencies = [];
  for (const { url, range } of outline.dependencies)
    for (const key of yield* keysOf([url], url)) dependencies.push({ key, range });
  const sizes = [];
  for (const [url, slot] of outline.sizes)
    for (const key of yield* keysOf([url], url)) sizes.push({ key, slot });
  const blockers = [];
  for (const [url, blocker] of outline.blockers) {
    const { host, pathname, search } = new URL(url);
    if (host === from.host)
      for (const key of yield* keysOf([url], url))
        blockers.push({ ...blocker, key, target: pathname + search });
  }
  return {
    blockers,
    parts: yield* keysOf(outline.parts, outline.base),
    pictures: yield* keysOf(outline.pictures, outline.base),
    sizes,
    tracks,
    dependencies,
    updateMs: outline.updateMs,
  };
}

function partKeyOf(url: URL | undefined, from: Resolved): ResourceKey | undefined {
  const key = keyOf(url, from);
  return key === from.key ? undefined : key;
}

/** Returns the key of a URL of the same site. Skips URLs with a token for the origin, which may be valid only once. */
export function keyOf(
  url: URL | undefined,
  { host, site }: Pick<Resolved, 'host' | 'site'>,
): ResourceKey | undefined {
  // A site for all hosts (`*`) must not claim those of third parties.
  if (!url || url.host === '*' || (url.host !== host && !site.hosts.includes(url.host))) return undefined;
  try {
    const { key, signed } = canonicalTarget(url.host, url.pathname + url.search, keyingOf(site));
    return signed ? undefined : key;
  } catch {
    // The edge would reject a client's request for this URL, too.
    return undefined;
  }
}
