import { extensionPattern } from '../../../protocol/sites/file-types.ts';
import { scanCss } from './css.ts';
import { isLoaded } from './links.ts';
import { type Attributes, MarkupParser } from './markup.ts';
import { absolute, type Blocker, type Outline, type Scanner } from './outline.ts';

/** Elements whose content browsers do not load. */
const INERT = new Set(['template', 'noscript']);
const PLAYLIST = new RegExp(`${extensionPattern('manifest')}(?:[?]|$)`, 'i');
/** A URL of a `srcset`, which may contain commas, and its descriptor. */
const CANDIDATE = /([^\s,](?:\S*[^\s,])?)(?:,|\s([^,]*)|$)/g;
/** Maximum number of sizes in one `srcset`, and of sources in one picture. */
const CANDIDATES_MAX = 16;
const SRCSET_LENGTH_MAX = 8_192;

/** Finds what a browser loads with a page: style sheets, scripts, images and playlists. It takes the page piece by piece. */
export class PageScanner {
  readonly #parser = new MarkupParser({ xmlMode: false });
  readonly #outline: Outline;
  #inertDepth = 0;
  #isInBody = false;
  #sources: Attributes[] = [];

  constructor(outline: Outline) {
    this.#outline = outline;
  }

  *scan(piece: string): Generator<void, void> {
    const outline = this.#outline;
    for (const event of this.#parser.steps(piece)) {
      if (outline.isFull) return;
      if (event.type === 'pause') yield;
      else if (INERT.has(event.name)) this.#inertDepth += event.type === 'open' ? 1 : -1;
      else if (this.#inertDepth > 0) continue;
      else if (event.type === 'open') yield* this.#open(event.name, event.attributes);
      else if (event.name === 'style') yield* scanCss(event.text, outline);
      else if (event.name === 'picture') this.#sources = [];
    }
  }

  *#open(name: string, attributes: Attributes): Generator<void, void> {
    const outline = this.#outline;
    this.#isInBody ||= name === 'body';
    const blocker = this.#isInBody ? undefined : blockerOf(name, attributes);
    if (blocker) outline.addBlocker(name === 'link' ? attributes.href : attributes.src, blocker);
    else scanElement(name, attributes, outline);
    // Collect a picture's sources until its `img`, which alone determines whether browsers load it at once.
    if (name === 'source' && attributes.srcset && this.#sources.length < CANDIDATES_MAX)
      this.#sources.push(attributes);
    else if (name === 'img') {
      if (attributes.loading !== 'lazy') scanImage(attributes, this.#sources, outline);
      this.#sources = [];
    }
    if (attributes.style?.includes('url(')) yield* scanCss(attributes.style, outline);
  }
}

export const scanHtml: Scanner = (text, outline) => new PageScanner(outline).scan(text);

/** Describes an element of the head if every browser with a screen waits for its file. */
function blockerOf(name: string, attributes: Attributes): Blocker | undefined {
  const { rel = '', media = '', type = '', crossorigin, disabled, async, defer, nomodule } = attributes;
  if ((disabled ?? async ?? defer ?? nomodule) !== undefined || crossorigin === 'use-credentials')
    return undefined;
  const isCrossOrigin = crossorigin !== undefined;
  if (name === 'link' && /^stylesheet$/i.test(rel) && /^(?:all|screen)?$/i.test(media))
    return { as: 'style', isCrossOrigin };
  return name === 'script' && /^(?:\w+\/javascript)?$/i.test(type)
    ? { as: 'script', isCrossOrigin }
    : undefined;
}

/** With a `srcset` or `sources`, `src` is just one more size, which few browsers choose. */
function scanImage(image: Attributes, sources: readonly Attributes[], outline: Outline): void {
  const choices = [...sources, image].filter(({ srcset }) => srcset);
  for (const { srcset = '', sizes, media, type } of choices) {
    const candidates = srcset.length > SRCSET_LENGTH_MAX ? [] : [...srcset.matchAll(CANDIDATE)];
    for (const [, url, descriptor] of candidates.slice(0, CANDIDATES_MAX))
      outline.addSize(url, [descriptor?.trim() || '1x', sizes, media, type].join('|'));
  }
  if (choices.length > 0) outline.addSize(image.src, 'src');
  else outline.addPicture(image.src);
}

function scanElement(name: string, attributes: Attributes, outline: Outline): void {
  const { href, src, rel, poster, nomodule, imagesrcset, imagesizes } = attributes;
  switch (name) {
    case 'base':
      outline.base = absolute(href, outline.base)?.href ?? outline.base;
      return;
    case 'link':
      if (!isLoaded(rel)) return;
      if (imagesrcset || attributes.as === 'image')
        scanImage({ src: href ?? '', srcset: imagesrcset ?? '', sizes: imagesizes ?? '' }, [], outline);
      else outline.add(href);
      return;
    case 'script':
      if (nomodule === undefined) outline.add(src);
      return;
    case 'video':
    case 'audio':
    case 'source':
      outline.addPicture(poster);
      // Add only playlists. A whole film is too large to fetch for a visitor who may not play it.
      if (src && PLAYLIST.test(src)) outline.add(src);
  }
}
