import type { ClientRequestArgs } from 'node:http';
import { WebSocket } from 'ws';
import { type OutgoingProxy, routedOptions } from '../../platform/outgoing-proxy.ts';
import { VERSION } from '../../platform/version.ts';

/** Size of a message that ends the connection, bytes. Smaller ones are only skipped, because a new connection would replay them. */
const PAYLOAD_MAX = 4 << 20;

export interface Subscriber {
  /** Maximum size of a message, bytes. */
  readonly bytesMax: number;
  opened(): void;
  /** `text` is undefined for a binary message, or one that is too large. */
  received(text: string | undefined): void;
  /** Called once, unless `signal` has aborted. */
  ended(reason: string): void;
}

/** Connects to a `ws:` or `wss:` URL, and reports its messages until `signal` aborts. */
export function subscribe(
  url: string,
  subscriber: Subscriber,
  signal: AbortSignal,
  proxy: OutgoingProxy | undefined,
): void {
  const address = new URL(url.replace(/^ws/i, 'http'));
  const headers = { 'user-agent': `Presage/${VERSION}` };
  const socket = new WebSocket(url, {
    ...(routedOptions(address, { headers, signal, agent: false }, proxy) as ClientRequestArgs),
    maxPayload: PAYLOAD_MAX,
    perMessageDeflate: false,
    skipUTF8Validation: true,
    autoPong: false,
  });
  let reason = 'closed';
  signal.addEventListener('abort', () => socket.terminate());
  socket.on('open', () => subscriber.opened());
  socket.on('message', (data: Buffer, isBinary) => {
    if (!signal.aborted)
      subscriber.received(isBinary || data.length > subscriber.bytesMax ? undefined : String(data));
  });
  // A server that pings without reading must not fill the memory with pongs.
  socket.on('ping', (data) => socket.bufferedAmount === 0 && socket.pong(data));
  socket.on('error', ({ message }) => {
    reason = message;
    socket.terminate();
  });
  socket.on('close', () => signal.aborted || subscriber.ended(reason));
}
