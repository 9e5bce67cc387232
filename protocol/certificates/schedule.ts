import type { ErrorCode, PresageError } from '../core/errors.ts';
import type { PopId, SiteId } from '../core/ids.ts';
import { hash32, rendezvous } from '../core/math/rendezvous.ts';
import {
  type Issued,
  isAsWanted,
  isExposed,
  type OpenOrder,
  type SiteCertificate,
  type Wanted,
} from './certificate.ts';

/** When a PoP orders a certificate. Times are Unix ms. No quorum is needed, because a second order does no harm. */

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** Time that each PoP has for its order before the next one tries. */
export const TURN_MS = 10 * MINUTE_MS;
/** Bounds of the delay after a failure. Let's Encrypt allows an account five failed validations of a name per hour. */
const FIRST_DELAY_MS = 2 * MINUTE_MS;
const LAST_DELAY_MS = 6 * HOUR_MS;
/** Longest delay that the certificate authority can demand: the period of Let's Encrypt's longest limit. */
const RETRY_AFTER_MAX_MS = 7 * 24 * HOUR_MS;
/** Turns for which PoPs wait for a peer's open order if they need the certificate now. */
const OPEN_TURNS = 3;
/** Most turns for which they wait for peers that are busy with other sites. */
const BUSY_TURNS = 24;
/** Time after which an open order that keeps failing is given up. Let's Encrypt allows another one every 34 hours. */
const OPEN_MS = 34 * HOUR_MS;
export const DETAIL_MAX = 400;

export const REASONS = ['missing', 'changed', 'exposed', 'renewal'] as const;
export type OrderReason = (typeof REASONS)[number];

/** The time in which the certificate authority asks for a renewal (ARI, RFC 9773). */
export interface RenewalWindow {
  readonly start: number;
  readonly end: number;
}

export interface Fault {
  readonly code: ErrorCode;
  /** At most `DETAIL_MAX` characters. */
  readonly detail: string;
}

/** The failed orders of this PoP for one subject, with the fault of the last one. */
export interface OrderFailure extends Fault {
  readonly subject: string;
  readonly count: number;
  readonly retryAt: number;
}

const lifetimeOf = ({ notBefore, notAfter }: Issued): number => notAfter - notBefore;

/** Returns when a renewal starts: at a point in the window on which all PoPs agree, or after two thirds of the life. */
export function renewalTime(issued: Issued, window?: RenewalWindow): number {
  const lifetime = lifetimeOf(issued);
  const advised = window
    ? window.start + (hash32(issued.id) / 2 ** 32) * (window.end - window.start)
    : issued.notAfter - lifetime / 3;
  // Wrong advice must neither let the certificate expire nor cause one order after another.
  const latest = issued.notAfter - lifetime / 10;
  const earliest = issued.orderedAt + Math.min(HOUR_MS, lifetime / 3);
  return Math.floor(Math.max(earliest, Math.min(advised, latest)));
}

/** Returns why the site needs a new certificate now, if it does. */
export function whyDue(
  wanted: Wanted,
  held: SiteCertificate | undefined,
  window: RenewalWindow | undefined,
  now: number,
): OrderReason | undefined {
  if (!held) return 'missing';
  if (isExposed(held, wanted)) return 'exposed';
  if (held.subject !== wanted.subject && !isAsWanted(held, wanted)) return 'changed';
  return renewalTime(held, window) <= now ? 'renewal' : undefined;
}

/** Returns the PoPs in the order in which they try. */
export const ranking = (site: SiteId, pops: readonly PopId[]): PopId[] => rendezvous(site, pops);

/** What a PoP knows when it decides whether to order. */
export interface Situation {
  /** When this PoP noticed that the certificate is due. PoPs that start long after that time thus take turns too. */
  readonly since: number;
  /** Number of reachable PoPs that rank before this one. */
  readonly ahead: number;
  readonly isPeerOrdering: boolean;
  /** When this PoP last got any certificate from a peer, unless a peer has failed to order this one. */
  readonly peersProgressedAt?: number | undefined;
  /** Set to why the certificate is due if a peer, even a lost one, has an open order for it. */
  readonly openAtPeer?: OrderReason | undefined;
  readonly held: Issued | undefined;
  readonly failure: OrderFailure | undefined;
}

/** Returns when this PoP orders. */
export function turnTime(situation: Situation): number {
  const { since, ahead, isPeerOrdering, peersProgressedAt = 0, openAtPeer, held, failure } = situation;
  // A certificate that lasts an hour must not expire while PoPs wait for each other.
  const turnMs = held ? Math.min(TURN_MS, lifetimeOf(held) / 20) : TURN_MS;
  // A peer that claims to order forever costs only one turn.
  let wait = isPeerOrdering ? turnMs : 0;
  // While the authority fails to deliver, each PoP would otherwise have a certificate issued.
  if (openAtPeer === 'renewal' && held)
    wait = Math.max(turnMs, Math.min(lifetimeOf(held) / 20, (held.notAfter - since) / 2));
  else if (openAtPeer) wait = OPEN_TURNS * turnMs;
  // A peer that is working through hundreds of sites keeps its turn. Those behind it would all order the same one.
  const start =
    ahead > 0
      ? Math.max(
          since,
          Math.min(
            peersProgressedAt,
            since + BUSY_TURNS * turnMs,
            held ? (since + held.notAfter) / 2 : Number.POSITIVE_INFINITY,
          ),
        )
      : since;
  return Math.max(start + ahead * turnMs, failure?.retryAt ?? 0) + wait;
}

/** Whether to give up an open order after this error, so that the next attempt orders again. */
export function isHopeless({ orderedAt }: OpenOrder, { code, data }: PresageError, now: number): boolean {
  // Only a clock that is behind can make the same chain usable later.
  if (code === 'ACME_CERTIFICATE' && !data.isEarly) return true;
  // The servers of an authority may learn of an order late, but not this late.
  const isDenied = code === 'ACME_REFUSED' || data.status === 404;
  return now - orderedAt > (isDenied ? TURN_MS : OPEN_MS);
}

/** Adds a failed order. The delay doubles each time, and is at least the `Retry-After` of the certificate authority. */
export function afterFailure(
  previous: OrderFailure | undefined,
  { subject }: Wanted,
  { code, detail, retryAfterMs = 0 }: Fault & { readonly retryAfterMs?: number },
  now: number,
): OrderFailure {
  const count = (previous?.count ?? 0) + 1;
  const delayMs = Math.max(
    Math.min(FIRST_DELAY_MS * 2 ** (count - 1), LAST_DELAY_MS),
    Math.min(retryAfterMs, RETRY_AFTER_MAX_MS),
  );
  return { subject, count, code, detail: detail.slice(0, DETAIL_MAX), retryAt: Math.floor(now + delayMs) };
}
