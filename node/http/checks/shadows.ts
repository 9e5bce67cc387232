import { hash } from 'node:crypto';
import * as v from 'valibot';
import type { CheckSample } from '../../../protocol/admin/checks/noise.ts';
import { TRAIT_LENGTH_MAX, type Traits } from '../../../protocol/admin/checks/traits.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import { type FetchTicket, isParticular, type Replica } from '../../../protocol/core/replica.ts';
import { areStorable, tagsFit } from '../../../protocol/core/wire/http-metadata.ts';
import { shadowKey } from '../../../protocol/sites/shadow-rules.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { Lookup, type Selected } from '../cache/lookup.ts';
import { storedFields } from '../cache/stored-response.ts';
import { ticketFor } from '../cache/ticket.ts';
import type { CachePolicy } from '../semantics/cache-policy.ts';
import type { Fields } from '../semantics/fields.ts';
import { surrogateKeysOf } from '../semantics/surrogate-keys.ts';
import { type ResponseHead, variantFor } from '../semantics/variants.ts';
import { type RequestLines, variantOf } from '../semantics/vary.ts';

// A shadow entry is what a rule in shadow mode stores in place of a response: an ordinary replica with the real
// headers, whose body is the fingerprint of the real one. The real cache selects, ages, purges, announces and transfers
// it, so it shows what the live rule would do. For example, an office fills `/staff` at one PoP, and an outsider's 403
// at another differs from it.
//
// No client can get a shadow, because no request has its key (`shadowKey`). No body is stored, or sent to a peer.

/** Maximum wait for the shadow of another PoP, real ms. */
const PULL_MS = 5_000;
/** Headers about the real body or its client, and the one by which older releases would let other keys select the shadow. */
const LEFT_OUT = ['etag', 'content-range', 'repr-digest', 'set-cookie', 'no-vary-search'];

const part = v.optional(v.string());
/** The body of a shadow. A peer may have written it. */
const BODY = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({
    fingerprint: v.object({
      status: v.number(),
      length: v.optional(v.number()),
      coding: v.string(),
      etag: part,
      lastModified: part,
      body: part,
      headers: v.optional(v.array(v.tuple([v.string(), v.string()]))),
    }),
    traits: v.array(
      v.tuple([v.pipe(v.string(), v.regex(/^header [a-z-]+$/), v.maxLength(TRAIT_LENGTH_MAX)), v.number()]),
    ),
  }),
);

export interface Shadow extends Selected, Omit<CheckSample, 'text'> {
  /** The traits of the request that has filled the entry. */
  readonly traits: Traits;
}

/** A response with its cache policy under the rules in shadow mode. */
export interface Evaluated extends ResponseHead, Omit<CheckSample, 'text'> {
  readonly policy: CachePolicy;
  readonly ticket: FetchTicket;
}

/** Stores and finds shadow entries. Each `Resolved` is a resource under the rules in shadow mode. */
export class Shadows {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;

  constructor(context: EdgeContext) {
    this.#context = context;
    this.#lookup = new Lookup(context);
  }

  ticket(resolved: Resolved): FetchTicket {
    return ticketFor(this.#context, resolved, nameOf(resolved));
  }

  /** Returns the shadow that a request selects. Asks the PoPs that have one, unless that of this PoP `suffices`. */
  async find(
    resolved: Resolved,
    lines: RequestLines,
    suffices: (own: Shadow) => boolean,
  ): Promise<Shadow | undefined> {
    const { index, cluster } = this.#context.deps;
    const name = nameOf(resolved);
    const select = (replicas: readonly Replica[]) => parsed(this.#lookup.select(resolved, lines, replicas));
    const own = select(await index.load(name.key16));
    if ((own?.validity === 'valid' && suffices(own)) || !cluster?.peers.isHeld?.(name.key16)) return own;
    const newest = await this.#pull(name);
    const variant = newest && variantOf(this.#context.stored(newest, resolved.site).names, lines);
    const pulled = variant === newest?.variant ? newest : await this.#pull(name, variant);
    return (pulled && select([pulled])) ?? own;
  }

  /** Returns a test whether any PoP has a shadow of a resource by then. */
  presence(resolved: Resolved): () => boolean {
    const { index, cluster } = this.#context.deps;
    const { key16 } = nameOf(resolved);
    const isCommon = (replica: Replica) =>
      !isParticular(replica.variant) && index.validity(replica) !== 'gone';
    return () => index.get(key16).some(isCommon) || cluster?.peers.isHeld?.(key16) === true;
  }

  /** Stores the shadow of the response to a request. Throws `STORE_*`. */
  async store(lines: RequestLines, traits: Traits, response: Evaluated): Promise<void> {
    const { limits, deps } = this.#context;
    const { status, fingerprint, policy, ticket } = response;
    const [now, at] = [deps.clock.now(), deps.demand.now()];
    const fields = storedFields({ ...response, requestedAt: now, receivedAt: now }, [
      ...policy.omit,
      ...LEFT_OUT,
    ]);
    // Use the fingerprint as ETag, so that the catalogue sees two versions if two PoPs store different responses.
    const headers: Fields = [
      ...fields,
      ['etag', `"${hash('sha256', JSON.stringify(fingerprint), 'base64url')}"`],
    ];
    const [variant, tags] = [variantFor(lines, response), surrogateKeysOf(headers)];
    const others = (await deps.index.load(ticket.key16)).filter((one) => one.variant !== variant);
    const fits = ticket.key.length <= limits.key.max && variant.length <= limits.variant.max;
    if (!fits || !areStorable(headers) || !tagsFit(tags)) return;
    for (const surplus of others.slice(0, 1 - limits.variants.max))
      await deps.index.drop(ticket.key16, surplus.variant);
    const sent = [...traits].filter(([name]) => name.startsWith('header '));
    const body = Buffer.from(JSON.stringify({ fingerprint, traits: sent }));
    if (body.length > MAX_BODY_BYTES) return;
    const described = { variant, status, headers, tags, requestedAt: at, receivedAt: at };
    await deps.index.store(ticket, {
      content: chunkHashOf(body),
      size: body.length,
      body,
      ...described,
      source: 'client',
    });
  }

  /** Drops the shadows of a resource that a write has changed. Throws `STORE_*`. */
  async drop(resource: Pick<Resolved, 'key' | 'site'>): Promise<void> {
    const { index } = this.#context.deps;
    const { key16 } = nameOf(resource);
    for (const { variant } of [...(await index.load(key16))]) await index.drop(key16, variant);
  }

  async #pull(name: Name, variant?: string): Promise<Replica | undefined> {
    const { cluster, clock } = this.#context.deps;
    const timeout = new AbortController();
    const cancel = clock.after(PULL_MS, () => timeout.abort());
    try {
      const found = await cluster?.peers.fill(name, {
        use: 'preferred',
        source: 'client',
        signal: timeout.signal,
        awaited: Promise.resolve(),
        ...(variant !== undefined && { variant }),
      });
      return typeof found === 'object' ? ((await found.stored) ?? found.replica) : undefined;
    } finally {
      cancel();
    }
  }
}

type Name = Pick<Resolved, 'key' | 'key16' | 'site'>;

function nameOf({ key: plain, site }: Pick<Resolved, 'key' | 'site'>): Name {
  const key = shadowKey(plain);
  return { key, key16: key16Of(key, site.secret), site };
}

function parsed(selected: Selected | undefined): Shadow | undefined {
  if (!selected) return undefined;
  const { success, output } = v.safeParse(BODY, new TextDecoder().decode(selected.stored.replica.body));
  // Compare as if an outsider had confirmed it. That can only show more differences than the live preset would cause.
  const validity = selected.validity === 'foreign' ? 'valid' : selected.validity;
  return success
    ? { ...selected, ...output, validity, isShareable: true, traits: new Map(output.traits) }
    : undefined;
}
