import { PresageError } from '../../../../protocol/core/errors.ts';
import { bodiless } from '../../messages/messages.ts';
import { membersOf, trimmedValue } from '../../semantics/fields.ts';

const STATUS_LINE = /HTTP\/1\.[01] [1-9]\d\d(?: [^\r\n]*)?\r\n/y;
/** Matches field lines up to the end of the text, starting at `lastIndex`. */
const FIELD_LINES = /(?:[\w!#$%&'*+.^`|~-]+:[\t\x20-\x7e\x80-\xff]*\r\n)*$/y;
const LENGTH = /^\d{1,15}$/;
/** A status line with surplus blanks, a later minor version, or the substatus of IIS. */
const LOOSE_STATUS = /^HTTP\/1\.(\d)[ \t]+(\d{3})(?:[. \t][^\r\n]*)?(?=\r\n)/;
/** A line of visible characters that has no colon, or no valid name before it. */
const NAMELESS_LINE = /^(?![\w!#$%&'*+.^`|~-]+:)[!-9;-~\x80-\xff]+(?::[^\r\n]*)?$/;
/** Control characters other than NUL, CR, LF and tab. */
const CONTROL = /[^\0\t\n\r -~\x80-\xff]/g;
/** No repair may decide where a body ends. */
const FRAMING_LINE = /^[^:]*(?:content-length|transfer-encoding)/i;

export interface ParsedResponseHead {
  readonly status: number;
  /** `[name, value, …]`, names in lower case. */
  readonly fields: string[];
  /** Content-Length. Never set together with `isChunked`. */
  readonly length: number | undefined;
  readonly isChunked: boolean;
  /** Whether the connection may carry another request, and the idle time that the server states, ms. */
  readonly persists: boolean;
  readonly idleMs: number | undefined;
  /** The value of Upgrade. Set only for status 101. */
  readonly protocol: string | undefined;
}

export const malformed = (reason: string, proxyStatus = 'http_protocol_error'): PresageError =>
  new PresageError('ORIGIN_PROTOCOL', `${proxyStatus}: ${reason}`, { proxyStatus });

/** Parses a head without its empty line. Throws `ORIGIN_PROTOCOL`, also if the length of the body is ambiguous. */
export function parseHead(text: string): ParsedResponseHead {
  const head = strictHead(text) ?? strictHead(repaired(text).replace(LOOSE_STATUS, plainStatus));
  if (!head) throw malformed('invalid response head');
  return head;
}

/** Parses the field lines of a trailer section. Throws `ORIGIN_PROTOCOL`. */
export function parseTrailers(text: string): string[] {
  const fields = strictFields(text, 0) ?? strictFields(repaired(`\n${text}`), '\r\n'.length);
  if (!fields) throw malformed('invalid trailer');
  return fields;
}

/** Corrects what RFC 9112 asks a proxy to: folded lines (§5.2), blanks before a colon (§5.1), line ends without CR (§2.2). */
const repaired = (head: string): string =>
  head
    .replace(/\r?\n[ \t]+/g, ' ')
    .replace(/(\n[^\s:]+)[ \t]+:/g, '$1:')
    .split(/\r{0,2}\n/)
    .flatMap((line, at) => (at === 0 ? line : repairedField(line)))
    .join('\r\n');

const plainStatus = (_line: string, minor: string, status: string): string =>
  `HTTP/1.${minor === '0' ? 0 : 1} ${status}`;

/** Drops a line that is no field, and replaces the control characters that clients and Node's server would refuse. */
function repairedField(line: string): string[] {
  if (FRAMING_LINE.test(line)) return [line];
  if (NAMELESS_LINE.test(line)) return [];
  // Escape only in cookies and URLs, which applications decode. Elsewhere it would hide a directive such as `private`.
  const isDecoded = /^(?:set-cookie|location):/i.test(line);
  return [line.replace(CONTROL, (char) => (isDecoded ? encodeURIComponent(char) : ' '))];
}

function strictHead(text: string): ParsedResponseHead | undefined {
  STATUS_LINE.lastIndex = 0;
  const fields = STATUS_LINE.test(text) && strictFields(text, STATUS_LINE.lastIndex);
  if (!fields) return undefined;
  const isOld = text['HTTP/1.'.length] === '0';
  let length: number | undefined;
  let isChunked = false;
  let options = '';
  let upgrade = '';
  let idleMs: number | undefined;
  for (let at = 0; at < fields.length; at += 2) {
    const name = fields[at];
    const value = fields[at + 1] ?? '';
    if (name === 'content-length') {
      if (!LENGTH.test(value) || Number(value) !== (length ?? Number(value)))
        throw malformed('invalid or conflicting Content-Length');
      // Remove a repeated length, because clients refuse even an equal one.
      if (length !== undefined) {
        fields.splice(at, 2);
        at -= 2;
      }
      length = Number(value);
    } else if (name === 'transfer-encoding') {
      // Accept only `chunked`, because no request offers another coding (RFC 9112 §7.4).
      if (isChunked || value.toLowerCase() !== 'chunked') throw malformed('unsupported Transfer-Encoding');
      isChunked = true;
    } else if (name === 'connection') options += `,${value}`;
    else if (name === 'upgrade') upgrade = value;
    else if (name === 'keep-alive') idleMs = idleMsIn(value);
  }
  if (isChunked && length !== undefined) throw malformed('both Content-Length and Transfer-Encoding');
  const named = options === '' ? [] : membersOf([options.toLowerCase()]);
  // HTTP/1.0 has no chunks, so the framing of such a response is ambiguous (RFC 9112 §6.1).
  const staysOpen = !named.includes('close') && (!isOld || (named.includes('keep-alive') && !isChunked));
  const status = Number(text.slice('HTTP/1.1 '.length, 'HTTP/1.1 200'.length));
  // Close after a bodiless status that announces a body. Some servers send it, perhaps after the next request.
  const persists = staysOpen && !(bodiless(status) && (isChunked || !!length));
  return {
    status,
    fields,
    length,
    isChunked,
    persists,
    idleMs,
    protocol: status === 101 ? upgrade : undefined,
  };
}

function strictFields(text: string, from: number): string[] | undefined {
  FIELD_LINES.lastIndex = from;
  if (!FIELD_LINES.test(text)) return undefined;
  const fields: string[] = [];
  for (let at = from; at < text.length;) {
    const colon = text.indexOf(':', at);
    const end = text.indexOf('\r', colon);
    fields.push(text.slice(at, colon).toLowerCase(), trimmedValue(text, colon + 1, end));
    at = end + 2;
  }
  return fields;
}

function idleMsIn(keepAlive: string): number | undefined {
  const seconds = /\btimeout=(\d{1,9})/i.exec(keepAlive)?.[1];
  return seconds === undefined ? undefined : 1000 * Number(seconds);
}
