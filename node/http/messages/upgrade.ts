import type { Socket } from 'node:net';
import { forEachLine, membersOf } from '../semantics/fields.ts';
import type { ClientSocket, HttpRequest } from './messages.ts';

/** A protocol with an optional version (RFC 9110 §7.8). */
const PROTOCOL = /^[\w!#$%&'*+.^`|~-]+(?:\/[\w.-]+)?$/;
/** Protocols that would carry further requests past all checks of the edge. */
const CARRIES_HTTP = /^(?:h2c?|http2?|tls)\b/i;

export const upgradeFields = (protocols: string) => ['connection', 'Upgrade', 'upgrade', protocols];

/** Returns the protocols in Upgrade for which the edge opens a tunnel. */
export function tunnelProtocols({ rawHeaders }: Pick<HttpRequest, 'rawHeaders'>): string[] {
  const lines: string[] = [];
  forEachLine(rawHeaders, (name, value) => {
    if (name.toLowerCase() === 'upgrade') lines.push(value);
  });
  return membersOf(lines).filter((name) => PROTOCOL.test(name) && !CARRIES_HTTP.test(name));
}

/** Copies bytes in both directions, with backpressure. When one side closes, the other still gets the buffered bytes. */
export function splice(client: ClientSocket, origin: Socket, idleMs: number): void {
  for (const [from, to] of [
    [client, origin],
    [origin, client],
  ] as const) {
    from.setTimeout?.(idleMs, () => from.destroy());
    if (from.destroyed) to.destroy();
    else from.once('close', () => to.destroySoon()).pipe(to);
  }
}
