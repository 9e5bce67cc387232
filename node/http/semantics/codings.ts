import { extensionPattern } from '../../../protocol/sites/file-types.ts';
import { Directives } from './directives.ts';
import { codingOf, type Fields, firstOf, linesOf } from './fields.ts';
import { varyNames } from './vary.ts';

/** The content codings that the edge produces, in its order of preference. */
export const CODINGS = ['br', 'zstd', 'gzip'] as const;
export type Coding = (typeof CODINGS)[number];

/** The form in which a client gets a body. */
export type Form = Coding | 'identity';

/** Sizes of the texts that get other forms, bytes. Larger ones are usually sliced. */
export const TEXT_SIZES = { least: 1024, most: 8 * 1024 * 1024 };
const TEXT_TYPES = [
  'text/[^;]+',
  '[^;]+\\+(?:json|xml)',
  'application/(?:(?:x-)?javascript|json|xml|wasm|vnd\\.ms-fontobject)',
  '(?:application|audio)/(?:x-|vnd\\.apple\\.)?mpegurl',
  'font/[ot]tf',
  'image/(?:x-icon|vnd\\.microsoft\\.icon)',
];
const TEXT = new RegExp(`^(?:${TEXT_TYPES.join('|')})\\s*(?:;|$)`, 'i');
/** Fields with which a client checks the very bytes that the origin sent. */
const DIGEST = /^(?:(?:content-|repr-|docker-content-)?digest|content-md5|x-amz-checksum-.*|signature)$/;
const ARCHIVE_NAME = new RegExp(`${extensionPattern('archive')}\\s*(?:[";]|$)`, 'i');
/** Fields that hold only for the origin's bytes. A client must not resume another form with a range of those. */
const OF_BYTES = new Set(['accept-ranges', 'content-encoding', 'content-length']);

/** Whether a complete response is text that may get another coding. An unknown size counts as suitable. */
export const isTransformable = (fields: Fields, size = 0): boolean =>
  size <= TEXT_SIZES.most &&
  TEXT.test(firstOf(fields, 'content-type') ?? '') &&
  /^(?:identity|br|gzip)$/.test(codingOf(fields)) &&
  !forbidsTransform(fields);

const forbidsTransform = (fields: Fields): boolean =>
  fields.some(([name]) => DIGEST.test(name)) ||
  ARCHIVE_NAME.test(firstOf(fields, 'content-disposition') ?? '') ||
  new Directives(linesOf(fields, 'cache-control')).has('no-transform');

/** Whether a complete response has no coding, gains from one, and allows it. */
export const isCompressible = (fields: Fields, size = TEXT_SIZES.least): boolean =>
  size >= TEXT_SIZES.least &&
  firstOf(fields, 'content-encoding') === undefined &&
  isTransformable(fields, size);

const FORM_SUFFIX = /-presage-(?:br|zstd|gzip|identity)"/g;

/** A form has an ETag of its own, so that no range joins it with the original. It stays strong, because If-Match needs that. */
const tagOfForm = (tag: string, form: Form): string =>
  tag.startsWith('W/') ? tag : tag.endsWith('"') ? `${tag.slice(0, -1)}-presage-${form}"` : `W/${tag}`;

/** Returns header lines whose conditions name the origin's ETag in place of that of a form, unless they guard a range. */
export function withOriginTags(raw: readonly string[]): readonly string[] {
  if (!raw.some((text) => text.includes('-presage-'))) return raw;
  const hasRange = raw.some((text, at) => at % 2 === 0 && text.toLowerCase() === 'range');
  const condition = hasRange ? /^if-none-match$/i : /^if(?:-(?:none-)?match)?$/i;
  return raw.map((text, at) =>
    at % 2 === 1 && condition.test(raw[at - 1] ?? '') ? text.replace(FORM_SUFFIX, '"') : text,
  );
}

/** Returns the fields of one form of a response that has several. */
export function codedFields(fields: Fields, form: Form): Fields {
  const varied: Fields = varyNames(fields).includes('accept-encoding')
    ? fields
    : [...fields, ['vary', 'Accept-Encoding']];
  if (form === codingOf(fields)) return varied;
  const kept = varied
    .filter(([name]) => !OF_BYTES.has(name))
    .map(([name, value]) => [name, name === 'etag' ? tagOfForm(value, form) : value] as const);
  return [...kept, ['content-encoding', form]];
}
