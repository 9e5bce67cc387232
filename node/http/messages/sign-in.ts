import { Cancellation, type Signal } from './cancellation.ts';
import type { ClientSocket } from './messages.ts';

/** Schemes that authenticate a connection instead of a request (RFC 4559), each followed by a token. */
const CONNECTION_SCHEME = /(?:^|,)\s*(?:ntlm|negotiate|nego2|kerberos|credssp)\s+[^\s,]/i;

/** A client's claim to the origin connections that have carried its NTLM or Negotiate credentials. */
export interface SignIn {
  /** Requests with the same id use the same connection to an origin. No other request does. */
  readonly id: string;
  /** The client network, whose share of such connections is limited. */
  readonly network: string;
  /** Whether the origin connection outlasts the handshake. It must not if several people may share the id. */
  readonly lasts: boolean;
  /** Aborts when the client's connection closes. */
  readonly ended: Signal;
}

const marked = new WeakMap<object, Pick<SignIn, 'id' | 'ended'>>();
let serial = 0;

/** Whether header lines, `[name, value, …]`, have a token of a scheme that authenticates the connection. */
export function hasConnectionToken(raw: readonly string[], name = 'authorization'): boolean {
  for (let at = 0; at < raw.length; at += 2) {
    const isNamed = raw[at]?.length === name.length && raw[at]?.toLowerCase() === name;
    if (isNamed && CONNECTION_SCHEME.test(raw[at + 1] ?? '')) return true;
  }
  return false;
}

/** Records that a client's connection has carried such a token. */
export function markSignedIn(socket: ClientSocket): void {
  if (marked.has(socket)) return;
  const ended = new Cancellation();
  if (socket.destroyed) ended.abort(undefined);
  else socket.once('close', () => ended.abort(undefined));
  marked.set(socket, { id: String(++serial), ended });
}

/** Returns the mark of a client's connection, if it has one. */
export const signInOn = (socket: object): Pick<SignIn, 'id' | 'ended'> | undefined => marked.get(socket);
