import { once } from 'node:events';
import { createServer, request as httpRequest, type IncomingMessage, type Server } from 'node:http';
import { text } from 'node:stream/consumers';
import { Application } from '../../sim/rules/logins/application.ts';
import type { Caches } from '../../sim/rules/logins/play.ts';
import { hostOf } from '../../sim/rules/logins/plot.ts';
import type { Recording } from '../../sim/rules/logins/record.ts';
import { MIB } from '../../sim/rules/responses.ts';
import { elapse } from '../../support/real-time.ts';

/** Time after which a request that hangs or stalls is reset, ms. It exceeds the lock, but keeps the test short. */
const HANG_MS = 7_000;

const flat = ({ headers }: IncomingMessage): [string, string][] =>
  Object.entries(headers).map(([name, value]) => [name, String(value)]);

/** Returns the origin of a plot as a real server. */
export function originOf(recording: Recording, now: () => number): Server {
  const application = new Application(recording);
  return createServer({ keepAliveTimeout: 0 }, async (request, response) => {
    const { method = '', url: target = '' } = request;
    const body = await text(request).catch(() => undefined);
    const sent = { method, target, headers: Object.fromEntries(flat(request)), body };
    const { status, headers, fault, thinkMs, pieceMs, pieces } = application.reply(sent, undefined, now());
    await elapse(fault === 'hang' ? HANG_MS : thinkMs, 'slowness');
    if (fault === 'hang' || fault === 'reset') return void response.destroy();
    response.writeHead(status, headers).flushHeaders();
    for (const piece of pieces) {
      await elapse(pieceMs, 'slowness');
      if (response.destroyed) return;
      response.write(piece);
    }
    if (!fault) return void response.end();
    await elapse(fault === 'stall' ? HANG_MS : pieceMs, 'slowness');
    response.destroy();
  });
}

/** Returns real clients, each on a loopback address of its own. `urlOf` returns the base URL of a PoP. */
export function clientsOf(
  { plot }: Recording,
  now: () => number,
  urlOf: (pop: number) => string,
): Omit<Caches, 'purge' | 'kill'> {
  return {
    network: 127,
    now,
    wait: (ms) => elapse(ms, 'slowness'),
    async send({ person, pauseMs = 0, leavesMs }, { method, target, headers, body }, localAddress) {
      const sent = httpRequest(urlOf(person.pop) + target, {
        method,
        headers: { host: hostOf(plot), connection: 'keep-alive', ...headers },
        localAddress,
        agent: false,
        ...(leavesMs && { signal: AbortSignal.timeout(leavesMs) }),
      });
      sent.on('error', () => undefined).end(body);
      const [response]: IncomingMessage[] = await once(sent, 'response').catch(() => []);
      if (!response) return undefined;
      const parts: Buffer[] = [];
      let bytes = 0;
      const whole = await response
        .forEach(async (part: Buffer) => {
          parts.push(part);
          if (bytes < MIB && bytes + part.length >= MIB) await elapse(pauseMs, 'slowness');
          bytes += part.length;
        })
        .then(
          () => true,
          () => false,
        );
      sent.destroy();
      return {
        status: response.statusCode ?? 0,
        headers: new Map(flat(response)),
        body: Buffer.concat(parts),
        whole,
      };
    },
  };
}
