import { hasFileTrait } from '../../../protocol/sites/file-types.ts';

const STYLE = /^[^?]*\.css(?:\?|$)/i;

/** Returns the Accept with which a browser will request a part, if its Accept for the page tells that. */
export function browserAccept(key: string, ofPage: string): string | undefined {
  if (!/^text\/(?:html|css),/.test(ofPage)) return undefined;
  if (STYLE.test(key)) return 'text/css,*/*;q=0.1';
  // Only Chromium lists its formats of images for a page too, and ends that list with APNG.
  const formats = ofPage.split(',').filter((type) => type.startsWith('image/'));
  return hasFileTrait(key, 'image') && formats.at(-1) === 'image/apng'
    ? `${formats},image/svg+xml,image/*,*/*;q=0.8`
    : undefined;
}
