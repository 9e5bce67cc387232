import { request as requestHttp } from 'node:http';
import { request as requestHttps } from 'node:https';
import { connect } from 'node:net';
import type { PortProbe, ProbeOutcome, Probes } from '../../actors/steering/prober.ts';
import { mainOriginsOf, mainRoutesOf, originsOf } from '../../protocol/sites/origins.ts';
import { HEALTH_PATH } from '../http/admission/probes.ts';
import { OriginDialer } from '../http/origins/dialer.ts';
import type { OriginHealth } from '../http/origins/health.ts';
import { systemIo } from '../platform/io.ts';
import type { OutgoingProxy } from '../platform/outgoing-proxy.ts';

/** Time limits for a PoP and for an origin, whose name must be resolved first, real ms. */
const PORT_MS = 2_000;
const ORIGIN_MS = 4_000;
/** Time without a response after which an origin is probed, real ms. */
const SILENT_MS = 2_000;
/** The only HTTP status that fails a check of any server (RFC 9110 §15.6.4). */
const UNAVAILABLE = 503;
/** Local network errors, such as no free port. */
const LOCAL_ERRORS = new Set(['EADDRNOTAVAIL', 'EMFILE', 'ENOBUFS', 'EAFNOSUPPORT', 'EINVAL']);

/** Connects to a port of a PoP the way clients do. Port 0 means that the PoP does not offer the service. */
export async function probePort(
  { kind, address: host, port, needsReady }: PortProbe,
  timeoutMs = PORT_MS,
): Promise<ProbeOutcome> {
  if (port === 0) return 'failed';
  const { promise, resolve } = Promise.withResolvers<ProbeOutcome>();
  // `OPTIONS *` addresses the server itself (RFC 9110 §9.3.7), so the check never reaches an origin.
  const options = { host, port, path: needsReady ? HEALTH_PATH : '*', method: 'OPTIONS', agent: false };
  const passes = (status?: number) => (needsReady ? status === 200 : status !== UNAVAILABLE);
  const probe =
    kind === 'tcp'
      ? connect({ host, port }, () => resolve('answered'))
      : // The check connects by IP address and only tests liveness, so it does not verify the certificate.
        (kind === 'http' ? requestHttp(options) : requestHttps({ ...options, rejectUnauthorized: false }))
          .on('response', ({ statusCode }) => resolve(passes(statusCode) ? 'answered' : 'failed'))
          .end();
  probe.on('error', ({ code = '' }: NodeJS.ErrnoException) =>
    resolve(code === 'ENETUNREACH' ? 'unroutable' : LOCAL_ERRORS.has(code) ? 'unknown' : 'failed'),
  );
  // After a stall of this process, the answer may be waiting to be read.
  const timer = setTimeout(() => setImmediate(resolve, 'timeout'), timeoutMs);
  return promise.finally(() => {
    clearTimeout(timer);
    probe.destroy();
  });
}

export const networkProbes = (health: OriginHealth, proxy?: OutgoingProxy): Probes => ({
  port: probePort,
  origin(site) {
    const servers = mainRoutesOf(site).flatMap((route) =>
      originsOf(site, route).map((url) => ({ url, tls: route.originTls })),
    );
    const attempts = servers.map(async (server) =>
      (await new OriginDialer(server, ORIGIN_MS, systemIo, proxy).dial('http/1.1')).destroy(),
    );
    return Promise.any(attempts).then(Boolean, () => false);
  },
  originFailedAt: (site) => health.unansweredAt(mainOriginsOf(site)[0] ?? site.origin, SILENT_MS),
});
