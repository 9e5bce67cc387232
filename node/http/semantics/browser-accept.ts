const STYLE = /^[^?]*\.css(?:\?|$)/i;

/** Whether an Accept is that of a browser for a page or a style sheet. */
export const isOfBrowser = (accept = ''): boolean => /^text\/(?:html|css),/.test(accept);

/** Whether such an Accept is that of a full browser, which sends another one for pictures. A script mostly does not. */
export const negotiatesPictures = (accept = ''): boolean =>
  /^text\/(?:css|html,application\/xhtml\+xml),/.test(accept);

/** Returns the Accept with which browsers request a key, if it names a style sheet. */
export const styleAccept = (key: string): string | undefined =>
  STYLE.test(key) ? 'text/css,*/*;q=0.1' : undefined;

/** Returns the Accept with which a browser requests pictures, if another Accept of that browser tells it. */
export function pictureAccept(accept = ''): string | undefined {
  if (accept.startsWith('image/')) return accept;
  // Only Chromium lists its formats of images for a page too, and ends that list with APNG.
  const formats = accept.split(',').filter((type) => type.startsWith('image/'));
  return formats.at(-1) === 'image/apng' ? `${formats},image/svg+xml,image/*,*/*;q=0.8` : undefined;
}
