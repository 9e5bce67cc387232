import { createHmac } from 'node:crypto';
import { isLocalhost, senderAddress } from '../../platform/address.ts';
import { type Fields, firstOf, withoutFields } from './fields.ts';
import { ADDRESS_FIELD } from './request-fields.ts';
import { FACTS } from './variants.ts';
import type { RequestLines } from './vary.ts';

// An origin that states no lifetime has not said that a response is for everyone. It may have sent it only because the
// client's address or User-Agent is in an allow list, and a preset cannot know that. So the response carries a note of whose
// request has brought it, and is *foreign* to others until the origin has confirmed it to an outsider (`fills/outsiders.ts`).
//
// The office reads a file at 9:00, and Presage confirms it at 9:10. At 10:10, the office revalidates it. The origin may have
// closed the file to others by then, so for them its age still counts from 9:10. The note has that difference, the *lag*.
//
// - The note is a field of the stored response, so it is signed, and reaches peers, children and threads.
// - It names the client by a keyed hash of its address and its User-Agent, which differs for each URL.

/** Clients do not get this field. Its name is one that `fingerprint.ts` does not compare. */
export const CACHED_FOR_FIELD = 'x-presage-cached-for';
/** The note of a response to an outsider. A stored `*` is worth no more than no note: an insider may have got that response. */
export const FOR_ALL: Fields[number] = [CACHED_FOR_FIELD, 'all'];
const NOTE = /^([\w-]+)(?: (\d{1,15}))?$/;

/** The client for which a response was fetched or last revalidated. */
export interface CachedFor {
  /** The hash of the client. A response without a note counts as fetched for the PoP's own machine. */
  readonly client: string | undefined;
  /** Time from the last confirmation to an outsider until the arrival of the response, demand ms; infinite without one. */
  readonly lagMs: number;
}

/** Returns all by which an origin may tell an insider without credentials. */
export const identityOf = (lines: RequestLines): string =>
  `${lines(ADDRESS_FIELD).join()} ${lines('user-agent').join()}`;

const hashOf = (lines: RequestLines, key16: string): string =>
  createHmac('sha256', lines(FACTS.secret).join())
    .update(`${key16} ${identityOf(lines)}`)
    .digest('base64url')
    .slice(0, 16);

/** Notes whose request has brought a response. `undefined` stands for an outsider. */
export const withCachedFor = (headers: Fields, lines: RequestLines | undefined, key16: string): Fields => [
  ...withoutFields(headers, CACHED_FOR_FIELD),
  lines ? [CACHED_FOR_FIELD, hashOf(lines, key16)] : FOR_ALL,
];

/** Reads the note. Returns `undefined` if the response is for all clients. */
export function cachedForOf(headers: Fields): CachedFor | undefined {
  const note = firstOf(headers, CACHED_FOR_FIELD) ?? '';
  if (note === FOR_ALL[1]) return undefined;
  const [, client, lagMs = Number.POSITIVE_INFINITY] = NOTE.exec(note) ?? [];
  return { client, lagMs: Number(lagMs) };
}

/** Returns the time by which a response is older for the client of a request than its age says, demand ms. */
export function lagFor(cachedFor: CachedFor | undefined, lines: RequestLines, key16: string): number {
  if (!cachedFor) return 0;
  const [address] = lines(ADDRESS_FIELD);
  const { client, lagMs } = cachedFor;
  const isSame =
    client === undefined
      ? address !== undefined && isLocalhost(senderAddress(address))
      : client === hashOf(lines, key16);
  return isSame ? 0 : lagMs;
}

/** Adds the lag to the note of a 304, which has arrived `elapsedMs` after the `stored` response. */
export function withLag(update: Fields, stored: Fields, elapsedMs: number): Fields {
  const client = cachedForOf(update)?.client;
  const lagMs = Math.ceil((cachedForOf(stored)?.lagMs ?? 0) + Math.max(0, elapsedMs));
  if (client === undefined || !Number.isFinite(lagMs)) return update;
  return [...withoutFields(update, CACHED_FOR_FIELD), [CACHED_FOR_FIELD, `${client} ${lagMs}`]];
}
