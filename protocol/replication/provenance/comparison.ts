import { areSame, type Fingerprint, fingerprintOf } from '../../core/fingerprint.ts';
import type { Replica } from '../../core/replica.ts';
import { HEAD_STATUS } from '../../core/slices.ts';

/** Allowance for HTTP dates, which have whole seconds, and for the time on the network, ms. */
const DATE_SLACK_MS = 5_000;

type Response = Pick<Replica, 'variant' | 'status' | 'headers' | 'content' | 'size' | 'tags' | 'receivedAt'>;

const fieldOf = ({ headers }: Pick<Replica, 'headers'>, name: string): string | undefined =>
  headers.find(([each]) => each === name)?.[1];

/** What a signer states besides the response itself. */
const claimsOf = ({ variant, status, size, tags }: Response): string =>
  JSON.stringify([variant, status, size, tags.toSorted()]);

/** The head of a sliced file has all headers of the file, although its status is that of a range. */
const fingerprintOfReplica = ({ status, headers, content }: Response): Fingerprint =>
  fingerprintOf({ status: status === HEAD_STATUS ? 200 : status, headers }, content);

/** Whether Expires is the same time in both responses, or equally long after Date. */
function expiresAlike(a: Response, b: Response): boolean {
  const lifetimeOf = (response: Response) =>
    Date.parse(fieldOf(response, 'expires') ?? '') - Date.parse(fieldOf(response, 'date') ?? '');
  const difference = Math.abs(lifetimeOf(a) - lifetimeOf(b));
  if (Number.isNaN(difference)) return fieldOf(a, 'expires') === fieldOf(b, 'expires');
  return difference <= Math.abs(a.receivedAt - b.receivedAt) + DATE_SLACK_MS;
}

/** Whether two fetches returned the same status, body and fields. */
export const isSameResponse = (a: Response, b: Response): boolean =>
  claimsOf(a) === claimsOf(b) &&
  areSame(fingerprintOfReplica(a), fingerprintOfReplica(b), 'replica') &&
  expiresAlike(a, b);

/** Result of an audit. A replica that is `different` may only be outdated. One that is `forged` cannot be. */
export type AuditVerdict = 'same' | 'different' | 'forged';

/** Compares a replica from a peer with the response that this PoP has received from the origin. */
export function verdictOn(replica: Response, original: Response): AuditVerdict {
  if (isSameResponse(replica, original)) return 'same';
  const etag = fieldOf(original, 'etag');
  // A strong ETag identifies the bytes (RFC 9110 §8.8.1), but many origins use one for all content codings.
  const claimsSameBytes =
    etag?.startsWith('"') &&
    (replica.status === HEAD_STATUS) === (original.status === HEAD_STATUS) &&
    etag === fieldOf(replica, 'etag') &&
    fieldOf(original, 'content-encoding') === fieldOf(replica, 'content-encoding');
  return claimsSameBytes && replica.content !== original.content ? 'forged' : 'different';
}

/** Returns the SHA-256 in Repr-Digest (RFC 9530), in base64. */
export const statedDigest = (response: Pick<Replica, 'headers'>): string | undefined =>
  /(?:^|[ ,])sha-256=:([A-Za-z0-9+/]{43}=):/.exec(fieldOf(response, 'repr-digest') ?? '')?.[1];
