import type { Endpoint } from '../../node/config/units.ts';
import type { Edge } from '../../node/http/edge.ts';
import type { EdgeTls } from '../../node/http/tls/certificates.ts';

/** Adds a listener on a free port. `tls` replaces the certificates of all listeners. */
export async function listenOn(edge: Edge, tls?: EdgeTls): Promise<Endpoint> {
  const { plan } = edge.listeners;
  const listeners = [...plan.listeners, { host: '127.0.0.1', port: 0, secure: tls !== undefined }];
  const bound = await edge.listeners.apply({ listeners, tls: tls ?? plan.tls });
  edge.servesOn(bound);
  return bound.at(-1) as Endpoint;
}
