import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { createServer, request } from 'node:https';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { freePort } from '../support/ports.ts';
import type { Pebble } from './pebble.ts';

/** The requests of an order, by Pebble's paths. `result` reads the order after `finalize-order`. */
export const STEPS = [
  'dir',
  'nonce-plz',
  'sign-me-up',
  'order-plz',
  'authZ',
  'chalZ',
  'my-order',
  'finalize-order',
  'result',
  'certZ',
] as const;

export interface Interruption {
  readonly step: (typeof STEPS)[number];
  /** Whether Pebble gets the request first. */
  readonly arrives: boolean;
  /** Returns the status for the client, or `undefined` to cut its connection. */
  act(): Promise<number | undefined>;
}

export interface Interrupter {
  readonly directory: string;
  /** Each is removed when it happens. */
  readonly planned: Interruption[];
  close(): void;
}

/** Starts a proxy before Pebble, which builds its URLs from Host. `reissue` may replace the chains that it delivers. */
export async function startInterrupter(
  pebble: Pebble,
  reissue?: (chain: Buffer) => string,
): Promise<Interrupter> {
  const cert = readFileSync(pebble.listenerCertificate);
  const planned: Interruption[] = [];
  const finalized = new Set<string | undefined>();
  const server = createServer({ cert, key: readFileSync(pebble.listenerKey) }, async (incoming, response) => {
    const { url = '', method, headers } = incoming;
    const [, name, id] = url.split('/');
    const step = name === 'my-order' && finalized.has(id) ? 'result' : name;
    const interruption = planned[0]?.step === step ? planned.shift() : undefined;
    if (interruption?.arrives !== false) {
      if (step === 'finalize-order') finalized.add(id);
      const sent = incoming.pipe(request(new URL(url, pebble.directory), { method, headers, ca: cert }));
      const [reply] = (await once(sent, 'response')) as [IncomingMessage];
      const body = await buffer(reply);
      if (reissue && step === 'certZ' && reply.statusCode === 200) {
        const { 'content-length': _, ...fields } = reply.headers;
        return void response.writeHead(200, fields).end(reissue(body));
      }
      if (!interruption) return void response.writeHead(reply.statusCode ?? 0, reply.headers).end(body);
    }
    const status = await interruption?.act();
    if (status) response.writeHead(status).end();
    else response.destroy();
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  return {
    directory: `https://127.0.0.1:${(server.address() as AddressInfo).port}/dir`,
    planned,
    close: () => server.close().closeAllConnections(),
  };
}
