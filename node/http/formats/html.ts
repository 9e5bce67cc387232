import { scanCss } from './css.ts';
import { isLoaded } from './links.ts';
import { type Attributes, markupEvents } from './markup.ts';
import { absolute, type Outline, PARTS_MAX } from './outline.ts';

/** Elements whose content browsers do not load. */
const INERT = new Set(['template', 'noscript']);
const PLAYLIST = /\.(?:m3u8|mpd)(?:$|\?)/i;
/** A URL of a `srcset`, which may contain commas, and its descriptor. */
const CANDIDATE = /([^\s,](?:\S*[^\s,])?)(?:,|\s[^,]*|$)/g;
/** Maximum number of sizes of one image. A client loads only one, but it is not known which. */
const CANDIDATES_MAX = 4;
const SRCSET_LENGTH_MAX = 8_192;

/** Finds what a browser loads with a page: style sheets, scripts, images and playlists. */
export function* scanHtml(text: string, outline: Outline): Generator<void, void> {
  let inertDepth = 0;
  const sizes: string[] = [];
  let picture: string[] = [];
  for (const event of markupEvents(text, { xmlMode: false })) {
    if (outline.isFull) return;
    if (event.type === 'pause') yield;
    else if (INERT.has(event.name)) inertDepth += event.type === 'open' ? 1 : -1;
    else if (inertDepth > 0) continue;
    else if (event.type === 'open') {
      const { name, attributes } = event;
      scanElement(name, attributes, outline);
      // Clients use the first source that they support, and only its `img` says whether they load it at once.
      if (name === 'source' && picture.length === 0) picture = candidatesOf(attributes.srcset);
      else if (name === 'link' && isLoaded(attributes.rel))
        sizes.push(...candidatesOf(attributes.imagesrcset));
      else if (name === 'img' && attributes.loading !== 'lazy')
        sizes.push(...picture, ...candidatesOf(attributes.srcset));
      if (attributes.style?.includes('url(')) yield* scanCss(attributes.style, outline);
    } else if (event.name === 'style') yield* scanCss(event.text, outline);
    else if (event.name === 'picture') picture = [];
  }
  // These come last, so that they cannot displace the parts that every client loads.
  for (const size of sizes.slice(0, PARTS_MAX)) outline.add(size);
}

const candidatesOf = (srcset = ''): string[] =>
  srcset.length > SRCSET_LENGTH_MAX
    ? []
    : [...srcset.matchAll(CANDIDATE)].slice(0, CANDIDATES_MAX).map(([, url = '']) => url);

function scanElement(name: string, attributes: Attributes, outline: Outline): void {
  const { href, src, rel, poster, loading, nomodule } = attributes;
  switch (name) {
    case 'base':
      outline.base = absolute(href, outline.base)?.href ?? outline.base;
      return;
    case 'link':
      if (isLoaded(rel)) outline.add(href);
      return;
    case 'script':
      if (nomodule === undefined) outline.add(src);
      return;
    case 'img':
      if (loading !== 'lazy') outline.add(src);
      return;
    case 'video':
    case 'audio':
    case 'source':
      outline.add(poster);
      // A whole film is too large to fetch for a visitor who may not play it.
      if (src && PLAYLIST.test(src)) outline.add(src);
  }
}
