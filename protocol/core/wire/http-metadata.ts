import * as v from 'valibot';
import { rows, uint } from './schemas.ts';

/** Maximum size of all header names and values of a response, bytes. */
export const FIELDS_BYTES_MAX = 64 * 1024;
const FIELDS_MAX = 2_000;

/** Header fields of a single connection (RFC 9110 §7.6.1), and others that proxies must not forward. */
export const HOP_BY_HOP: ReadonlySet<string> = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'proxy-authenticate',
  'proxy-authentication-info',
  'proxy-authorization',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
  'http2-settings',
]);

/** Field values that Node can send: Latin-1 without control characters. */
export const FIELD_VALUE = /^[\t\x20-\x7e\x80-\xff]*$/;

const FIELD_NAME = /^[!#$%&'*+\-.^_`|~0-9a-z]+$/;
const isLasting = (text: string): boolean => text !== 'content-length' && !HOP_BY_HOP.has(text);

const name = v.pipe(
  v.string(),
  v.regex(FIELD_NAME, 'field name in lower case'),
  v.check(isLasting, 'field that outlives its connection'),
);

type Fields = readonly (readonly [string, string])[];
const lengthOf = (fields: Fields): number =>
  fields.reduce((sum, [key, value]) => sum + key.length + value.length, 0);

/** Status of a stored response: final, and not "not modified". 206 is that of the head of a sliced file. */
export const replicaStatus = v.pipe(
  uint(599),
  v.minValue(200),
  v.check((status) => status !== 304, 'status of a stored response'),
);

/** Header fields of a stored response, which can be sent to a client as they are. */
export const replicaFields = v.pipe(
  rows(v.strictTuple([name, v.pipe(v.string(), v.regex(FIELD_VALUE, 'field value'))]), FIELDS_MAX),
  v.check((fields) => lengthOf(fields) <= FIELDS_BYTES_MAX, `fields of at most ${FIELDS_BYTES_MAX} bytes`),
  // A Latin-1 character takes up to two bytes in UTF-8. Each field has three headers of up to five bytes.
  v.metadata({ maxBytes: 2 * FIELDS_BYTES_MAX + 15 * FIELDS_MAX }),
);

/**
 * Whether the fields of an origin's response can be stored: with those that the cache adds, they may exceed the limit.
 */
export const areStorable = (fields: Fields): boolean =>
  fields.length <= FIELDS_MAX &&
  lengthOf(fields) <= FIELDS_BYTES_MAX &&
  fields.every(([key, value]) => FIELD_NAME.test(key) && isLasting(key) && FIELD_VALUE.test(value));

/** Maximum length of all surrogate keys of a response, with one separator between them, characters. */
export const TAGS_LENGTH_MAX = 16 * 1024;

export const tagsFit = (tags: readonly string[]): boolean => tags.join(' ').length <= TAGS_LENGTH_MAX;

/** Surrogate keys of a stored response. */
export const replicaTags = v.pipe(
  rows(v.pipe(v.string(), v.minLength(1)), TAGS_LENGTH_MAX / 2),
  v.check((tags) => tagsFit(tags), `surrogate keys of at most ${TAGS_LENGTH_MAX} characters`),
  // A character takes up to three bytes in UTF-8, and so does each header.
  v.metadata({ maxBytes: 3 * (TAGS_LENGTH_MAX + 2) }),
);
