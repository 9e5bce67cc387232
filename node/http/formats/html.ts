import { scanCss } from './css.ts';
import { isLoaded } from './links.ts';
import { type Attributes, markupEvents } from './markup.ts';
import { absolute, type Outline } from './outline.ts';

/** Elements whose content browsers do not load. */
const INERT = new Set(['template', 'noscript']);
const PLAYLIST = /\.(?:m3u8|mpd)(?:$|\?)/i;

/** Finds what a browser loads with a page: style sheets, scripts, images and playlists. */
export function* scanHtml(text: string, outline: Outline): Generator<void, void> {
  let inertDepth = 0;
  for (const event of markupEvents(text, { xmlMode: false })) {
    if (outline.isFull) return;
    if (event.type === 'pause') yield;
    else if (INERT.has(event.name)) inertDepth += event.type === 'open' ? 1 : -1;
    else if (inertDepth > 0) continue;
    else if (event.type === 'open') {
      scanElement(event.name, event.attributes, outline);
      if (event.attributes.style?.includes('url(')) yield* scanCss(event.attributes.style, outline);
    } else if (event.name === 'style') yield* scanCss(event.text, outline);
  }
}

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
