import { hostName } from '../../../protocol/sites/key.ts';
import type { OwnResponse, RequestHead } from '../messages/messages.ts';

/** Path of an HTTP-01 challenge, with its token (RFC 8555 §8.3). */
export const ACME_CHALLENGE = /^\/\.well-known\/acme-challenge\/([\w-]+)$/;

/** Returns the response to a challenge of the cluster's own orders, if there is one for this host and token. */
export type ChallengeResponse = (hostName: string, token: string) => string | undefined;

/** Returns `undefined` for other challenges, because the origin may run an ACME client of its own. */
export function answerChallenge(
  { method, url = '', rawHeaders }: Pick<RequestHead, 'method' | 'url' | 'rawHeaders'>,
  responseTo: ChallengeResponse,
): OwnResponse | undefined {
  const token = ACME_CHALLENGE.exec(url)?.[1];
  if (token === undefined || (method !== 'GET' && method !== 'HEAD')) return undefined;
  const host = rawHeaders.find(
    (_, at) => at % 2 === 1 && /^(host|:authority)$/i.test(rawHeaders[at - 1] ?? ''),
  );
  const text = host && responseTo(hostName(host).toLowerCase(), token);
  if (!text) return undefined;
  return {
    status: 200,
    fields: [
      ['content-type', 'application/octet-stream'],
      ['cache-control', 'no-store'],
    ],
    text,
  };
}
