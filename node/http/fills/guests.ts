import { patternOf, printPattern } from '../../../protocol/advice/path-pattern.ts';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/ids.ts';
import { isDistress } from '../../../protocol/origin-statuses.ts';
import { actsInOwnName } from '../../../protocol/sites/origins.ts';
import { withoutQuery } from '../../../protocol/sites/ruling.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeRequest, Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { firstOf } from '../semantics/fields.ts';
import { namesFile } from '../semantics/media-types.ts';
import { parseContentRange } from '../semantics/ranges.ts';
import { hasUnkeyedCookies, needsGuest, whyNotStored } from '../semantics/terms.ts';
import { FACTS } from '../semantics/variants.ts';
import { variantOf } from '../semantics/vary.ts';
import type { Cacheability } from './cacheability.ts';
import type { FillRequest } from './fill.ts';
import { isGuestVariant } from './requests.ts';

/** Maximum number of resources, and of kinds, that are remembered. */
const REMEMBERED_MAX = 16_384;
/** Time without a further request as a guest, real ms: after a refusal, and after a difference that may be an edit. */
const PAUSE_MS = { refused: 3_600_000, different: 60_000 };
/** Files of a kind that must have been equal for guests and others: at first, and after one that was not. */
const PROOFS = { first: 2, again: 32 };
/** Among the first withheld files of a kind, every eighth that is small is requested as a guest without a second client. */
const PROBES = { every: 8, among: 64, bytesMax: 1024 * 1024 };

/**
 * How a miss reaches the origin.
 * - `keyed`: as the rules shape it. Its response may be shared.
 * - `unchanged`: as it came. Its response is not shared, but other requests wait to learn from it.
 * - `alone`: like `unchanged`, when there is nothing to learn.
 * - `guest`: Presage asks without cookies. The client's request follows only if that response is of no use.
 */
export type Way = 'keyed' | 'unchanged' | 'alone' | 'guest';

/** The head of a response, as far as it tells one body from another. */
interface Outline {
  readonly status: number;
  readonly names: readonly string[];
  /** Only responses of one variant can be compared. */
  readonly variant: string;
  readonly etag: string | undefined;
  readonly size: number | undefined;
}

interface Lesson {
  readonly site: SiteId;
  /** The last response that only the cookies or parameters of its request kept from the store. */
  readonly withheld?: Outline;
  /** Until when guests are known to get something else, monotonic ms. */
  readonly guardedUntil?: number;
}

/**
 * Sees to it that only guests fill the cache: requests without cookies beyond those in the key. A login check in front of
 * a static page leaves the lifetime of that page as it is, so a member's response proves nothing about others.
 */
export class Guests {
  readonly #context: EdgeContext;
  readonly #cacheability: Cacheability;
  readonly #lessons = new BoundedMap<Key16, Lesson>(REMEMBERED_MAX);
  /** The proofs that each kind of file still needs. */
  readonly #kinds = new BoundedMap<string, number>(REMEMBERED_MAX);
  /** The number of withheld files of each kind. */
  readonly #withheld = new BoundedMap<string, number>(REMEMBERED_MAX);

  constructor(context: EdgeContext, cacheability: Cacheability) {
    this.#context = context;
    this.#cacheability = cacheability;
  }

  /** `varyNames` are those of the last response that was stored for the resource. */
  wayOf(
    { request, resolved }: Exchange,
    stale: StoredResponse | undefined,
    varyNames: readonly string[],
  ): Way {
    const { key16 } = resolved;
    const { withheld, guardedUntil = 0 } = this.#lessons.get(key16) ?? {};
    const names = withheld?.names ?? stale?.names ?? varyNames;
    const hasCookies = hasUnkeyedCookies(request, names);
    if (!hasCookies && !mustRestore(request)) return 'keyed';
    if (this.#context.deps.clock.monotonic() < guardedUntil) return 'alone';
    // A guest has got this file, although the origin wants to be asked each time.
    const isStorable = (this.#cacheability.whyUncacheable(key16) ?? 'unchanged') === 'unchanged';
    if (stale?.lifetimeMs === 0 && !hasCookies && isStorable && isFile(resolved)) return 'keyed';
    const hasFailed = this.#cacheability.skipsCollapsing({ resolved, lines: request.lines });
    const isShared = !hasFailed && (stale ? stale.lifetimeMs > 0 : this.#cacheability.hasBeenReusable(key16));
    if (isShared && !hasCookies) return 'keyed';
    const isUsual = !hasFailed && !stale && this.#kinds.get(kindOf(resolved) ?? '') === 0;
    if (!isShared && !withheld && !isUsual) return 'unchanged';
    if (!hasCookies && request.removedCookies.length === 0) return 'keyed';
    if (this.#canStandIn(request, names)) return 'guest';
    if (hasCookies) return 'alone';
    return withheld ? 'keyed' : 'unchanged';
  }

  /** Learns from the head of a response. Returns whether it must stay out of the store although its headers allow more. */
  withholds(request: FillRequest, response: OriginResponse): boolean {
    const { resolved, lines, isRestored, isForMember, stored } = request;
    const { key16, site } = resolved;
    const lesson = this.#lessons.get(key16);
    const isMember = isRestored || lines('cookie').length > 0;
    if (!isMember && !isForMember && !lesson) return false;
    if (isDistress(response.status) || NARROWED.has(response.status)) return isForMember === true;
    const status = response.status === 206 ? 200 : response.status;
    const terms = this.#context.termsOf(resolved, { status, headers: response.headers }, response.receivedAt);
    const why = whyNotStored(request, terms);
    const isWorthStoring = terms.lifetimeMs > 0 || isFile(resolved);
    const isOpen = !why && isWorthStoring;
    const isWithheld = needsGuest(why) && isWorthStoring;
    if (!isWithheld && !isForMember && !lesson) return false;
    const outline = outlineOf(request, response, status, terms.names);
    const { withheld, guardedUntil = 0 } = lesson ?? {};
    const now = this.#context.deps.clock.monotonic();
    if (isWithheld) {
      this.#lessons.set(key16, { site: site.id, withheld: outline, guardedUntil });
      return true;
    }
    const isExpected = withheld ? areAlike(withheld, outline) : status === 200 || status === stored?.status;
    if (isOpen && isExpected) {
      if (withheld && status === 200 && terms.lifetimeMs > 0) this.#prove(resolved);
      this.#lessons.delete(key16);
      return false;
    }
    // One client's cookies or headers must not make the URL guarded for all.
    if (
      !isForMember &&
      (isRestored || !withheld || hasUnkeyedCookies(request, terms.names) || !terms.refusal)
    ) {
      if (withheld && !isOpen) this.#lessons.set(key16, { site: site.id, guardedUntil });
      return false;
    }
    const kind = kindOf(resolved);
    if (kind && (withheld || status !== 404)) this.#kinds.set(kind, PROOFS.again);
    const isRefused = isForMember && withheld && (!isOpen || status !== withheld.status);
    this.#lessons.set(key16, {
      site: site.id,
      guardedUntil: now + PAUSE_MS[isRefused ? 'refused' : 'different'],
    });
    return isForMember === true;
  }

  /** Whether to ask as a guest for a file that was just withheld. A kind whose files rarely recur would stay unproven. */
  wantsProbe({ request, resolved }: Exchange): boolean {
    const { withheld, guardedUntil } = this.#lessons.get(resolved.key16) ?? {};
    if (!withheld || guardedUntil || !this.#canStandIn(request, withheld.names)) return false;
    const { status, size } = withheld;
    const kind = status === 200 && size !== undefined && size <= PROBES.bytesMax && kindOf(resolved);
    if (!kind || this.#kinds.get(kind) === 0) return false;
    const count = (this.#withheld.get(kind) ?? 0) + 1;
    this.#withheld.set(kind, count);
    return count <= PROBES.among && count % PROBES.every === 0;
  }

  /** Whether the response that was withheld cannot have been an endless stream. */
  hasSeenEnd(key16: Key16): boolean {
    const { size, etag } = this.#lessons.get(key16)?.withheld ?? {};
    return (size ?? etag) !== undefined;
  }

  forget(site: SiteId): void {
    for (const [key16, lesson] of this.#lessons) if (lesson.site === site) this.#lessons.delete(key16);
    for (const counts of [this.#kinds, this.#withheld])
      for (const kind of counts.keys()) if (kind.startsWith(`${site} `)) counts.delete(kind);
  }

  #prove(resolved: Resolved): void {
    const kind = kindOf(resolved);
    if (kind) this.#kinds.set(kind, Math.max(0, (this.#kinds.get(kind) ?? PROOFS.first) - 1));
  }

  /** Whether a made-up request can fetch the response that a client would select. */
  #canStandIn({ lines, hasAuthorization, directives }: EdgeRequest, names: readonly string[]): boolean {
    if (!this.#context.options.makesOwnRequests || hasAuthorization || directives.has('no-store'))
      return false;
    return lines(FACTS.unknown).length === 0 && isGuestVariant(names, lines);
  }
}

/** Statuses that result from the conditions or the range of a request. */
const NARROWED = new Set([304, 412, 416]);

/** Whether the origin could miss what the rules have removed. A bucket or registry knows only Presage, not its clients. */
export const mustRestore = (request: EdgeRequest): boolean =>
  request.isReduced && !request.needsConsent && !actsInOwnName(request.resolved?.ruling.settings ?? {});

const isFile = ({ key, signed }: Resolved): boolean =>
  !signed && namesFile(key) && !/\.json(?:\?|$)/.test(key);

/** A part of a URL that cannot be guessed, as a link needs that works only once. */
const SECRET = /[a-z\d]{12}|\?/i;
/** Files whose names have a hash for another reason. */
const BUNDLE = /\.(?:css|m?js|woff2?)$/;

/** Returns what similar files have in common. An action or a secret link has no kind, because a guest could use it up. */
function kindOf(resolved: Resolved): string | undefined {
  const path = withoutQuery(resolved.path);
  const pattern = patternOf(path);
  const isSecret = SECRET.test(resolved.verbatim.slice(pattern.folder.length)) && !BUNDLE.test(path);
  const isStatic = isFile(resolved) || pattern.ending === '.html';
  return isStatic && !isSecret ? `${resolved.site.id} ${printPattern(pattern)}` : undefined;
}

function outlineOf(
  { lines }: FillRequest,
  { headers, length }: OriginResponse,
  status: number,
  names: readonly string[],
): Outline {
  // A substring would keep the whole head in memory.
  return structuredClone({
    status,
    names,
    variant: variantOf(names, lines).slice(0, 256),
    etag: firstOf(headers, 'etag')?.slice(0, 128),
    size: parseContentRange(firstOf(headers, 'content-range'))?.size ?? length,
  });
}

/** Tells a page from the teaser or the login form that guests get in its place, as far as the heads show that. */
function areAlike(a: Outline, b: Outline): boolean {
  if (a.status !== b.status) return false;
  const agree = (part: 'etag' | 'size') =>
    a[part] === undefined || b[part] === undefined || a[part] === b[part];
  return a.status !== 200 || a.variant !== b.variant || (agree('etag') && agree('size'));
}
