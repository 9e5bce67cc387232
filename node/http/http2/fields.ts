import { validateHeaderName, validateHeaderValue } from 'node:http';
import { forEachLine } from '../semantics/fields.ts';
import { encodeFields } from './hpack.ts';
import { type Priority, readPriority } from './priorities.ts';

const PSEUDO_HEADERS = [':method', ':scheme', ':path', ':authority'];
/** Fields that HTTP/2 forbids (RFC 9113 §8.2.2). */
const CONNECTION_SPECIFIC = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'te',
  'transfer-encoding',
  'upgrade',
]);
const NAME = /^[a-z\d!#$%&'*+.^_`|~-]+$/;
const METHOD = /^[A-Z_-]+$/;
const VALUE = /^(?![\t ])[\t\x20-\x7e\x80-\xff]*$(?<![\t ])/;
const VISIBLE = /^[\x21-\x7e\x80-\xff]+$/;
const LENGTH = /^\d{1,15}$/;

export interface RequestFields {
  readonly method: string;
  readonly url: string;
  /** Value of Content-Length. */
  readonly length: number | undefined;
  readonly priority: Priority | undefined;
}

/** Whether the fields from position `from` on are valid regular fields (RFC 9113 §8.2). */
export function areRegular(fields: readonly string[], from = 0): boolean {
  for (let at = from; at < fields.length; at += 2) {
    const name = fields[at] ?? '';
    const value = fields[at + 1] ?? '';
    const isAllowed = name === 'te' ? value.toLowerCase() === 'trailers' : !CONNECTION_SPECIFIC.has(name);
    if (!isAllowed || !NAME.test(name) || !VALUE.test(value)) return false;
  }
  return true;
}

/**
 * Validates the head of a request (RFC 9113 §8.3.1), or returns `undefined` if it is malformed. Origins get the request
 * over HTTP/1.1, where a line break or a second length could smuggle another request.
 */
export function readRequest(fields: readonly string[]): RequestFields | undefined {
  const pseudo: (string | undefined)[] = [];
  let at = 0;
  for (; fields[at]?.startsWith(':'); at += 2) {
    const position = PSEUDO_HEADERS.indexOf(fields[at] ?? '');
    const value = fields[at + 1] ?? '';
    if (position < 0 || pseudo[position] !== undefined || !VISIBLE.test(value)) return undefined;
    pseudo[position] = value;
  }
  const [method = '', scheme, url = '', authority] = pseudo;
  const isPath = url.startsWith('/') || (url === '*' && method === 'OPTIONS');
  const hasTarget = method === 'CONNECT' ? authority && !scheme && !url : scheme && isPath;
  if (!hasTarget || !METHOD.test(method) || !areRegular(fields, at)) return undefined;
  let length: number | undefined;
  let priority: string | undefined;
  for (; at < fields.length; at += 2) {
    if (fields[at] === 'priority') priority = priority ? `${priority}, ${fields[at + 1]}` : fields[at + 1];
    if (fields[at] !== 'content-length') continue;
    if (length !== undefined || !LENGTH.test(fields[at + 1] ?? '')) return undefined;
    length = Number(fields[at + 1]);
  }
  return { method, url, length, priority: priority === undefined ? undefined : readPriority(priority) };
}

/** Encodes the head of a response, or trailers without `status`. Throws if a name or value is invalid. */
export function responseBlock(fields: readonly string[], status?: number): Buffer {
  const lines = status === undefined ? [] : [':status', String(status)];
  forEachLine(fields, (name, value) => {
    validateHeaderName(name);
    validateHeaderValue(name, value);
    const lower = name.toLowerCase();
    if (!CONNECTION_SPECIFIC.has(lower)) lines.push(lower, VALUE.test(value) ? value : value.trim());
  });
  return encodeFields(lines);
}
