import { attempt as tried } from '../../../protocol/core/attempt.ts';
import { presetOf } from '../../../protocol/sites/folders.ts';
import { markPrivate, OTHER_CACHE_CONTROL } from '../semantics/cache-control.ts';
import { type Fields, firstOf, withoutFields } from '../semantics/fields.ts';
import { HUB_PRESET, hubFileAt, hubListingAt, isCommit } from '../semantics/hub-paths.ts';
import { CREDENTIALS } from '../semantics/request-fields.ts';
import { type Attempt, isRepeatable, type Send } from './attempt.ts';
import { discard, ownResponse, startOf } from './bodies.ts';
import type { OriginResponse } from './origin.ts';

// A model hub says `no-store` for each file, because it redirects to a signed URL, and many of its clients send a token for
// public models too. So this step asks without the token. What the hub gives to nobody in particular, all may have.
//
// A client with a token requests /team/model/resolve/COMMIT/weights.bin. If the model is public, the anonymous request gets the
// file, and that is stored. If it is gated, the request goes again as it came, and the client gets the hub's own redirect.
//
// - The headers and hashes of Xet are removed, or the client would fetch the file from another host.
// - It states no lifetime. Those of `semantics/hub-lifetimes.ts` are a preset's, so the hub may still have an allow list.
// - Only files at a commit are stored. `misses/hub-branches.ts` sends the clients of a branch there.

/** Size above which huggingface_hub downloads only through Xet, bytes. */
const HTTP_BYTES_MAX = 50e9;
/** Maximum size of a description or of a page of a tree, bytes. */
const LISTING_BYTES_MAX = 16 * 1024 * 1024;
/** Fields that are about the hub's own response, and not about the file. */
const OF_RESPONSE = /^(?:age|expires|pragma|set-cookie|vary|x-xet-.*)$/;
const SUCCESSES = new Set([200, 206, 304]);

export const withHub =
  (send: Send): Send =>
  (attempt) =>
    presetOf(attempt.site, attempt.settings) === HUB_PRESET && isRepeatable(attempt) && !attempt.upgrade
      ? fetchFromHub(send, attempt)
      : send(attempt);

async function fetchFromHub(send: Send, attempt: Attempt): Promise<OriginResponse> {
  const target = attempt.path.slice(attempt.basePath.length);
  const file = hubFileAt(target);
  const listing = file ? undefined : hubListingAt(target);
  if (file ? !isCommit(file.revision) : listing?.base !== '') return passed(send, attempt);
  const headers: Fields = [
    ...withoutFields(attempt.headers, 'accept-encoding', ...CREDENTIALS),
    ['accept-encoding', 'identity'],
  ];
  const response = await send({ ...attempt, headers });
  const shared = SUCCESSES.has(response.status) && (await (file ? ofFile : ofListing)(response, attempt));
  if (shared) {
    const own = shared.headers.filter(([name]) => !OF_RESPONSE.test(name) && !OTHER_CACHE_CONTROL.test(name));
    return { ...shared, headers: own };
  }
  const hasToken = attempt.headers.some(([name]) => CREDENTIALS.has(name));
  const isFinal = !hasToken || firstOf(response.headers, 'x-error-code') === 'EntryNotFound';
  if (isFinal && !SUCCESSES.has(response.status)) return response;
  discard(response);
  return passed(send, attempt);
}

/** Sends a request as it came, and leaves a redirect to its client. */
async function passed(send: Send, attempt: Attempt): Promise<OriginResponse> {
  const response = await send({ ...attempt, settings: { ...attempt.settings, follow: [] } });
  return { ...response, headers: markPrivate(response.headers) };
}

function ofFile(response: OriginResponse): OriginResponse | undefined {
  if (Number(firstOf(response.headers, 'x-linked-size')) > HTTP_BYTES_MAX) return undefined;
  return { ...response, headers: withoutFields(response.headers, 'link') };
}

/** Returns undefined if a token may get another listing. */
async function ofListing(response: OriginResponse, { method }: Attempt): Promise<OriginResponse | undefined> {
  if (response.status === 304) return response;
  if (response.status === 206 || method === 'HEAD') return undefined;
  const text = (await startOf(response.body, LISTING_BYTES_MAX)).toString();
  let isGated = false;
  const listing: unknown = tried(() =>
    JSON.parse(text, (key, value) => {
      // The tree of a gated model has stars in place of its hashes.
      isGated ||= (key === 'gated' && value !== false) || (key === 'oid' && String(value).startsWith('*'));
      return key === 'xetHash' ? undefined : value;
    }),
  );
  if (listing === undefined || isGated) return undefined;
  const fields = withoutFields(response.headers, 'content-length');
  const edited = ownResponse(200, fields, JSON.stringify(listing), response.receivedAt);
  return { ...edited, requestedAt: response.requestedAt };
}
