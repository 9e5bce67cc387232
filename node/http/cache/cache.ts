import type { Exchange } from '../admission/exchange.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import { during } from '../messages/stopwatch.ts';
import { rangesToSend } from '../semantics/requested-ranges.ts';
import type { EdgeContext } from './context.ts';
import { type Lookup, reuseOf, type Selected } from './lookup.ts';
import type { Reply } from './reply.ts';
import type { Forwarded, Source } from './source.ts';
import { ageOf, type StoredResponse } from './stored-response.ts';

/** The result of a lookup. */
export interface Found {
  /** Set if the store can answer the request. */
  readonly reply?: Reply | undefined;
  /** The response to revalidate: in the background if there is a reply. */
  readonly stale?: Selected | undefined;
  /** The reason to give if the request has to be forwarded. */
  readonly why: Forwarded;
}

/** Answers requests from the store. */
export class Cache {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;

  constructor(context: EdgeContext, lookup: Lookup) {
    this.#context = context;
    this.#lookup = lookup;
  }

  async lookUp(requested: Exchange): Promise<Found> {
    const { index, demand } = this.#context.deps;
    const { request, resolved, permit } = requested;
    const replicas = await during(permit.stopwatch, 'disk', index.load(resolved.key16, true));
    const now = demand.now();
    const why = replicas.length > 0 ? 'vary-miss' : 'uri-miss';
    const selected = this.#lookup.select(resolved, request.lines, replicas);
    if (!selected) return { why, reply: this.partialReply(requested, { kind: 'hit' }) };
    const { stored } = selected;
    const reuse = reuseOf(selected, request, now);
    if (reuse === 'revalidate')
      return {
        why: stored.fresh(now) && selected.validity !== 'foreign' ? 'request' : 'stale',
        stale: selected,
      };
    if (reuse === 'fresh') return { why, reply: this.storedReply(stored, { kind: 'hit' }, now) };
    return { why, reply: this.storedReply(stored, { kind: 'stale', detail: 'stale' }, now), stale: selected };
  }

  /** Returns the reply with a stored response, and counts that as used. A replica that cannot be sent is dropped. */
  storedReply(stored: StoredResponse, source: Source, now: number): Reply {
    const { blobs, index } = this.#context.deps;
    const { replica } = stored;
    stored.usedAt = now;
    index.touch(replica);
    return {
      status: replica.status,
      fields: stored.fields,
      body: {
        size: replica.size,
        whole: replica.body ?? blobs.peek(replica.content),
        extent: (start, end) => blobs.extent?.(replica.content, start, end),
        read: (start, end) => this.#context.pieces(replica, start, end),
      },
      source: { stored, isReusable: stored.isReusable, ...source },
      age: ageOf(stored, now),
      file: stored.file,
      fallback: async (error) => {
        if (error !== undefined) await this.#context.lost(replica, error);
        return undefined;
      },
    };
  }

  /** Returns the reply with a partial response, if one is fresh and contains all ranges of the request. */
  partialReply({ request, resolved }: ResolvedRequest, source: Source): Reply | undefined {
    if (request.range === undefined) return undefined;
    const { deps, partials } = this.#context;
    const now = deps.demand.now();
    const stored = partials.select(resolved, request.lines);
    if (!stored || reuseOf({ stored, validity: 'valid' }, request, now) !== 'fresh') return undefined;
    const { headers, range, body } = stored;
    const wanted = rangesToSend(request, headers, range.size, deps.clock.now());
    if (wanted.length === 0 || wanted.some(({ start, end }) => start < range.start || end > range.end))
      return undefined;
    async function* read(start = 0, end = range.size): AsyncGenerator<Uint8Array> {
      yield body.subarray(start - range.start, end - range.start);
    }
    return {
      status: 200,
      fields: headers,
      body: { size: range.size, read },
      source,
      age: ageOf(stored, now),
    };
  }
}
