import { createHash, hash } from 'node:crypto';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { markerFingerprint } from '../../../protocol/core/fingerprint.ts';
import type { Discarded, Stripped } from '../../../protocol/replication/parent-messages.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import type { Marker } from '../../storage/markers.ts';
import type { EdgeRequest, Resolved, ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Fetched } from '../cache/stored-response.ts';
import { patternOf } from '../fills/cacheability.ts';
import { hashOfWhole, lengthOf, MEASURED_MAX, needsBody } from '../fills/stripped-responses.ts';
import type { UrlRecords } from '../fills/url-records.ts';
import { ArrivingBody } from '../messages/origin-body.ts';
import type { OriginResponse } from '../origins/origin.ts';
import type { CachePolicy } from '../semantics/cache-policy.ts';
import { bornAtOf } from '../semantics/cache-policy.ts';
import { hasValidator } from '../semantics/validators.ts';
import { hasPersonalCookies, sharingStatusOf, unknownPartOf } from '../semantics/variants.ts';
import { variantOf } from '../semantics/vary.ts';

// How clients with sessions fill the cache. A login check often stands in front of a file that calls itself public, so the
// response to a request with a session cookie is never shared.
//
// Alice requests /logo.png, and her request goes as it came. The response looks shareable, so it leaves a *marker* with its
// status, length and ETag, or else a hash of its body. Bob's request then loses its cookies. If that response matches the
// marker, it is stored for all. Otherwise it is discarded, and Bob's request follows as it came.
//
// - A marker holds only for the names of cookies that its request had, and only while its response would be fresh.
// - A response to a request without cookies neither leaves nor renews one, so a guest cannot decide what members get.
// - An unshareable response or a write ends it. Similar URLs can only keep requests from losing their cookies.

/** Time for which requests keep their cookies, real ms: for a URL that needs them, and for a folder that has several. */
const PAUSE_MS = { url: 60_000, folder: 600_000 };
/** Refusals in a row that pause a folder. Each is an entry in the origin's log, where it may look like a failed login. */
const REFUSALS_MAX = 3;
const FOLDERS_MAX = 16_384;
/** Maximum number of responses in a marker, of cookies for each, and total length of its names in Vary. */
const RESPONSES_MAX = 8;
const COOKIES_MAX = 64;
const NAMES_LENGTH_MAX = 512;
const EMPTY: Marker = { names: [], withheld: [], isMatched: false, pausedUntil: 0 };

/** What the marker of a URL says to one request. */
export interface Finding {
  /** Absent if no response has left a marker, and none has been discarded. */
  readonly marker: Marker | undefined;
  /** Whether refusals have shown that requests need their cookies. */
  readonly isPaused: boolean;
  /** The response that the request would get with its cookies. */
  readonly expected: Stripped['expected'];
}

/** Leaves, finds and ends markers. */
export class MarkerKeeper {
  readonly #context: EdgeContext;
  readonly #records: UrlRecords;
  /** Times are monotonic ms. */
  readonly #folders = new BoundedMap<number, { refusals: number; pausedUntil: number }>(FOLDERS_MAX);

  constructor(context: EdgeContext, records: UrlRecords) {
    this.#records = records;
    this.#context = context;
  }

  async find({ request, resolved }: ResolvedRequest): Promise<Finding> {
    const { markers, clock, demand } = this.#context.deps;
    const marker = await markers.get(markerName(resolved));
    const { names, withheld, isMatched, pausedUntil } = marker ?? EMPTY;
    if (withheld.length > 0) this.#records.edit(resolved.key16).hasMarker = true;
    const pauseMs = pausedUntil - clock.now();
    const isPaused =
      (pauseMs > 0 && pauseMs <= PAUSE_MS.url) ||
      (!isMatched && clock.monotonic() < (this.#folders.get(folderOf(resolved))?.pausedUntil ?? 0));
    const now = demand.now();
    const usable = withheld.filter(
      ({ isShareable, fresh: [from, until] }) => isShareable && from <= now && now < until,
    );
    const own = usable.length > 0 ? selectorOf(request, names) : undefined;
    return { marker, isPaused, expected: own && usable.findLast((one) => holdsFor(one, own)) };
  }

  /**
   * Leaves the marker of a response that only cookies or parameters keep from the store. It may need the body, which must
   * be read from the returned response. `left` then gets its length, or nothing if no further request can use it.
   */
  leave(
    { request, resolved }: ResolvedRequest,
    { response, receivedAt }: Fetched,
    policy: CachePolicy,
    left: (length?: number) => void,
  ): OriginResponse {
    const { names, lifetimeMs } = policy;
    const until = bornAtOf(policy, response.headers, receivedAt) + lifetimeMs;
    const hasCookies = request.cookies.length > 0;
    const mayBeShared =
      hasCookies &&
      sharingStatusOf(response) < 300 &&
      until > receivedAt &&
      request.sessionCookies.length <= COOKIES_MAX &&
      String(names).length <= NAMES_LENGTH_MAX &&
      !(names.includes('cookie') && hasPersonalCookies(request.lines, names));
    const mark = (length: number | undefined, body?: string) => {
      if (length === undefined) return left();
      const isComparable = hasValidator(response.headers) || (body !== undefined && length <= MEASURED_MAX);
      const isShareable = mayBeShared && isComparable;
      const keyed = isShareable ? names : [];
      const own = isShareable ? selectorOf(request, keyed) : { variant: '', cookies: [] };
      const fingerprint = isShareable ? markerFingerprint({ ...response, length }, body) : '';
      this.#update(resolved, (marker = EMPTY) => {
        // This entry would only permit stripping query parameters, which any existing entry does.
        if (!isShareable && marker.withheld.length > 0) return marker;
        const others = marker.withheld.filter((one) => one.fresh[1] > receivedAt && !holdsFor(own, one));
        return {
          ...marker,
          // Copy the names, because a substring would keep the whole head in memory.
          names: structuredClone(keyed),
          withheld: [
            ...others.slice(1 - RESPONSES_MAX),
            { ...own, isShareable, length, fingerprint, fresh: [receivedAt, until] },
          ],
        };
      });
      this.#records.edit(resolved.key16).hasMarker = true;
      left(isShareable || !hasCookies ? length : undefined);
    };
    const length = mayBeShared ? lengthOf(response) : 0;
    if (!mayBeShared || response.body.whole || !needsBody(response, length ?? 0)) {
      mark(length, hashOfWhole(response));
      return response;
    }
    return hashed(response, (body) => mark(body?.length ?? length, body?.hash));
  }

  /** Ends the marker of a URL, if this PoP remembers one. Any other ends at its next comparison. */
  end(resolved: Resolved): void {
    if (!this.#records.get(resolved.key16).hasMarker) return;
    this.#records.edit(resolved.key16).hasMarker = false;
    this.#update(resolved, (marker) => (marker?.withheld.length ? { ...marker, withheld: [] } : marker));
  }

  /** Records that a request has got its response without its cookies. */
  matched(resolved: Resolved, { expected }: Stripped): void {
    const folder = this.#folders.get(folderOf(resolved));
    if (folder) folder.refusals = 0;
    if (expected)
      this.#update(resolved, (marker) =>
        marker?.isMatched === false ? { ...marker, isMatched: true } : marker,
      );
  }

  /** Records that the response to a stripped request was useless. The URL then needs a match, even under `stripCookies`. */
  discarded(resolved: Resolved, { expected }: Stripped, why: Discarded): void {
    this.#update(resolved, (marker = EMPTY) => {
      // Start over without a pause, because a file that has matched before has probably just changed.
      if (why === 'different' && marker.isMatched) return EMPTY;
      return expected && why !== 'inconclusive'
        ? this.#paused()
        : { ...EMPTY, pausedUntil: marker.pausedUntil };
    });
  }

  /** Records that the origin has refused a request without its cookies, and served it with them. */
  refused(resolved: Resolved): void {
    this.#update(resolved, () => this.#paused());
    const { refusals = 0, pausedUntil = 0 } = this.#folders.get(folderOf(resolved)) ?? {};
    const paused = { refusals: 0, pausedUntil: this.#context.deps.clock.monotonic() + PAUSE_MS.folder };
    this.#folders.set(
      folderOf(resolved),
      refusals + 1 < REFUSALS_MAX ? { refusals: refusals + 1, pausedUntil } : paused,
    );
  }

  #paused(): Marker {
    return { ...EMPTY, pausedUntil: this.#context.deps.clock.now() + PAUSE_MS.url };
  }

  #update(resolved: Resolved, change: (marker: Marker | undefined) => Marker | undefined): void {
    this.#context.deps.markers.update(markerName(resolved), change);
  }
}

/** A marker holds only for rules that shape the request alike. Under a new lifetime, its next comparison decides. */
const markerName = ({ key16, effectiveRules }: Resolved): string =>
  `${key16} ${effectiveRules.configHash} ${effectiveRules.settings.stripCookies === true}`;

const folderOf = ({ key }: Resolved): number => patternOf(withoutQuery(key));

type Selector = Pick<Marker['withheld'][number], 'variant' | 'cookies'>;

const selectorOf = ({ lines, sessionCookies }: EdgeRequest, names: readonly string[]): Selector => ({
  variant: hash('sha256', variantOf(names, lines) + unknownPartOf(lines), 'base64').slice(0, 12),
  cookies: sessionCookies.slice(0, COOKIES_MAX + 1).map((name) => hash('sha256', name, 'base64').slice(0, 6)),
});

const holdsFor = (marked: Selector, { variant, cookies }: Selector): boolean =>
  marked.variant === variant && cookies.every((name) => marked.cookies.includes(name));

/** Returns a response that calls `closed` once. That gets the hash and the length of the body, if all of it was read. */
function hashed(
  response: OriginResponse,
  closed: (body: { readonly hash: string; readonly length: number } | undefined) => void,
): OriginResponse {
  const digest = createHash('sha256');
  let length = 0;
  async function* pieces(): AsyncGenerator<Buffer> {
    for await (const piece of response.body) {
      length += piece.length;
      if (length <= MEASURED_MAX) digest.update(piece);
      yield piece;
    }
  }
  const close = (): void => {
    response.body.destroy();
    closed(
      body.readableEnded || length === response.length ? { hash: digest.digest('hex'), length } : undefined,
    );
  };
  const body: ArrivingBody = new ArrivingBody(pieces(), close, () => response.body.shortenPieces?.());
  return { ...response, body };
}
