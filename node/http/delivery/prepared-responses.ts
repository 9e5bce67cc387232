import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { ResolvedRequest } from '../admission/request.ts';
import { bodyInMemory, NO_BODY } from '../cache/reply.ts';
import { hitOn } from '../cache/source.ts';
import { ageOf, type StoredResponse } from '../cache/stored-response.ts';
import { PreparedResponse } from '../messages/prepared-response.ts';
import { codedFields, type Form } from '../semantics/codings.ts';
import { firstOf } from '../semantics/fields.ts';
import { headOf, type PopNames } from './head.ts';
import { withoutBody } from './narrowing.ts';
import { hasOwnHead } from './ruled-fields.ts';

/** Maximum total size of prepared responses, bytes, in addition to the memory cache of the store. */
const BYTES_MAX = 16 * 1024 * 1024;

interface Entry {
  /** Value of Age in the head, seconds. */
  readonly age: number;
  /** A new charter may change the head. */
  readonly site: Site;
  /** Set on the second request with the same age, so that cold resources do not evict others. */
  readonly response: PreparedResponse | undefined;
}

/** Returns one map for each form of a response. `only` is for those without compressed forms. */
const formsOf = (): Readonly<Record<Form | 'only', WeakMap<StoredResponse, Entry>>> => ({
  only: new WeakMap(),
  identity: new WeakMap(),
  br: new WeakMap(),
  zstd: new WeakMap(),
  gzip: new WeakMap(),
});

/**
 * Serialized responses for the most requested resources, so that a hit takes a single write. Each is valid for one
 * second, until its Age changes.
 */
export class PreparedResponses {
  readonly #names: PopNames;
  #whole = formsOf();
  #short = formsOf();
  /** Size of the responses that were added to these maps, bytes. */
  #bytes = 0;

  constructor(names: PopNames) {
    this.#names = names;
  }

  /** Returns the response, or a 304 without `body`. Throws if a stored header is invalid. */
  of(
    requested: ResolvedRequest,
    stored: StoredResponse,
    now: number,
    body: Uint8Array | undefined,
    coding: Form | undefined,
  ): PreparedResponse {
    const { request, resolved } = requested;
    const isOwn = hasOwnHead(requested);
    const cache = (body ? this.#whole : this.#short)[coding ?? 'only'];
    const age = ageOf(stored, now);
    const known = isOwn ? undefined : cache.get(stored);
    if (known?.age === age && known.response && known.site === resolved.site) return known.response;
    const whole = {
      status: stored.replica.status,
      fields: coding ? codedFields(stored.fields, coding) : stored.fields,
      body: body ? bodyInMemory(body) : NO_BODY,
      source: hitOn(stored),
      age,
    };
    const reply = body ? whole : withoutBody(whole, 304);
    const head = headOf(this.#names, reply, { request, resolved });
    if (firstOf(stored.fields, 'date') === undefined) head.push('date', new Date().toUTCString());
    const response = new PreparedResponse(reply.status, head, body);
    if (isOwn) return response;
    const isRepeated = known?.age === age;
    cache.set(stored, { age, site: resolved.site, response: isRepeated ? response : undefined });
    // Also count a body that is not the replica's own, because this response keeps it in memory.
    if (isRepeated) this.#count(response.size + (body === stored.replica.body ? 0 : (body?.length ?? 0)));
    return response;
  }

  /** Clears all maps at the limit. Entries expire so soon that tracking their use would cost more. */
  #count(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes <= BYTES_MAX) return;
    this.#whole = formsOf();
    this.#short = formsOf();
    this.#bytes = 0;
  }
}
