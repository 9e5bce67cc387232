import type { Exchange } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import { headText } from '../messages/head-text.ts';
import { splice, tunnelProtocols, upgradeFields } from '../messages/upgrade.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { originRequest, pass, proxiedHead } from './pass.ts';

/**
 * Proxies a request to switch protocols (RFC 9110 §7.8). The tunnel continues after this returns. `declined` runs before
 * the client receives an ordinary response instead. Throws `HTTP_*` or `ORIGIN_*`.
 */
export async function openTunnel(
  context: EdgeContext,
  exchange: Exchange,
  declined: (upstream: OriginResponse) => Promise<void>,
): Promise<Served> {
  const { deps, options, pop } = context;
  const { message, resolved, permit } = exchange;
  const client = message.socket;
  const stream = context.streams.open('tunnels');
  client.once('close', stream.close);
  await permit.beforeFetch();
  const upgrade = tunnelProtocols(message);
  const upstream = await deps.origin.fetch({ ...originRequest(context, exchange, true), upgrade });
  const { tunnel, headers, status } = upstream;
  const cacheStatus = `${pop}; fwd=bypass; detail=upgrade`;
  if (!tunnel) {
    await declined(upstream);
    return notFromStore(await pass(context, exchange, upstream, cacheStatus), 'pass');
  }
  upstream.body.destroy();
  const fields = [
    ...upgradeFields(tunnel.protocol),
    ...proxiedHead(context, resolved.site, headers, cacheStatus),
  ];
  client.write(`${headText(status, fields, '')}\r\n`, 'latin1');
  splice(client, tunnel.socket, options.clientTimeoutMs);
  client.on('data', ({ length }) => stream.count('in', length));
  tunnel.socket.on('data', ({ length }) => {
    stream.count('out', length);
    deps.metrics.count('origin_bytes_total', { site: resolved.site.id }, length);
  });
  return notFromStore({ status, bytes: 0 }, 'pass');
}
