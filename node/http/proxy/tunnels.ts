import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { ProxiedStream } from '../cache/proxied-streams.ts';
import { NO_BODY, type Reply } from '../cache/reply.ts';
import { tunnelProtocols } from '../messages/upgrade.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { originRequest } from './origin-request.ts';
import { passedReply } from './pass.ts';

/**
 * Proxies a request to switch protocols (RFC 9110 §7.8). `declined` runs if the origin sends an ordinary response
 * instead. Throws `HTTP_*` or `ORIGIN_*`.
 */
export async function openTunnel(
  context: EdgeContext,
  exchange: Exchange,
  declined: (response: OriginResponse) => Promise<void>,
): Promise<Reply> {
  const { origin, metrics } = context.deps;
  const { request, resolved, permit } = exchange;
  const stream = context.streams.open('tunnels', permit, 2);
  await permit.beforeFetch();
  const upgrade = tunnelProtocols(request.head);
  const response = await origin.fetch({ ...originRequest(context, exchange, true), upgrade });
  const { tunnel, headers, status } = response;
  const source = { kind: 'pass', why: 'bypass', detail: 'upgrade' } as const;
  if (!tunnel) {
    await declined(response);
    return passedReply(context, exchange, response, source);
  }
  response.body.destroy();
  // A tunnel outlives its request.
  permit.signal.removeEventListener('abort', stream.close);
  stream.cut = () => tunnel.socket.destroy();
  const count: ProxiedStream['count'] = (direction, bytes) => {
    stream.count(direction, bytes);
    if (direction === 'out') metrics.count('origin_bytes_total', { site: resolved.site.id }, bytes);
  };
  return {
    status,
    fields: headers,
    body: NO_BODY,
    source,
    tunnel: { ...tunnel, count, close: stream.close, cut: stream.cut },
  };
}
