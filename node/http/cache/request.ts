import type { IncomingMessage, ServerResponse } from 'node:http';
import type { TLSSocket } from 'node:tls';
import type { Site } from '../../../protocol/charter/charter.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Key16, ResourceKey } from '../../../protocol/ids.ts';
import { Directives } from '../caching/directives.ts';
import type { Conditions, Precondition } from '../caching/validators.ts';
import type { StoredResponse } from './stored-response.ts';

/** Header lines of one request; more are refused. */
const LINES_MAX = 128;
/** Length of a header section over HTTP/2, which Node does not limit as it does for HTTP/1.1. */
const HEADER_LENGTH_MAX = 16 * 1024;
const NO_CACHE = new Directives(['no-cache']);
const ABSOLUTE = /^https?:\/\/([^/?#@]*)(\/[^#]*)?$/i;

/** A request and the resource that it is for. */
export interface ResolvedRequest {
  readonly request: EdgeRequest;
  readonly resolved: Resolved;
}

/** The same with Node's objects for the request and its response. */
export interface Exchange extends ResolvedRequest {
  readonly message: IncomingMessage;
  readonly response: ServerResponse;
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

/** A request as the edge reads it. Throws `HTTP_MALFORMED` for what could be read in two ways. */
export class EdgeRequest {
  readonly method: string;
  readonly target: string;
  readonly host: string;
  /** Header lines, `[name, value, …]`. */
  raw: readonly string[];
  /** Whether it came over TLS. */
  readonly secure: boolean;
  readonly range: string | undefined;
  readonly via: string | undefined;
  readonly conditions: Conditions;
  readonly conditional: boolean;
  readonly directives: Directives;
  hasAuthorization: boolean;
  /** What its entity tags say of a stored response, once they have been held against it. */
  evaluated: { readonly stored: StoredResponse; readonly verdict: Precondition } | undefined;

  constructor(message: IncomingMessage) {
    const raw = message.rawHeaders;
    if (raw.length > 2 * LINES_MAX) throw new PresageError('HTTP_TOO_LARGE', 'Too many header lines');
    if (message.httpVersionMajor === 2 && lengthOf(raw) > HEADER_LENGTH_MAX)
      throw new PresageError('HTTP_TOO_LARGE', 'The header section is too long');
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
    // The authority of an absolute target goes before Host (RFC 9112 §3.2.2).
    const host = this.#namedHost();
    this.host = absolute ? absolute[1]! : host;
    this.target = absolute ? absolute[2] || '/' : target;
  }

  /** Authorization was meant for the edge: from here on the request is as if it had come without. */
  consumeAuthorization(): void {
    this.hasAuthorization = false;
    this.raw = this.raw.filter((_, at) => this.raw[at & ~1]!.toLowerCase() !== 'authorization');
  }

  /** All lines of a field, by its name in lower case. */
  lines = (name: string): readonly string[] => {
    const lines: string[] = [];
    for (let at = 0; at < this.raw.length; at += 2) {
      const candidate = this.raw[at]!;
      if (candidate.length === name.length && candidate.toLowerCase() === name) lines.push(this.raw[at + 1]!);
    }
    return lines;
  };

  /** The lines of a field as one (RFC 9110 §5.3). */
  #value(name: string): string | undefined {
    const lines = this.lines(name);
    return lines.length > 1 ? lines.join(', ') : lines[0];
  }

  #namedHost(): string {
    const hosts = this.lines('host');
    if (hosts.length > 1) throw new PresageError('HTTP_MALFORMED', 'More than one Host field');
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
