import { type Fields, firstOf } from '../semantics/fields.ts';
import { isManifest } from '../semantics/named-content.ts';
import type { Scanner } from './outline.ts';

export type Format = 'html' | 'css' | 'hls' | 'dash' | 'oci' | 'npm';

/** Loads scanners on first use, so that the parsers do not delay the start of the daemon. */
export const SCANNERS: Readonly<Record<Format, () => Promise<Scanner>>> = {
  html: async () => (await import('./html.ts')).scanHtml,
  css: async () => (await import('./css.ts')).scanCss,
  hls: async () => (await import('./hls.ts')).scanHls,
  dash: async () => (await import('./dash.ts')).scanDash,
  oci: async () => (await import('./oci.ts')).scanManifest,
  npm: async () => (await import('./npm.ts')).scanPackument,
};

/** Returns the format of a response, if it has a scanner. An npm package looks like any JSON, so its client tells. */
export function formatOf(path: string, headers: Fields): Format | undefined {
  const type = firstOf(headers, 'content-type') ?? '';
  if (/^(?:text\/html|application\/xhtml)\b/i.test(type)) return 'html';
  if (/^text\/css\b/i.test(type)) return 'css';
  // Players ignore the media type of playlists, so many origins send a generic one.
  if (/mpegurl/i.test(type) || /\.m3u8(?:$|\?)/.test(path)) return 'hls';
  if (/dash\+xml/i.test(type) || /\.mpd(?:$|\?)/.test(path)) return 'dash';
  if (/vnd\.(?:oci\.image|docker\.distribution)\.manifest\.v[12]\+json/.test(type) && isManifest(path))
    return 'oci';
  return undefined;
}
