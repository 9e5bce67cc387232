import { actsInOwnName } from '../../../protocol/sites/origins.ts';
import { type ClientSocket, revealsProxy } from '../messages/messages.ts';
import { hasConnectionToken, markSignedIn, type SignIn, signInOn } from '../messages/sign-in.ts';
import type { Client } from './client.ts';
import type { ResolvedRequest } from './request.ts';

/**
 * Returns the sign-in that a request begins or continues. A connection of a proxy or of HTTP/2 may carry the requests of
 * several people, so there a sign-in covers only the legs of one handshake, which all have a token and the same URL.
 */
export function signInOf(
  { request, resolved }: ResolvedRequest,
  socket: ClientSocket,
  client: Client,
): SignIn | undefined {
  const { head, isFromFront } = request;
  const hasToken = request.hasAuthorization && hasConnectionToken(head.rawHeaders);
  if (hasToken) markSignedIn(socket);
  const mark = signInOn(socket);
  if (!mark) return undefined;
  const { settings } = resolved.effectiveRules;
  // No sign-in is needed if a rule replaces Authorization, because the origin never sees the client's.
  if (actsInOwnName(settings) || settings.requestHeaders?.authorization !== undefined) return undefined;
  const network = client.prefixHash;
  const isShared = isFromFront || head.httpVersionMajor > 1 || revealsProxy(head);
  if (!isShared) return { ...mark, network, lasts: true };
  const id = `${mark.id} ${client.address} ${resolved.key16}`;
  return hasToken ? { ...mark, id, network, lasts: false } : undefined;
}
