import { PIECE_BYTES } from '../../protocol/core/ports/blobs.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { Admitted } from './admission/exchange.ts';
import type { EdgeRequest, ResolvedRequest } from './admission/request.ts';
import type { HitContext } from './cache/context.ts';
import type { Lookup } from './cache/lookup.ts';
import type { OnServed } from './cache/observation.ts';
import { hitOn } from './cache/source.ts';
import type { StoredResponse } from './cache/stored-response.ts';
import type { Picker } from './checks/picker.ts';
import { formOf } from './delivery/compression.ts';
import { PreparedResponses } from './delivery/prepared-responses.ts';
import { lacksParameters } from './delivery/redirected-query.ts';
import type { PreparedResponse } from './messages/prepared-response.ts';
import { type Arrival, waitedSince } from './messages/stopwatch.ts';
import type { Form } from './semantics/codings.ts';
import { evaluate, type Precondition } from './semantics/validators.ts';

/** Returns another form of a stored body, if this thread has it; see `Encodings.get`. */
export type FindEncoded = (replica: Replica, form: Form) => Uint8Array | undefined;

/** Finds fresh responses in memory without creating a promise. */
export class MemoryHits {
  readonly #context: HitContext;
  readonly #lookup: Lookup;
  readonly #encoded: FindEncoded;
  readonly #prepared: PreparedResponses;
  readonly #onServed: OnServed;
  readonly #picker: Picker;

  constructor(context: HitContext, lookup: Lookup, encoded: FindEncoded, onServed: OnServed, picker: Picker) {
    this.#picker = picker;
    this.#encoded = encoded;
    this.#context = context;
    this.#lookup = lookup;
    this.#prepared = new PreparedResponses(context);
    this.#onServed = onServed;
  }

  /**
   * Returns the stored response that matches the request, and reports it as served. If its head is invalid, drops the
   * replica, and the request continues as a miss. `arrival` is set if it has waited.
   */
  hit(requested: Admitted, arrival?: Arrival): PreparedResponse | undefined {
    const { deps, uplink } = this.#context;
    // Leave a front's request to the full path, because each response to it needs a lease of its own.
    if (
      requested.bypass ||
      requested.request.needsForwardAuth ||
      (requested.request.isFromFront && deps.leaseIssuer)
    )
      return undefined;
    const now = deps.demand.now();
    const startedAt = deps.clock.monotonic();
    const stored = this.#select(requested, now);
    const verdict =
      stored && requested.request.conditional ? this.#verdict(requested.request, stored) : 'proceed';
    if (!stored || stored.file || verdict === 'failed') return undefined;
    const { replica } = stored;
    if (lacksParameters(replica.status, requested.request)) return undefined;
    if (replica.status >= 400 && requested.resolved.effectiveRules.settings.errorPages) return undefined;
    const short = verdict === 'not-modified';
    let form = formOf(requested, stored);
    let encoded = form && form !== stored.coding ? this.#encoded(replica, form) : undefined;
    if (encoded?.length === 0) [form, encoded] = [stored.coding as Form, undefined];
    const isOriginal = !form || form === stored.coding;
    const body = short
      ? undefined
      : isOriginal
        ? (replica.body ?? deps.blobs.peek(replica.content))
        : encoded;
    if (!short && (!body || body.length > PIECE_BYTES)) return undefined;
    const bytes = body?.length ?? 0;
    const { overflow } = requested.resolved.effectiveRules.settings;
    const isPaced = uplink.paces(bytes, Boolean(overflow));
    if (isPaced && (!uplink.hasRoom(bytes, startedAt) || (overflow && uplink.isFull(startedAt))))
      return undefined;
    if (this.#picker.takes(requested, stored, startedAt)) return undefined;
    const { limits } = requested.request;
    if (limits && !limits.takeWhole(bytes)) return undefined;
    let response: PreparedResponse;
    try {
      response = this.#prepared.of(requested, stored, now, body, form);
    } catch (error) {
      void this.#context.lost(replica, error);
      return undefined;
    }
    stored.usedAt = now;
    deps.index.touch(replica);
    if (isPaced) uplink.book(bytes, startedAt);
    this.#onServed(requested.client, requested, now, arrival?.at ?? startedAt, {
      status: response.status,
      bytes,
      size: replica.size,
      source: hitOn(stored),
      waited: arrival && waitedSince(arrival, startedAt),
    });
    return response;
  }

  #select({ request, resolved }: ResolvedRequest, now: number): StoredResponse | undefined {
    if (request.method !== 'GET' || request.range !== undefined || !request.directives.empty)
      return undefined;
    const own = this.#lookup.select(resolved, request.lines);
    return own?.validity === 'valid' && own.stored.fresh(now) ? own.stored : undefined;
  }

  #verdict({ conditions }: EdgeRequest, { replica, headers }: StoredResponse): Precondition {
    return evaluate(conditions, replica.status, headers, this.#context.deps.clock.now());
  }
}
