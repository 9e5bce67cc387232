import { FIELD_VALUE, HOP_BY_HOP } from '../../../protocol/core/wire/http-metadata.ts';

/** Header fields in order, names in lower case; a name may occur more than once. */
export type Fields = readonly (readonly [name: string, value: string])[];

/** Visits each header line of a flat list, `[name, value, …]`. */
export function forEachLine(raw: readonly string[], visit: (name: string, value: string) => void): void {
  for (let at = 0; at + 1 < raw.length; at += 2) visit(raw[at]!, raw[at + 1]!);
}

const isBlank = (code: number): boolean => code === 0x20 || code === 0x09;

/** Returns the field value between two offsets of a head, without the blanks around it. */
export function trimmedValue(head: string, from: number, to: number): string {
  let start = from;
  let end = to;
  while (start < end && isBlank(head.charCodeAt(start))) start++;
  while (end > start && isBlank(head.charCodeAt(end - 1))) end--;
  return head.slice(start, end);
}

/** Converts fields to a header object for Node. Repeated fields become arrays. */
export function groupByName(fields: Fields): Record<string, string | string[]> {
  const grouped: Record<string, string | string[]> = Object.create(null);
  for (const [name, value] of fields)
    grouped[name] = grouped[name] === undefined ? value : [grouped[name], value].flat();
  return grouped;
}

/** All lines of a field. */
export function linesOf(fields: Fields, name: string): string[] {
  const lines: string[] = [];
  for (const field of fields) if (field[0] === name) lines.push(field[1]);
  return lines;
}

/** Replaces fields with fixed values. `false` removes a field. */
export const withChanges = (fields: Fields, changes: Readonly<Record<string, string | false>>): Fields => [
  ...fields.filter(([name]) => !Object.hasOwn(changes, name)),
  ...Object.entries(changes).filter((change): change is [string, string] => change[1] !== false),
];

/** The first line of a field. */
export function firstOf(fields: Fields, name: string): string | undefined {
  for (const field of fields) if (field[0] === name) return field[1];
  return undefined;
}

/** Splits comma-separated lines (RFC 9110 §5.6.1) into trimmed, non-empty members. Quoted strings stay intact. */
export function membersOf(lines: readonly string[]): string[] {
  const members: string[] = [];
  for (const line of lines) {
    let start = 0;
    let quoted = false;
    for (let at = 0; at <= line.length; at++) {
      const char = line.charCodeAt(at);
      if (quoted && char === 0x5c) at++;
      else if (char === 0x22) quoted = !quoted;
      else if (at === line.length || (char === 0x2c && !quoted)) {
        const member = line.slice(start, at).trim();
        if (member !== '') members.push(member);
        start = at + 1;
      }
    }
    // An unterminated quoted string extends to the end of its line.
    if (start <= line.length && quoted) {
      const member = line.slice(start).trim();
      if (member !== '' && members.at(-1) !== member) members.push(member);
    }
  }
  return members;
}

/**
 * Fields that are not allowed in trailers (RFC 9110 §6.5.1). They control framing, routing, caching, authentication or
 * the interpretation of the body.
 */
const NEVER_TRAILING = new Set([
  ...HOP_BY_HOP,
  'age',
  'authentication-info',
  'authorization',
  'cache-control',
  'cdn-cache-control',
  'content-encoding',
  'content-length',
  'content-location',
  'content-range',
  'content-security-policy',
  'content-type',
  'cookie',
  'date',
  'expires',
  'host',
  'location',
  'no-vary-search',
  'pragma',
  'retry-after',
  'set-cookie',
  'strict-transport-security',
  'surrogate-control',
  'vary',
  'via',
  'www-authenticate',
]);
const TRAILERS_MAX = 32;

/** Returns the trailers that may be forwarded. Names in `section` must be in lower case. */
export function trailingFields(section: Readonly<Record<string, string | string[] | undefined>>): Fields {
  const fields: [string, string][] = [];
  for (const [name, value] of Object.entries(section))
    for (const line of value === undefined || NEVER_TRAILING.has(name) ? [] : [value].flat())
      if (FIELD_VALUE.test(line) && fields.length < TRAILERS_MAX) fields.push([name, line]);
  return fields;
}

/** End-to-end fields of raw header lines (`[name, value, name, value …]`), names in lower case. */
export function endToEnd(
  raw: readonly string[],
  isWanted?: (name: string, value: string) => boolean,
): [name: string, value: string][] {
  let named: Set<string> | undefined;
  const fields: [string, string][] = [];
  for (let at = 0; at + 1 < raw.length; at += 2) {
    const name = raw[at]!.toLowerCase();
    const value = raw[at + 1]!;
    if (name === 'connection' && value !== 'keep-alive') {
      named ??= new Set();
      for (const option of membersOf([value])) named.add(option.toLowerCase());
    }
    // A colon marks the pseudo-headers of HTTP/2.
    if (name[0] !== ':' && isWanted?.(name, value) !== false && !HOP_BY_HOP.has(name))
      fields.push([name, value]);
  }
  return named ? fields.filter(([name]) => !named.has(name)) : fields;
}

/** Returns the content coding of a response, in lower case. Buckets send an empty field for none. */
export const codingOf = (headers: Fields): string =>
  linesOf(headers, 'content-encoding').join(', ').toLowerCase().replaceAll('x-gzip', 'gzip') || 'identity';

export const withoutFields = (fields: Fields, ...names: readonly string[]): Fields =>
  fields.filter(([name]) => !names.includes(name));
