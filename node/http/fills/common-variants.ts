import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { areSame, fingerprintOf } from '../../../protocol/core/fingerprint.ts';
import { commonVariant, type Replica } from '../../../protocol/core/replica.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { CachePolicy } from '../semantics/cache-policy.ts';
import { type Fields, withoutFields } from '../semantics/fields.ts';
import { clearanceOf, unkeyedIn, unkeyedList, unkeyedSetOf } from '../semantics/unkeyed.ts';
import { nameOf, personalOf, unkeyedPartOf } from '../semantics/variants.ts';
import { ConstantHeaders } from './constant-headers.ts';
import type { FillRequest, UpstreamRequest } from './fill.ts';
import { fillFor } from './fill-request.ts';
import { backgroundRequest, detached, fieldsSelecting } from './requests.ts';

// Finds out that unknown request headers do not matter for a resource. Otherwise each of their values would have its
// own particular variant, which never leaves this PoP (`semantics/variants.ts`).
//
// An app sends a new `X-Device` value from each phone. Once two values have got the same body, a background request
// goes without the header. If it gets that body too, it is stored as the common variant, for all clients. If every
// client sends the same value, a second one never comes. The common variant is then fetched after the first response,
// and is *cleared* for that value: peers can have it, but requests with another value still miss.
//
// - If only a preset gives the common variant its lifetime, it serves a value that has got its body, and all after two.
// - The shared response always comes from a request without the unknown headers.
// - It is stored only if it has the body that the clients got. An equal ETag proves nothing: an API key may change the
//   bytes and keep it. So a range, which has no body to compare, starts no attempt.
// - A failed attempt is remembered for that body, and `constant-headers.ts` backs off for headers that keep mattering.

const TRIED_MAX = 16_384;
/** Sets of names or values that one response remembers. Clients choose them. */
const IGNORED_MAX = 8;
/** Shortest lifetime for which other PoPs may save more requests than the one that clears a constant header, ms. */
const LIFETIME_MIN_MS = 30_000;
/** The parts of a variant key by which Next.js selects a form of a page. They identify no client. */
const ROUTING = /^(rsc|next-router-[a-z-]+)\n(?:-|=([ -~]*))\n/gm;

/** The response that clients with unknown headers have got, and the common variant that should equal it. */
interface Model extends Pick<StoredResponse, 'status' | 'headers' | 'file' | 'bodyId'> {
  readonly variant: string;
}

/** Fetches the common variant of resources that clients request with unknown headers. */
export class CommonVariants {
  readonly #context: EdgeContext;
  readonly #complete: (request: FillRequest) => Promise<Replica | undefined>;
  readonly #constant: ConstantHeaders;
  /** Bodies for which the request is in progress, or got another response. */
  readonly #tried = new BoundedMap<string, true>(TRIED_MAX);

  /** `complete` runs a fill without a client. */
  constructor(context: EdgeContext, complete: (request: FillRequest) => Promise<Replica | undefined>) {
    this.#context = context;
    this.#complete = complete;
    this.#constant = new ConstantHeaders(context.deps.clock);
  }

  /**
   * Requests the common variant, and keeps it if it has the body of a particular one. After two particular ones with
   * that body, it serves all requests. After one, it is cleared only for the same values. Never rejects.
   */
  async consider(request: UpstreamRequest, replica: Replica): Promise<void> {
    const { resolved } = request;
    const { deps, options } = this.#context;
    if (!options.makesBackgroundRequests) return;
    const { site, key16 } = resolved;
    const stored = this.#context.stored(replica, site);
    const { status, lifetimeMs, bodyId } = stored;
    const variant = commonVariant(replica.variant);
    const fields = this.#fieldsFor(request, variant, replica.clientHeaders);
    if (!fields || status >= 300 || !mayNotMatter(request, stored)) return;
    const model = { status, headers: stored.headers, file: stored.file, bodyId, variant };
    const fingerprint = fingerprintOf(stored, bodyId);
    const equal = (await deps.index.load(key16))
      .filter((other) => other.configHash === replica.configHash && commonVariant(other.variant) === variant)
      .map((other) => this.#context.stored(other, site))
      .filter((other) => areSame(fingerprintOf(other, other.bodyId), fingerprint, 'body'));
    const evidence = equal.filter((other) => other.clearance === undefined);
    const names = unkeyedSetOf(request.lines, stored.headers);
    const isIgnored = evidence.filter((other) => unkeyedIn(other.headers).join(' ') === names).length >= 2;
    const known = evidence.find((other) => !other.isParticular && other.fresh(deps.demand.now()));
    if (known || evidence.length >= 2) {
      const common = known?.replica ?? (await this.#fetch(request, model, fields, undefined));
      const shared = common && this.#context.stored(common, site);
      if (shared && (shared.ignored?.size ?? 0) < IGNORED_MAX)
        shared.ignored = new Set(shared.ignored).add(
          isIgnored ? names : unkeyedPartOf(request.lines, stored),
        );
      return;
    }
    const isCleared = equal.some(
      (other) => !other.isParticular && deps.index.validity(other.replica) === 'valid',
    );
    if (!isCleared && lifetimeMs >= LIFETIME_MIN_MS && deps.cluster?.hasPeers())
      await this.#clear(request, model, fields);
  }

  #fieldsFor({ resolved }: UpstreamRequest, variant: string, clientHeaders?: string): Fields | undefined {
    const repeated = this.#context.repeated.fieldsFor(resolved.site, resolved.key, clientHeaders);
    return selecting(variant, withoutFields(repeated, 'origin'));
  }

  async #clear(request: UpstreamRequest, model: Model, fields: Fields): Promise<void> {
    const { resolved, lines } = request;
    const { headers } = model;
    const names = unkeyedList(lines, headers);
    // Clear no variant for cookies. They belong to one person, who stays at one PoP, so no peer would use it.
    if (names === '' || names.split(' ').includes('cookie')) return;
    await this.#constant.attempt(`${resolved.site.id} ${names}`, unkeyedPartOf(lines, model), async () => {
      const common = await this.#fetch(request, model, fields, clearanceOf(lines, headers, resolved.key16));
      return common === undefined ? undefined : common !== false;
    });
  }

  /** Returns the common variant if it has the body of `model`, and otherwise false, or `undefined` if that was tried before. */
  async #fetch(
    { resolved, requester }: UpstreamRequest,
    model: Model,
    fields: Fields,
    clearance: string | undefined,
  ): Promise<Replica | false | undefined> {
    const { deps, options } = this.#context;
    const id = [resolved.key16, resolved.effectiveRules.configHash, model.variant, model.bodyId].join();
    if (this.#tried.has(id)) return undefined;
    this.#tried.set(id, true);
    deps.metrics.count('edge_refetched_total');
    const outgoing = backgroundRequest(options, resolved.site, resolved, fields);
    const request = fillFor('commonVariant', detached(outgoing, requester.network), { model, clearance });
    // Ignore a failure, which the origin client has counted.
    const common = await this.#complete(request).catch(() => undefined);
    if (common) this.#tried.delete(id);
    return common ?? false;
  }
}

/** Whether a response could be the same for all clients. A personal header that Vary names does matter. */
function mayNotMatter(
  { resolved, lines }: UpstreamRequest,
  { names, lifetimeMs }: Pick<CachePolicy, 'names' | 'lifetimeMs'>,
): boolean {
  const personal = personalOf(lines, names).map(nameOf);
  return (
    lifetimeMs > 0 &&
    !resolved.signed &&
    personal.length > 0 &&
    !personal.some((name) => names.includes(name))
  );
}

/** Like `fieldsSelecting`, but also for the pages of Next.js. */
function selecting(variant: string, repeated: Fields): Fields | undefined {
  const routing = [...variant.matchAll(ROUTING)].flatMap(([, name = '', value]) =>
    value === undefined ? [] : [[name, value] as const],
  );
  return fieldsSelecting(variant.replace(ROUTING, ''), repeated)?.concat(routing);
}
