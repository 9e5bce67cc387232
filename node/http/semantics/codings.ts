import { Directives } from './directives.ts';
import { type Fields, firstOf, linesOf } from './fields.ts';
import { varyNames } from './vary.ts';

/** The content codings that the edge produces, in its order of preference. */
export const CODINGS = ['br', 'zstd', 'gzip'] as const;
export type Coding = (typeof CODINGS)[number];

/** Sizes of the bodies that are worth compressing, bytes. Larger ones are usually sliced. */
const SIZES = { least: 1024, most: 8 * 1024 * 1024 };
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

/** Whether a complete response gains from compression, and allows it. An unknown size counts as suitable. */
export function isCompressible(fields: Fields, size: number | undefined): boolean {
  if (size !== undefined && (size < SIZES.least || size > SIZES.most)) return false;
  return (
    TEXT.test(firstOf(fields, 'content-type') ?? '') &&
    !fields.some(([name]) => name === 'content-encoding' || DIGEST.test(name)) &&
    !new Directives(linesOf(fields, 'cache-control')).has('no-transform')
  );
}

/** Returns the fields of a response that has compressed forms: those of one form, or of the original. */
export function codedFields(fields: Fields, coding: Coding | 'identity'): Fields {
  const varied: Fields = varyNames(fields).includes('accept-encoding')
    ? fields
    : [...fields, ['vary', 'Accept-Encoding']];
  if (coding === 'identity') return varied;
  // Ranges count the original bytes. A client must not resume a compressed download with one.
  const kept = varied
    .filter(([name]) => name !== 'accept-ranges')
    .map(
      ([name, value]) => [name, name === 'etag' && !value.startsWith('W/') ? `W/${value}` : value] as const,
    );
  return [...kept, ['content-encoding', coding]];
}
