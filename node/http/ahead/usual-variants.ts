import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { ResourceKey } from '../../../protocol/ids.ts';
import type { CountedRequest } from '../admission/request.ts';
import { patternOf } from '../fills/cacheability.ts';
import { fieldsSelecting } from '../fills/requests.ts';
import { headerOf } from '../messages/messages.ts';
import type { Fields } from '../semantics/fields.ts';
import { SCHEME_FIELD, VARIANT_LENGTH_MAX, variantOf, varyNames } from '../semantics/vary.ts';

/** Maximum number of patterns that are remembered. */
const REMEMBERED_MAX = 4_096;
/** Maximum lead of a variant, so that a change of the clients soon takes effect. */
const VOTES_MAX = 8;
/** Fields that the reason for a request decides, such as the client of the page that names the URL. */
const GIVEN = new Set(['accept-encoding', 'origin', SCHEME_FIELD]);

/** Learns which variant most clients select, by pattern of URLs, so that no made-up request fetches another one. */
export class UsualVariants {
  readonly #leaders = new BoundedMap<number | string, { variant: string; votes: number }>(REMEMBERED_MAX);

  /** Counts the request of a client that has got a reusable response with these `headers`. */
  count({ request, resolved }: CountedRequest, headers: Fields): void {
    const varied = varyNames(headers);
    if (varied === '*' || (varied.length === 0 && this.#leaders.size === 0)) return;
    const { key, requestHeaders = {} } = resolved.ruling.settings;
    const lines = (name: string) => (GIVEN.has(name) ? [] : [headerOf(request.head, name) ?? []].flat());
    // The head is as the client sent it, so it says nothing about a field that a rule changes.
    const isRuled = (name: string) =>
      Object.hasOwn(requestHeaders, name) || (name === 'cookie' && key?.cookies);
    // A made-up request has Accept unless the variant says otherwise. It lacks the other fields anyway.
    const names = varied.filter((name) => !isRuled(name) && (name === 'accept' || lines(name).length > 0));
    this.#vote(patternOf(resolved.key), variantOf(names, lines));
    const type = names.includes('accept') && typeOf(resolved.key);
    if (type) this.#vote(type, variantOf(['accept'], lines));
  }

  /** Returns the fields that select the usual variant, or `undefined` if only a client can, such as with its cookies. */
  fieldsFor(key: ResourceKey): Fields | undefined {
    const variant = (this.#leaders.get(patternOf(key)) ?? this.#leaders.get(typeOf(key)))?.variant;
    return variant ? fieldsSelecting(variant)?.filter(([name]) => !GIVEN.has(name)) : [];
  }

  /** Boyer-Moore majority vote. Patterns without any variants take no space. */
  #vote(pattern: number | string, variant: string): void {
    const leader = this.#leaders.get(pattern);
    if (variant.length > VARIANT_LENGTH_MAX || (!leader && variant === '')) return;
    if (!leader || leader.votes === 0) this.#leaders.set(pattern, { variant, votes: 1 });
    else leader.votes = leader.variant === variant ? Math.min(leader.votes + 1, VOTES_MAX) : leader.votes - 1;
  }
}

/** Returns the host and the extension, or nothing without one. Browsers send the same Accept in all folders. */
const typeOf = (key: string): string =>
  /^([^/]*\/)[^?]*(\.\w{1,8})(?:\?|$)/.exec(key)?.slice(1).join('') ?? '';
