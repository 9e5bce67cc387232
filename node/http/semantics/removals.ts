import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import { extensionPattern } from '../../../protocol/sites/file-types.ts';
import { type Fields, firstOf } from './fields.ts';
import { isFallback } from './media-types.ts';
import type { ResponseHead } from './variants.ts';

/** Field of a stored file that the origin no longer has: the date at which a PoP first noticed that. */
export const REMOVED_FIELD = 'presage-removed';

/** Files that an open page needs. Pictures and documents are left out, because people delete those on purpose. */
const CODE = new RegExp(`${extensionPattern('bundled')}$`);
/** Folders in which bundlers put a hash into every name. That of Vite may look like a word. */
const BUNDLED = /\/(?:_next\/static|_nuxt|_astro|_app\/immutable)\/|\/assets\/[^/]+-[\w-]{8}\.\w+$/;
const HASHED = /(?:[/.-][\da-f]{8,64}|[.-](?=[a-z_-]{0,7}[A-Z\d])[\w-]{8})(?:\.(?:chunk|bundle|min))?\.\w+$/;

/** Whether a key names a script, style sheet or font, and seems to have a hash in its path. A word can look like one. */
export function isVersionedCode(key: string): boolean {
  const path = withoutQuery(key);
  return CODE.test(path) && (BUNDLED.test(path) || HASHED.test(path));
}

/** Whether a response means that the origin lacks a file. A bucket that may not be listed sends 403 for that. */
export const isRemoval = (
  { originAuth }: Settings,
  key: string,
  { status, headers }: ResponseHead,
): boolean =>
  status === 404 ||
  (status === 403 && originAuth?.kind === 's3') ||
  ((status === 200 || status === 206) && isFallback(key, headers));

export const isRemoved = (headers: Fields): boolean => firstOf(headers, REMOVED_FIELD) !== undefined;

/** Whether a stored file is served although the origin has sent this `response`. */
export const outlives = (
  {
    key,
    effectiveRules: { settings },
  }: { readonly key: string; readonly effectiveRules: { readonly settings: Settings } },
  response: ResponseHead,
): boolean => isRemoval(settings, key, response) && !!settings.keepRemoved;
