/** Maximum number of parts per response. */
export const PARTS_MAX = 64;
/** Maximum number of sizes of images per page. */
export const SIZES_MAX = 256;
/** Maximum number of dependencies per package. */
export const DEPENDENCIES_MAX = 256;
/** Maximum number of segments per playlist, over all tracks. */
export const SEGMENTS_MAX = 8_192;
/** Number of segments that are kept from the end of a live track. */
export const LIVE_SEGMENTS = 64;
/** Number of segments that are fetched ahead of a player. Live players start this far from the end (RFC 8216 §6.3.3). */
export const START_SEGMENTS = 3;
/** Maximum length of a URL, characters. */
export const URL_MAX = 1_024;

/** One rendition of a video or audio stream. */
export interface Track {
  /** URL against which `segments` are resolved. */
  readonly base: string;
  /** References in playing order. */
  readonly segments: readonly string[];
  /** Whether players probably start with this track. */
  readonly isDefault: boolean;
}

/** A style sheet or script without which a browser paints nothing. */
export interface Blocker {
  readonly as: 'style' | 'script';
  /** Whether it is requested with CORS. */
  readonly isCrossOrigin: boolean;
}

/** Adds what `text` refers to to `outline`. Yields after each short step, so that the caller can pause or stop. */
export type Scanner = (text: string, outline: Outline) => Generator<void, void>;

/** The resources that a response refers to. */
export class Outline {
  /** URL against which references are resolved. */
  base: string;
  /** Absolute URLs that clients request right after the response, in document order. */
  readonly parts = new Set<string>();
  /** Those of `parts` that block the first paint. */
  readonly blockers = new Map<string, Blocker>();
  /** Those of `parts` that the markup calls pictures, whatever their extension. */
  readonly pictures = new Set<string>();
  /**
   * Absolute URLs of responsive images, of which a browser loads one each. Every URL has its *slot*: the conditions under
   * which it is chosen, such as `640w` with certain `sizes`.
   */
  readonly sizes = new Map<string, string>();
  readonly tracks: Track[] = [];
  /** The ranges of versions that clients want of a package, if they are known. */
  readonly wanted: readonly string[];
  /** Absolute URLs of the packages that those versions need, each with its range. */
  readonly dependencies: { readonly url: string; readonly range: string }[] = [];
  /** Interval at which a live playlist grows, ms; undefined for all other responses. */
  updateMs: number | undefined;

  constructor(url: string, wanted: readonly string[] = []) {
    this.base = url;
    this.wanted = wanted;
  }

  get isFull(): boolean {
    return this.parts.size >= PARTS_MAX;
  }

  /** Adds a part, unless the reference is invalid or the outline is full. */
  add(reference: string | undefined, base = this.base): void {
    const url = this.isFull ? undefined : absolute(reference, base);
    if (url) this.parts.add(url.href);
  }

  /** Like `add`, for a part that blocks the first paint. */
  addBlocker(reference: string | undefined, blocker: Blocker): void {
    const url = this.isFull ? undefined : absolute(reference, this.base);
    if (!url) return;
    this.parts.add(url.href);
    this.blockers.set(url.href, blocker);
  }

  /** Like `add`, for a picture. */
  addPicture(reference: string | undefined): void {
    const url = this.isFull ? undefined : absolute(reference, this.base);
    if (!url) return;
    this.parts.add(url.href);
    this.pictures.add(url.href);
  }

  /** Adds a size of an image, unless the reference is invalid or known, or there are too many. */
  addSize(reference: string | undefined, slot: string): void {
    const url = this.sizes.size < SIZES_MAX ? absolute(reference, this.base) : undefined;
    if (url && !this.sizes.has(url.href)) this.sizes.set(url.href, slot.slice(0, URL_MAX));
  }

  /** Adds a dependency, unless the reference is invalid or there are too many. */
  depend(reference: string, base: string, range: string): void {
    const url = this.dependencies.length < DEPENDENCIES_MAX ? absolute(reference, base) : undefined;
    if (url) this.dependencies.push({ url: url.href, range });
  }
}

/** Resolves a reference to an HTTP URL. Returns undefined for other schemes, credentials and mere fragments. */
export function absolute(reference: string | undefined, base: string, lengthMax = URL_MAX): URL | undefined {
  if (!reference || reference.length > lengthMax || reference.startsWith('#')) return undefined;
  const url = URL.parse(reference, base);
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password) return undefined;
  url.hash = '';
  return url.href.length <= lengthMax ? url : undefined;
}
