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
import { http2Headers } from './connections/http2-headers.ts';
import type { HttpResponse } from './connections/messages.ts';
import { PreparedResponses } from './prepared-responses.ts';

/** Called after the last write of a response. The request arrived `at` demand ms and `startedAt` monotonic ms. */
export type OnServed = (
  client: Client,
  requested: ResolvedRequest,
  at: number,
  startedAt: number,
  served: Served,
) => void;

/** Writes a response; a 304 has no body. */
type Write = (status: number, head: string[], body: Uint8Array | undefined) => void;

/** Fast path for cache hits: sends fresh responses from memory without creating a promise. */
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

  /** Tries to serve a request from memory. Returns false if nothing was sent. */
  respond(client: Client, requested: ResolvedRequest, response: HttpResponse): boolean {
    const host = response instanceof FastResponse && response.shouldKeepAlive ? response.host : undefined;
    return this.#send(client, requested, host, (status, head, body) =>
      response.writeHead(status, head).end(body),
    );
  }

  /** Serves a memoized request if its response is prepared. */
  serveRepeated(host: ResponseHost, client: Client, requested: ResolvedRequest): boolean {
    return this.#send(client, requested, host);
  }

  /** Like `respond`, but directly on an HTTP/2 stream. Node's request and response objects would double the cost. */
  onStream(stream: ServerHttp2Stream, client: Client, requested: ResolvedRequest): boolean {
    return this.#send(client, requested, undefined, (status, head, body) => {
      stream.respond(Object.assign(http2Headers(head), { ':status': status }), { endStream: !body });
      if (body) stream.end(body);
    });
  }

  /**
   * Sends the stored response that matches the request: as a prepared buffer to `host` if possible, otherwise with
   * `write`. If the head cannot be written, drops the replica, and the request continues as a miss.
   */
  #send(client: Client, requested: ResolvedRequest, host: ResponseHost | undefined, write?: Write): boolean {
    const { deps, pop } = this.#context;
    const now = deps.demand.now();
    const startedAt = deps.clock.monotonic();
    const stored = this.#select(requested, now);
    const verdict =
      stored && requested.request.conditional ? this.#verdict(requested.request, stored) : 'proceed';
    if (!stored || stored.file || verdict === 'failed') return false;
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
    this.#onServed(client, requested, now, startedAt, {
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
    if (own?.validity === 'valid' && own.stored.fresh(now)) return own.stored;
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
    // Memoize only comparisons of entity tags. The meaning of a two-digit year depends on the current time.
    if (conditions.ifNoneMatch !== undefined && conditions.ifUnmodifiedSince === undefined)
      request.evaluated = { stored, verdict };
    return verdict;
  }
}
