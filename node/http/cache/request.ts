import type { TLSSocket } from 'node:tls';
import type { Site } from '../../../protocol/charter/charter.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Key16, ResourceKey } from '../../../protocol/ids.ts';
import { Directives } from '../caching/directives.ts';
import type { Conditions, Precondition } from '../caching/validators.ts';
import type { HttpRequest, HttpResponse, RequestHead } from '../connections/messages.ts';
import type { StoredResponse } from './stored-response.ts';

/** Maximum number of header lines per request. */
const LINES_MAX = 128;
/** Maximum size of a header section over HTTP/2, bytes. Node enforces this limit only for HTTP/1.1. */
const HEADER_LENGTH_MAX = 16 * 1024;
const NO_CACHE = new Directives(['no-cache']);
const ABSOLUTE = /^https?:\/\/([^/?#@]*)(\/[^#]*)?$/i;

/** A request and the resource that it is for. */
export interface ResolvedRequest {
  readonly request: EdgeRequest;
  readonly resolved: Resolved;
}

/** A resolved request with the objects that read its body and write its response. */
export interface Exchange extends ResolvedRequest {
  readonly message: HttpRequest;
  readonly response: HttpResponse;
}

/** The site and resource that a request is for. */
export interface Resolved {
  readonly site: Site;
  readonly host: string;
  /** The host without its port. */
  readonly name: string;
  readonly key: ResourceKey;
  readonly key16: Key16;
  readonly path: string;
  readonly hasQuery: boolean;
  readonly signed: boolean;
}

/** The parsed head of a request. Throws `HTTP_TOO_LARGE`, or `HTTP_MALFORMED` if the host is ambiguous. */
export class EdgeRequest {
  /** The head as it arrived. It has no socket, because requests are memoized beyond their connection. */
  readonly head: Omit<RequestHead, 'socket'>;
  readonly method: string;
  readonly target: string;
  readonly host: string;
  /** Header lines, `[name, value, …]`. */
  raw: readonly string[];
  /** Whether the request arrived over TLS. */
  readonly secure: boolean;
  readonly range: string | undefined;
  readonly via: string | undefined;
  readonly conditions: Conditions;
  readonly conditional: boolean;
  readonly directives: Directives;
  hasAuthorization: boolean;
  /** Memoized result of evaluating the preconditions against a stored response. */
  evaluated: { readonly stored: StoredResponse; readonly verdict: Precondition } | undefined;

  constructor(message: RequestHead) {
    const raw = message.rawHeaders;
    if (raw.length > 2 * LINES_MAX) throw new PresageError('HTTP_TOO_LARGE', 'too many header lines');
    if (message.httpVersionMajor === 2 && lengthOf(raw) > HEADER_LENGTH_MAX)
      throw new PresageError('HTTP_TOO_LARGE', 'the header section is too long');
    const { method, url, httpVersion, httpVersionMajor } = message;
    this.head = { method, url, httpVersion, httpVersionMajor, rawHeaders: raw };
    this.raw = raw;
    this.method = message.method ?? '';
    this.secure = (message.socket as TLSSocket).encrypted === true;
    this.range = this.#value('range');
    this.via = this.#value('via');
    this.hasAuthorization = this.#value('authorization') !== undefined;
    const control = this.lines('cache-control');
    const noCache = control.length === 0 && this.#value('pragma')?.toLowerCase().includes('no-cache');
    this.directives = control.length > 0 ? new Directives(control) : noCache ? NO_CACHE : Directives.NONE;
    this.conditions = {
      ifMatch: this.#value('if-match'),
      ifNoneMatch: this.#value('if-none-match'),
      ifModifiedSince: this.#value('if-modified-since'),
      ifUnmodifiedSince: this.#value('if-unmodified-since'),
      ifRange: this.#value('if-range'),
    };
    this.conditional = Object.values(this.conditions).some((value) => value !== undefined);
    const target = message.url ?? '';
    const absolute = target.startsWith('/') ? null : ABSOLUTE.exec(target);
    // The authority of an absolute target overrides Host (RFC 9112 §3.2.2).
    const host = this.#namedHost();
    this.host = absolute?.[1] ?? host;
    this.target = absolute ? absolute[2] || '/' : target;
  }

  /** Removes an Authorization header that was meant for the edge. */
  consumeAuthorization(): void {
    this.hasAuthorization = false;
    this.raw = this.raw.filter((_, at) => this.raw[at & ~1]?.toLowerCase() !== 'authorization');
  }

  /** Returns all values of a header. `name` must be in lower case. */
  lines = (name: string): readonly string[] => {
    const lines: string[] = [];
    for (let at = 0; at < this.raw.length; at += 2) {
      const candidate = this.raw[at]!;
      if (candidate.length === name.length && candidate.toLowerCase() === name) lines.push(this.raw[at + 1]!);
    }
    return lines;
  };

  /** Returns the combined value of a header (RFC 9110 §5.3). */
  #value(name: string): string | undefined {
    const lines = this.lines(name);
    return lines.length > 1 ? lines.join(', ') : lines[0];
  }

  #namedHost(): string {
    const hosts = this.lines('host');
    if (hosts.length > 1) throw new PresageError('HTTP_MALFORMED', 'more than one Host field');
    const [host] = hosts;
    const authority = this.#value(':authority');
    // RFC 9113 §8.3.1: the two must name the same host.
    if (authority !== undefined && host !== undefined && authority.toLowerCase() !== host.toLowerCase())
      throw new PresageError('HTTP_MALFORMED', 'Host and :authority differ');
    return host ?? authority ?? '';
  }
}

function lengthOf(raw: readonly string[]): number {
  let length = 0;
  for (const text of raw) length += text.length;
  return length;
}
