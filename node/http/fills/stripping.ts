import { createHash, hash } from 'node:crypto';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { markerFingerprint, matchesMarker } from '../../../protocol/core/fingerprint.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import type { Discarded, Stripped } from '../../../protocol/replication/parent-messages.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import type { Marker } from '../../storage/markers.ts';
import type { Resolved, ResolvedRequest } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { ArrivingBody, WholeBody } from '../messages/origin-body.ts';
import { discard } from '../origins/bodies.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { type CachePolicy, hasUnkeyedCookies, isWithheld, whyNotStored } from '../semantics/cache-policy.ts';
import { firstOf } from '../semantics/fields.ts';
import { statedRangeIn } from '../semantics/ranges.ts';
import { hasValidator } from '../semantics/validators.ts';
import { FACTS, hasPersonalCookies, unknownPartOf } from '../semantics/variants.ts';
import { type RequestLines, variantOf } from '../semantics/vary.ts';
import { type Cacheability, patternOf } from './cacheability.ts';
import type { FillRequest } from './fill.ts';
import { copyAfterMarker } from './peer-copies.ts';

// How clients with cookies fill the cache. A login check often stands in front of a file that calls itself public, so the
// response to a request with cookies is never stored. But on most sites, nearly every visitor has an analytics cookie.
//
// Alice requests /logo.png, and her request goes as it came. The response looks shareable, so it leaves a marker with its
// status, length and ETag, or else a hash of its body. Bob's request is then stripped of its cookies. If that response matches the marker, it is stored
// for all. Otherwise it is discarded, and Bob's request follows as it came. `stripCookies` skips Alice's step.
//
// - Only the operator, or a response for the same URL, lets a request be stripped. Similar URLs can only prevent it.
// - A stripped request keeps the address and the other headers of its client, so it has no more rights than that client.
// - A client gets the response to its stripped request only if anyone could have got that as a hit, or by a rule.

/** Time for which requests keep their cookies, real ms: for a URL that needs them, and for a folder that has several. */
const PAUSE_MS = { url: 60_000, folder: 600_000 };
/** Refusals in a row that pause a folder. Each is an entry in the origin's log, where it may look like a failed login. */
const REFUSALS_MAX = 3;
const FOLDERS_MAX = 16_384;
/** Maximum number of variants in a marker, and total length of its names. */
const VARIANTS_MAX = 4;
const NAMES_LENGTH_MAX = 512;
/** Size up to which a body without Content-Length or ETag is read before it is compared, bytes. Others need a validator. */
const MEASURED_MAX = 2 * 1024 * 1024;
/** Statuses that result from the conditions or the range of a request. */
const NARROWED = new Set([304, 412, 416]);
const EMPTY: Marker = { names: [], withheld: [], isMatched: false, pausedUntil: 0 };

/**
 * How a miss reaches the origin, unless it is `Stripped`.
 * - `keyed`: as the rules shape it. The client gets that response in any case.
 * - `unchanged`: as it came. Other requests wait for the marker that it may leave.
 * - `alone`: like `unchanged`, when there is nothing to wait for.
 */
export type Way = 'keyed' | 'unchanged' | 'alone' | Stripped;

/** Decides which requests lose their cookies, and validates their responses. */
export class Stripping {
  readonly #context: EdgeContext;
  readonly #cacheability: Cacheability;
  readonly #complete: (request: FillRequest) => Promise<unknown>;
  /** Times are monotonic ms. */
  readonly #folders = new BoundedMap<number, { refusals: number; pausedUntil: number }>(FOLDERS_MAX);
  /** The markers that wait for the end of a body. */
  readonly #pending = new Map<Key16, Promise<void>>();

  /** `complete` runs a fill without a client. */
  constructor(
    context: EdgeContext,
    cacheability: Cacheability,
    complete: (request: FillRequest) => Promise<unknown>,
  ) {
    this.#context = context;
    this.#complete = complete;
    this.#cacheability = cacheability;
  }

  /** `varyNames` are those of the last response that was stored for the resource. */
  async wayOf(
    requested: ResolvedRequest,
    stale: StoredResponse | undefined,
    varyNames: readonly string[],
  ): Promise<Way> {
    const { request, resolved } = requested;
    if (!request.mustRestore && !hasUnkeyedCookies(request, withRuledCookies(resolved, []))) return 'keyed';
    const why = this.#cacheability.whyUncacheable(resolved.key16);
    if (why && !isWithheld(why)) return 'unchanged';
    await this.#pending.get(resolved.key16);
    const marker = await this.#context.deps.markers.get(nameOf(resolved));
    const names = stale?.names ?? (marker?.withheld.length ? marker.names : varyNames);
    return this.#choose(requested, stale, marker, names);
  }

  #choose(
    { request, resolved }: ResolvedRequest,
    stale: StoredResponse | undefined,
    marker: Marker | undefined,
    names: readonly string[],
  ): Way {
    const { clock } = this.#context.deps;
    const { lines, mustRestore } = request;
    const { withheld, isMatched, pausedUntil } = marker ?? EMPTY;
    const isPersonal = hasPersonalCookies(lines, withRuledCookies(resolved, names));
    const isAllowed = stripsCookies(resolved);
    const hasCookies = isPersonal || request.removedCookies.length > 0;
    if (!hasCookies && (!mustRestore || stale || isMatched || withheld.length > 0)) return 'keyed';

    const hasCredentials =
      request.hasAuthorization || (isPersonal && !isAllowed && lines(FACTS.unknown).length > 0);
    const cookiesMatter =
      clock.now() < pausedUntil ||
      (isPersonal && (names.includes('cookie') || (stale && needsCookies(resolved, stale))));
    if (hasCredentials || cookiesMatter || request.directives.has('no-store')) return 'alone';
    const wasHit = stale !== undefined && stale.lifetimeMs > 0 && stale.status < 300 && !stale.isUnconfirmed;
    if (isMatched || wasHit) return { isPersonal };
    if (clock.monotonic() < (this.#folders.get(folderOf(resolved))?.pausedUntil ?? 0)) return 'alone';
    if (isAllowed && hasCookies && !marker) return { isPersonal };
    const variant = variantHashOf(marker?.names ?? [], lines);
    const expected = withheld.find((one) => one.variant === variant);
    if (!expected) return 'unchanged';
    return expected.isShareable ? { isPersonal, expected } : 'alone';
  }

  /** Returns the response to a stripped request, if its client may get it. Throws `ORIGIN_*` if its body fails. */
  async validate(
    request: FillRequest,
    { isPersonal, expected }: Stripped,
    received: OriginResponse,
  ): Promise<OriginResponse | Discarded> {
    const { resolved } = request;
    const policy = this.#cachePolicyOf(request, received);
    const headers = received.headers.filter(([name]) => name !== 'set-cookie');
    const startsSession =
      firstOf(received.headers, 'set-cookie') !== undefined &&
      !resolved.effectiveRules.settings.ignore?.includes('set-cookie');
    const cookiesMatter = isPersonal && (policy.names.includes('cookie') || needsCookies(resolved, policy));
    const isUsable =
      received.status < 300 && !whyNotStored(request, policy) && !startsSession && !cookiesMatter;
    const response = isUsable && expected ? await measured(received, expected.length) : received;
    if (isUsable && response && (!expected || matches(expected.fingerprint, response))) {
      const folder = this.#folders.get(folderOf(resolved));
      if (folder) folder.refusals = 0;
      if (expected) this.#update(resolved, () => ({ ...EMPTY, isMatched: true }));
      return { ...response, headers };
    }
    discard(received);
    if (NARROWED.has(received.status)) return 'inconclusive';
    return this.discarded(
      request,
      isUsable ? 'different' : isDistress(received.status) ? 'inconclusive' : 'refused',
    );
  }

  /** Records that this PoP or its parent has found the response to a stripped request useless. */
  discarded({ resolved, stripped }: FillRequest, why: Discarded): Discarded {
    this.#reset(resolved, why !== 'inconclusive' && stripped?.expected !== undefined);
    return why;
  }

  /**
   * Learns from the response to a request as it came. Returns `undefined` unless only the cookies or parameters of that
   * request keep it from the store. The marker may then need the body, which must be read from the returned response.
   */
  observe(request: FillRequest, response: OriginResponse): OriginResponse | undefined {
    const { resolved, lines, isRestored, isAfterRefusal } = request;
    // A file that is missing for everyone proves nothing about cookies, and any client could name three of those.
    if (isAfterRefusal && (response.status < 300 || response.status === 304)) this.#refused(resolved);
    if ((!isRestored && lines('cookie').length === 0) || isDistress(response.status)) return undefined;
    const policy = this.#cachePolicyOf(request, response);
    if (!isWithheld(whyNotStored(request, policy))) return undefined;
    const { names } = policy;
    const isPersonal = hasPersonalCookies(lines, names);
    if ((isPersonal && names.includes('cookie')) || String(names).length > NAMES_LENGTH_MAX) return response;
    const mayBeShared = response.status < 300 && !(isPersonal && needsCookies(resolved, policy));
    const mark = (length: number | undefined, body?: string) => {
      if (length === undefined) return;
      const isComparable = hasValidator(response.headers) || (body !== undefined && length <= MEASURED_MAX);
      const isShareable = mayBeShared && isComparable;
      const fingerprint = markerFingerprint({ ...response, length }, body);
      const variant = variantHashOf(names, lines);
      const copy = isShareable && copyAfterMarker(this.#context, request, length);
      // Peers count their failures, and the marker serves the next client.
      if (copy) this.#complete(copy).catch(() => undefined);
      this.#update(resolved, (marker) => {
        const isKnown = marker.withheld.some(
          (one) =>
            one.variant === variant && one.fingerprint === fingerprint && one.isShareable === isShareable,
        );
        if (isKnown || marker.isMatched) return marker;
        const others = marker.withheld.filter((one) => one.variant !== variant).slice(1 - VARIANTS_MAX);
        // A substring would keep the whole head in memory.
        return {
          ...marker,
          names: structuredClone(names),
          withheld: [...others, { variant, isShareable, length, fingerprint }],
        };
      });
    };
    const length = lengthOf(response);
    if (response.body.whole || !needsBody(response, length ?? 0)) {
      mark(length, hashOfWhole(response));
      return response;
    }
    const release = this.#awaitEnd(resolved.key16, !request.uncollapsed);
    return hashed(response, (body) => {
      if (body || hasValidator(response.headers)) mark(body?.length ?? length, body?.hash);
      release();
    });
  }

  /** Lets further requests wait a while for a marker, so that a crowd still costs only two fetches. */
  #awaitEnd(key16: Key16, isAwaited: boolean): () => void {
    const { deps, options } = this.#context;
    const { promise, resolve } = Promise.withResolvers<void>();
    const release = () => {
      if (this.#pending.get(key16) === promise) this.#pending.delete(key16);
      resolve();
    };
    const cancel = deps.clock.after(options.collapseTimeoutMs, release);
    if (isAwaited) this.#pending.set(key16, promise);
    return () => {
      cancel();
      release();
    };
  }

  #refused(resolved: Resolved): void {
    this.#reset(resolved, true);
    const { refusals = 0, pausedUntil = 0 } = this.#folders.get(folderOf(resolved)) ?? {};
    const paused = { refusals: 0, pausedUntil: this.#context.deps.clock.monotonic() + PAUSE_MS.folder };
    this.#folders.set(
      folderOf(resolved),
      refusals + 1 < REFUSALS_MAX ? { refusals: refusals + 1, pausedUntil } : paused,
    );
  }

  /** The URL then needs a new match, even under `stripCookies`. One that is never shareable is never stripped again. */
  #reset(resolved: Resolved, pauses: boolean): void {
    const until = pauses ? this.#context.deps.clock.now() + PAUSE_MS.url : 0;
    this.#update(resolved, ({ pausedUntil }) => ({ ...EMPTY, pausedUntil: Math.max(pausedUntil, until) }));
  }

  #update(resolved: Resolved, change: (marker: Marker) => Marker): void {
    this.#context.deps.markers.update(nameOf(resolved), (marker = EMPTY) => change(marker));
  }

  #cachePolicyOf({ resolved }: FillRequest, { status, headers, receivedAt }: OriginResponse): CachePolicy {
    return this.#context.cachePolicyOf(
      resolved,
      { status: status === 206 ? 200 : status, headers },
      receivedAt,
    );
  }
}

/** A signed link may work only once, so the setting leaves it out. */
const stripsCookies = ({ effectiveRules, signed }: Resolved): boolean =>
  effectiveRules.settings.stripCookies === true && !signed;

/** Whether each use of a response goes to the origin, which then expects to see who asks. Only the operator can waive that. */
const needsCookies = (
  resolved: Resolved,
  { lifetimeMs, limits }: Pick<CachePolicy, 'lifetimeMs' | 'limits'>,
): boolean => lifetimeMs === 0 && limits.whileRevalidate === 0 && !stripsCookies(resolved);

/** A marker holds only for the rules under which it was made. */
const nameOf = ({ key16, effectiveRules }: Resolved): string =>
  `${key16} ${effectiveRules.configHash} ${effectiveRules.settings.stripCookies === true}`;

const folderOf = ({ key }: Resolved): number => patternOf(withoutQuery(key));

/** The cookies that `key.cookies` leaves in a request select its variant, even without `Vary: Cookie`. */
const withRuledCookies = ({ effectiveRules }: Resolved, names: readonly string[]): readonly string[] =>
  effectiveRules.settings.key?.cookies ? ['cookie'] : names;

const variantHashOf = (names: readonly string[], lines: RequestLines): string =>
  hash('sha256', variantOf(names, lines) + unknownPartOf(lines), 'base64').slice(0, 12);

/** Returns the size of the whole body, if it is known before that is read. */
const lengthOf = (response: OriginResponse): number | undefined =>
  response.status === 206 ? statedRangeIn(response)?.size : (response.length ?? response.body.whole?.length);

/** Whether the head of a response lacks its length or its ETag, and a body of this length makes up for that. */
const needsBody = ({ status, headers, length }: OriginResponse, expected: number): boolean =>
  status !== 206 &&
  (length === undefined || (firstOf(headers, 'etag') === undefined && expected <= MEASURED_MAX));

const hashOfWhole = ({ status, headers, body }: OriginResponse): string | undefined =>
  body.whole && status !== 206 && firstOf(headers, 'etag') === undefined
    ? hash('sha256', body.whole)
    : undefined;

const matches = (fingerprint: string, response: OriginResponse): boolean =>
  matchesMarker(fingerprint, { ...response, length: lengthOf(response) }, hashOfWhole(response));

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
  const body: ArrivingBody = new ArrivingBody(pieces(), () => {
    response.body.destroy();
    closed(
      body.readableEnded || length === response.length ? { hash: digest.digest('hex'), length } : undefined,
    );
  });
  return { ...response, body };
}

/** Reads the body of a response if its comparison needs that. Returns `undefined` as soon as it exceeds the `expected` length. */
async function measured(response: OriginResponse, expected: number): Promise<OriginResponse | undefined> {
  if (!needsBody(response, expected) || expected > MEASURED_MAX) return response;
  const pieces: Buffer[] = [];
  let length = 0;
  try {
    for await (const piece of response.body) {
      pieces.push(piece);
      length += piece.length;
      if (length > expected) return undefined;
    }
  } catch (error) {
    throw coded(error, 'ORIGIN_UNREACHABLE');
  }
  return { ...response, length, body: new WholeBody(Buffer.concat(pieces)) };
}
