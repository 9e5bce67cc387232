import { once } from 'node:events';
import { createServer } from 'node:http';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { Endpoint } from '../../config/units.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';

const CONNECTIONS_MAX = 64;
const IDLE_MS = 10_000;

/** Serves only `GET /metrics`, without a token. Returns a function that closes the port. Throws `CONFIG_INVALID`. */
export async function serveMetrics({ host, port }: Endpoint, metrics: MetricsRegistry): Promise<() => void> {
  /** Concurrent requests share one text, which limits the work that they can cause. */
  let text: Promise<string> | undefined;
  const server = createServer({ requestTimeout: IDLE_MS }, ({ method, url = '' }, response) => {
    if (method !== 'GET' || url.split('?', 1)[0] !== '/metrics') {
      response.writeHead(404, { 'content-type': 'text/plain' }).end('This port serves only GET /metrics.\n');
      return;
    }
    text ??= metrics.text().finally(() => {
      text = undefined;
    });
    text.then(
      (body) => response.writeHead(200, { 'content-type': metrics.contentType }).end(body),
      () => response.writeHead(500).end(),
    );
  });
  server.maxConnections = CONNECTIONS_MAX;
  server.maxRequestsPerSocket = 1;
  await once(server.setTimeout(IDLE_MS).listen(port, host), 'listening').catch((error: unknown) => {
    throw new PresageError('CONFIG_INVALID', `metrics.listen: ${coded(error).message}`, {}, error);
  });
  return () => server.close().closeAllConnections();
}
