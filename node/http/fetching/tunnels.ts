import type { Socket } from 'node:net';
import { PresageError } from '../../../protocol/errors.ts';
import { declareLimit, type Limit } from '../../../protocol/ports/metrics.ts';
import type { EdgeContext } from '../cache/context.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import type { Exchange } from '../cache/request.ts';
import { forEachLine } from '../caching/fields.ts';
import { splice, UPGRADE_FIELDS } from '../connections/upgrade.ts';
import { forwarded, pass, proxiedHead } from './pass.ts';

/** Tunnels are never closed to make room, so they get only this share of the connections. */
const CONNECTION_SHARE = 1 / 2;

/** Connects WebSocket clients to the origin (RFC 9110 §7.8). The idle timeout of the client's connection applies. */
export class Tunnels {
  readonly #context: EdgeContext;
  readonly #limit: Limit;
  #open = 0;

  constructor(context: EdgeContext) {
    this.#context = context;
    this.#limit = declareLimit(context.deps.metrics, 'http.tunnels', {
      max: Math.ceil(context.options.maxConnections * CONNECTION_SHARE),
      used: () => this.#open,
    });
  }

  /** Proxies a handshake. The tunnel continues after this returns. Throws `HTTP_OVERLOADED` or `ORIGIN_*`. */
  async open(exchange: Exchange): Promise<Served> {
    const context = this.#context;
    const { message, resolved, permit } = exchange;
    const { site, host, path } = resolved;
    this.#admit(message.socket);
    await permit.beforeFetch();
    const upstream = await context.deps.origin.fetch({
      ...{ site, host, path, method: 'GET', isWebSocket: true },
      headers: forwarded(context, exchange, false),
      network: permit.network,
      signal: permit.signal,
    });
    const { tunnel, headers, status } = upstream;
    const cacheStatus = `${context.pop}; fwd=bypass; detail=websocket`;
    if (!tunnel) return notFromStore(await pass(context, exchange, upstream, cacheStatus), 'pass', headers);
    upstream.body.destroy();
    let head = 'HTTP/1.1 101 Switching Protocols\r\n';
    forEachLine([...UPGRADE_FIELDS, ...proxiedHead(context, site, headers, cacheStatus)], (name, value) => {
      head += `${name}: ${value}\r\n`;
    });
    message.socket.write(`${head}\r\n`, 'latin1');
    splice(message.socket, tunnel, context.options.clientTimeoutMs);
    tunnel.on('data', ({ length }) =>
      context.deps.metrics.count('origin_bytes_total', { site: site.id }, length),
    );
    return notFromStore({ status, bytes: 0 }, 'pass', headers);
  }

  #admit(client: Socket): void {
    if (this.#open >= this.#limit.max) {
      this.#limit.reject();
      throw new PresageError('HTTP_OVERLOADED', 'too many WebSocket connections');
    }
    this.#open += 1;
    client.once('close', () => {
      this.#open -= 1;
    });
  }
}
