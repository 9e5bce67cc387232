import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { lasts } from '../../../protocol/core/clock-steps.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { hasFileTrait } from '../../../protocol/sites/file-types.ts';
import type { CountedRequest } from '../admission/request.ts';
import { pictureAccept } from '../semantics/browser-accept.ts';
import { unpackClientHeaders } from '../semantics/client-headers.ts';
import { type Fields, firstOf, withoutFields } from '../semantics/fields.ts';
import { type Harmless, harmlessHeaders, isSuspicious } from '../semantics/request-fields.ts';
import type { EdgeCluster } from './cluster.ts';
import { Majority, typeOf } from './majority.ts';
import type { StoredResponse } from './stored-response.ts';

/** Time before the peers are asked again about a host that none of them knew, real ms. */
const ASK_AGAIN_MS = 5_000;
const ASKED_MAX = 1_024;
/** Time between two counted hits on one response, demand ms. */
const COUNT_AGAIN_MS = 1_000;

interface Deps {
  readonly clock: Clock;
  readonly cluster?: EdgeCluster | undefined;
}

const hostOf = (key: string): string => key.slice(0, key.indexOf('/'));
/** Returns the group of the requests with which browsers load the pictures of a host. */
const picturesAt = (host: string): string => `${host}/pictures`;

/**
 * Chooses the headers of clients that Presage repeats in background requests.
 *
 * Many origins use a header without naming it in Vary. If all clients ask for German, a plain cache still works, but a
 * refresh without Accept-Language would store English. So a background request repeats, in this order of preference:
 * 1. the request that has filled the cache, or loaded the page
 * 2. the usual request of this PoP's clients for the same type of file, or else for the host
 * 3. the usual request at another PoP
 *
 * It repeats only harmless headers, with which any client could have filled the cache for all others.
 */
export class RepeatedHeaders {
  readonly #deps: Deps;
  readonly #harmless: Harmless;
  readonly #usual = new Majority();
  readonly #asked = new BoundedMap<string, { readonly until: number; readonly done: Promise<void> }>(
    ASKED_MAX,
  );

  /** `harmless` is `http.harmlessHeaders`. */
  constructor(deps: Deps, harmless: readonly string[]) {
    this.#deps = deps;
    this.#harmless = harmlessHeaders(harmless);
  }

  /** Counts a request that has got a shareable response at `now`, demand ms. Most hits cost one comparison. */
  count(
    { request, resolved: { key, host } }: CountedRequest,
    stored: StoredResponse | undefined,
    now: number,
  ): void {
    if (stored && lasts(stored.countedUntil, COUNT_AGAIN_MS, now)) return;
    if (stored) stored.countedUntil = now + COUNT_AGAIN_MS;
    const { clientHeaders } = request;
    const type = typeOf(key);
    if (type) this.#usual.vote(type, clientHeaders);
    if (clientHeaders.startsWith('accept: image/')) this.#usual.vote(picturesAt(host), clientHeaders);
    this.#usual.vote(host, clientHeaders);
    stored?.usedWith(clientHeaders);
  }

  usualAt(host: string): string | undefined {
    return this.#usual.of(host);
  }

  /** Returns the Accept with which most browsers request the pictures at the host of a key, if that is known. */
  usualPictureAccept(key: string): string | undefined {
    const packed = this.#usual.of(picturesAt(hostOf(key))) ?? this.usualAt(hostOf(key)) ?? '';
    return pictureAccept(firstOf(unpackClientHeaders(packed), 'accept'));
  }

  /** Asks the peers about the host of a key, unless this PoP knows its clients. Never rejects. */
  learn(site: Site, key: string): Promise<void> | undefined {
    const { clock, cluster } = this.#deps;
    const host = hostOf(key);
    if (this.usualAt(host) !== undefined || !cluster?.usualHeaders) return undefined;
    const asked = this.#asked.get(host);
    if (asked && clock.monotonic() < asked.until) return asked.done;
    const done = cluster.usualHeaders(site, host).then((packed) => {
      if (packed !== undefined) this.#usual.vote(host, packed);
    });
    this.#asked.set(host, { until: clock.monotonic() + ASK_AGAIN_MS, done });
    return done;
  }

  /** Returns the headers to repeat for a key: `clientHeaders` if they are known, and otherwise the usual ones. */
  fieldsFor(site: Site, key: string, clientHeaders?: string): Fields {
    const fields = clientHeaders === undefined ? this.#usualFor(key) : unpackClientHeaders(clientHeaders);
    return this.#harmlessOf(site, key, fields);
  }

  /**
   * Like `fieldsFor`, for replication. A picture or a video names its own site in Referer, unless clients name another
   * for its type. The Referer that is usual for pages, a search engine or none, would get the origin's "no hotlinks"
   * picture.
   */
  fieldsForReplication(site: Site, key: string, isHttps: boolean, clientHeaders?: string): Fields {
    const fields = this.fieldsFor(site, key, clientHeaders);
    const type = typeOf(key);
    const isKnown = clientHeaders !== undefined || (this.#usual.of(type) && firstOf(fields, 'referer'));
    if (isKnown || !hasFileTrait(type, 'embedded')) return fields;
    const referer = `${isHttps ? 'https' : 'http'}://${hostOf(key)}/`;
    return this.#harmlessOf(site, key, [...withoutFields(fields, 'referer'), ['referer', referer]]);
  }

  /** Removes the headers with which a client would get a response only for itself. */
  #harmlessOf(site: Site, key: string, fields: Fields): Fields {
    const harmless = this.#harmless(effectiveRulesOfKey(site, key).settings.harmlessHeaders);
    return fields.filter(([name, value]) => !isSuspicious(name, value, harmless));
  }

  /** Leaves out Origin, which makes a response particular unless that URL allows it. */
  #usualFor(key: string): Fields {
    const ofType = this.#usual.of(typeOf(key));
    if (ofType !== undefined) return withoutFields(unpackClientHeaders(ofType), 'origin');
    const ofHost = withoutFields(unpackClientHeaders(this.usualAt(hostOf(key)) ?? ''), 'origin', 'accept');
    const accept = hasFileTrait(key, 'image') && this.usualPictureAccept(key);
    return accept ? [['accept', accept], ...ofHost] : ofHost;
  }
}
