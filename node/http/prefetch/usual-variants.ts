import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { CountedRequest } from '../admission/request.ts';
import { Majority, typeOf } from '../cache/majority.ts';
import { patternOf } from '../fills/cacheability.ts';
import { fieldsSelecting } from '../fills/requests.ts';
import { headerOf } from '../messages/messages.ts';
import type { Fields } from '../semantics/fields.ts';
import { SCHEME_FIELD, VARIANT_LENGTH_MAX, variantOf, varyNames } from '../semantics/vary.ts';

/** Fields that the reason for a request decides, such as the client of the page that names the URL. */
const GIVEN = new Set(['accept-encoding', 'origin', SCHEME_FIELD]);

/** Learns which variant most clients select, by pattern of URLs, so that no background request fetches another one. */
export class UsualVariants {
  readonly #leaders = new Majority();

  /** Counts the request of a client that has got a reusable response with these `headers`. */
  count({ request, resolved }: CountedRequest, headers: Fields): void {
    const varied = varyNames(headers);
    if (varied === '*' || (varied.length === 0 && this.#leaders.isEmpty)) return;
    const { key, requestHeaders = {} } = resolved.effectiveRules.settings;
    const lines = (name: string) => (GIVEN.has(name) ? [] : [headerOf(request.head, name) ?? []].flat());
    // The head is as the client sent it, so it lacks the changes that rules make to its fields.
    const isRuled = (name: string) =>
      Object.hasOwn(requestHeaders, name) || (name === 'cookie' && key?.cookies);
    // A background request has Accept unless the variant excludes it. It lacks the other fields anyway.
    const names = varied.filter((name) => !isRuled(name) && (name === 'accept' || lines(name).length > 0));
    this.#vote(patternOf(resolved.key), variantOf(names, lines));
    const type = names.includes('accept') && typeOf(resolved.key);
    if (type) this.#vote(type, variantOf(['accept'], lines));
  }

  /** Returns the fields that select the usual variant, or `undefined` if only a client can, such as with its cookies. */
  fieldsFor(key: ResourceKey): Fields | undefined {
    const variant = this.#leaders.of(patternOf(key)) ?? this.#leaders.of(typeOf(key));
    return variant ? fieldsSelecting(variant)?.filter(([name]) => !GIVEN.has(name)) : [];
  }

  /** Patterns without any variants take no space. */
  #vote(pattern: number | string, variant: string): void {
    const isNeeded = variant !== '' || this.#leaders.of(pattern) !== undefined;
    if (isNeeded && variant.length <= VARIANT_LENGTH_MAX) this.#leaders.vote(pattern, variant);
  }
}
