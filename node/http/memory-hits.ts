import type { OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { ServerHttp2Stream } from 'node:http2';
import { PIECE_BYTES } from '../../protocol/ports/blobs.ts';
import type { Client } from './cache/client.ts';
import type { EdgeContext } from './cache/context.ts';
import type { Lookup } from './cache/lookup.ts';
import type { Served } from './cache/observation.ts';
import type { EdgeRequest, ResolvedRequest } from './cache/request.ts';
import type { StoredResponse } from './cache/stored-response.ts';
import { evaluate, type Precondition } from './caching/validators.ts';
import { FastResponse, type ResponseHost } from './connections/fast-response.ts';
import { PreparedResponses } from './prepared-responses.ts';

/** Hears of an answer once all of it has been handed on; `at` is demand ms of the request. */
export type OnServed = (client: Client, requested: ResolvedRequest, at: number, served: Served) => void;

/** Writes a response; a 304 has no body. */
type Write = (status: number, head: string[], body: Uint8Array | undefined) => void;

/** The common case, without a promise: a fresh stored response whose bytes are in memory. */
export class MemoryHits {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #prepared: PreparedResponses;
  readonly #onServed: OnServed;

  constructor(context: EdgeContext, lookup: Lookup, onServed: OnServed) {
    this.#context = context;
    this.#lookup = lookup;
    this.#prepared = new PreparedResponses(context.pop);
    this.#onServed = onServed;
  }

  /** Answers if it can; false if nothing was sent. */
  respond(client: Client, requested: ResolvedRequest, response: ServerResponse): boolean {
    const host = response instanceof FastResponse ? response.host : undefined;
    return this.#send(client, requested, host, (status, head, body) =>
      response.writeHead(status, head).end(body),
    );
  }

  /** Answers a request that was read before, if the answer stands ready. */
  serveRepeated(host: ResponseHost, client: Client, requested: ResolvedRequest): boolean {
    return this.#send(client, requested, host);
  }

  /** The same on a stream of HTTP/2, without Node's request and response objects, which cost as much as all the rest. */
  onStream(stream: ServerHttp2Stream, client: Client, requested: ResolvedRequest): boolean {
    return this.#send(client, requested, undefined, (status, head, body) => {
      stream.respond(headersOf(status, head), { endStream: !body });
      if (body) stream.end(body);
    });
  }

  /**
   * Answers from the stored response that the request selects, if there is one: in one piece if that stands ready for a
   * connection, else by `write`. If its head cannot be written, the replica is dropped, and the request continues as a
   * miss.
   */
  #send(client: Client, requested: ResolvedRequest, host: ResponseHost | undefined, write?: Write): boolean {
    const { deps, pop } = this.#context;
    const now = deps.demand.now();
    const stored = this.#select(requested, now);
    const verdict =
      stored && requested.request.conditional ? this.#verdict(requested.request, stored) : 'proceed';
    if (!stored || verdict === 'failed') return false;
    const { replica } = stored;
    const short = verdict === 'not-modified';
    const body = short ? undefined : (replica.body ?? deps.blobs.peek(replica.content));
    if (!short && !body) return false;
    const status = short ? 304 : replica.status;
    try {
      const ready = host && this.#prepared.of(stored, now, host.persistence, body);
      if (ready) host.sendWhole(ready);
      else if (!write || (body && body.length > PIECE_BYTES)) return false;
      else write(status, short ? stored.freshShortHead(now, pop) : stored.freshHead(now, pop), body);
    } catch (error) {
      void this.#context.lost(replica, error);
      return false;
    }
    stored.usedAt = now;
    deps.index.touch(replica);
    const { setsCookie } = stored;
    const bytes = body?.length ?? 0;
    this.#onServed(client, requested, now, {
      status,
      bytes,
      hit: 'hit',
      size: replica.size,
      used: stored,
      setsCookie,
    });
    return true;
  }

  #select({ request, resolved }: ResolvedRequest, now: number): StoredResponse | undefined {
    if (request.method !== 'GET' || request.range !== undefined || !request.directives.empty)
      return undefined;
    const own = this.#lookup.select(resolved, request.lines);
    if (own?.standing === 'valid' && own.stored.fresh(now)) return own.stored;
    return this.#lookup.selectEquivalent(resolved, request.lines, now)?.stored;
  }

  #verdict(request: EdgeRequest, stored: StoredResponse): Precondition {
    const { evaluated } = request;
    if (evaluated?.stored === stored) return evaluated.verdict;
    const { conditions } = request;
    const verdict = evaluate(
      conditions,
      stored.replica.status,
      stored.headers,
      this.#context.deps.clock.now(),
    );
    // A date with two digits for its year may come to mean another; tags mean the same for ever.
    if (conditions.ifNoneMatch !== undefined && conditions.ifUnmodifiedSince === undefined)
      request.evaluated = { stored, verdict };
    return verdict;
  }
}

/** Fields as a stream of HTTP/2 takes them; those that come more than once as lists. */
function headersOf(status: number, fields: readonly string[]): OutgoingHttpHeaders {
  const headers: OutgoingHttpHeaders = { ':status': status };
  for (let at = 0; at + 1 < fields.length; at += 2) {
    const name = fields[at]!;
    const before = headers[name];
    headers[name] = before === undefined ? fields[at + 1] : [before, fields[at + 1]!].flat().map(String);
  }
  return headers;
}
