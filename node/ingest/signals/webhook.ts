import { createHmac, timingSafeEqual } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import * as v from 'valibot';
import { coded, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Endpoint } from '../../config/units.ts';
import { readWhole } from '../../platform/whole-body.ts';
import type { Mention } from './connector.ts';
import type { SignalVerdict } from './validator.ts';

/** Maximum difference between a call's timestamp and the local clock. */
export const WINDOW_MS = 300_000;
/** Maximum number of signatures remembered for detecting replays. Further calls fail with `MAILBOX_FULL`. */
const REMEMBERED_MAX = 20_000;

/** Returns the value of `X-Presage-Signature`: `sha256=` and the HMAC-SHA-256 of `<timestamp>.<body>` in hex. */
export function signatureOf(secret: Uint8Array, timestamp: string, body: Uint8Array): string {
  return `sha256=${createHmac('sha256', secret).update(`${timestamp}.`).update(body).digest('hex')}`;
}

/** Verifies the signatures of webhook calls. Each is valid only once, and only within `WINDOW_MS`. */
export class SignatureCheck {
  readonly #secret: Uint8Array;
  readonly #seen = new Map<string, number>();

  constructor(secret: Uint8Array) {
    this.#secret = secret;
  }

  /** Throws `SIGNAL_SIGNATURE` or `MAILBOX_FULL`. `now` is in Unix ms. */
  check(timestamp: unknown, signature: unknown, body: Uint8Array, now: number): void {
    if (typeof timestamp !== 'string' || !/^\d{1,12}$/.test(timestamp) || typeof signature !== 'string')
      throw new PresageError('SIGNAL_SIGNATURE', 'X-Presage-Timestamp or X-Presage-Signature is missing');
    const expected = Buffer.from(signatureOf(this.#secret, timestamp, body));
    const given = Buffer.from(signature);
    if (given.length !== expected.length || !timingSafeEqual(given, expected))
      throw new PresageError('SIGNAL_SIGNATURE', 'the signature is invalid');
    if (Math.abs(Number(timestamp) * 1000 - now) > WINDOW_MS)
      throw new PresageError('SIGNAL_SIGNATURE', 'the timestamp is too far from the current time');
    for (const [old, until] of this.#seen) {
      if (until > now) break;
      this.#seen.delete(old);
    }
    if (this.#seen.has(signature))
      throw new PresageError('SIGNAL_SIGNATURE', 'the signature was already used');
    if (this.#seen.size >= REMEMBERED_MAX) throw new PresageError('MAILBOX_FULL', 'too many calls');
    this.#seen.set(signature, now + 2 * WINDOW_MS);
  }
}

export interface WebhookOptions {
  readonly listen: Endpoint;
  /** HMAC key, shared with the callers. */
  readonly secret: Uint8Array;
}

export interface WebhookDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  take(source: string, mentions: readonly Mention[]): readonly SignalVerdict[];
}

export interface Webhook {
  readonly address: Endpoint;
  close(): Promise<void>;
}

const PATH = '/signal';
const SOURCE = 'webhook';
const BODY_BYTES_MAX = 64 * 1024;
const SIGNALS_MAX = 100;
const URL_MAX = 2048;
const CONNECTIONS_MAX = 64;
const REQUEST_MS = 10_000;

const signal = v.strictObject({
  url: v.pipe(v.string(), v.maxLength(URL_MAX)),
  strength: v.optional(v.pipe(v.number(), v.finite(), v.gtValue(0)), 1),
  at: v.optional(v.pipe(v.number(), v.safeInteger())),
  region: v.optional(v.pipe(v.string(), v.maxLength(32))),
});
const body = v.union([
  v.strictObject({ signals: v.pipe(v.array(signal), v.minLength(1), v.maxLength(SIGNALS_MAX)) }),
  signal,
]);

const STATUS: Partial<Record<ErrorCode, number>> = {
  SIGNAL_SIGNATURE: 401,
  HTTP_UNKNOWN_SITE: 404,
  HTTP_TOO_LARGE: 413,
  RPC_METHOD: 404,
  MAILBOX_FULL: 429,
};

/**
 * Serves `POST /signal` with the JSON body `{url, strength?, at?, region?}` or `{signals: […]}`, signed with
 * `signatureOf`. Responds with 202 and one verdict per signal. Throws `CONFIG_INVALID` if it cannot listen.
 */
export async function listenWebhook(options: WebhookOptions, deps: WebhookDeps): Promise<Webhook> {
  const { clock, log, metrics } = deps;
  const check = new SignatureCheck(options.secret);

  const handle = async (request: IncomingMessage): Promise<readonly SignalVerdict[]> => {
    if (request.method !== 'POST' || request.url?.split('?', 1)[0] !== PATH)
      throw new PresageError('RPC_METHOD', `only POST ${PATH} is served here`);
    const bytes = await read(request);
    check.check(
      request.headers['x-presage-timestamp'],
      request.headers['x-presage-signature'],
      bytes,
      clock.now(),
    );
    const parsed = v.safeParse(body, parse(bytes), { abortEarly: true });
    if (!parsed.success) throw new PresageError('INPUT_MALFORMED', parsed.issues[0].message);
    return deps.take(SOURCE, 'signals' in parsed.output ? parsed.output.signals : [parsed.output]);
  };

  const server = createServer(
    {
      maxHeaderSize: 8192,
      headersTimeout: REQUEST_MS,
      requestTimeout: REQUEST_MS,
      connectionsCheckingInterval: 2_000,
    },
    (request, response) => {
      handle(request).then(
        (verdicts) => reply(response, 202, { verdicts }),
        (thrown: unknown) => {
          const error = coded(thrown);
          metrics.count('errors_total', { code: error.code });
          if (error.code === 'INTERNAL') log.error('webhook call failed', { error });
          const message = error.code === 'INTERNAL' ? 'internal error' : error.message;
          // An error response closes the connection, so the rest of the body is never read.
          reply(response, STATUS[error.code] ?? (error.code === 'INTERNAL' ? 500 : 400), {
            code: error.code,
            message,
            remedy: error.remedy,
          });
        },
      );
    },
  );
  server.maxConnections = CONNECTIONS_MAX;
  server.on('clientError', (_, socket) => socket.destroy());
  const { host, port } = options.listen;
  await once(server.listen(port, host), 'listening').catch((error: Error) => {
    const message = `signals.webhook.listen: cannot listen on ${host}:${port}: ${error.message}`;
    throw new PresageError('CONFIG_INVALID', message, {}, error);
  });
  server.on('error', (error) => log.error('webhook listener failed', { error }));
  return {
    address: { host, port: (server.address() as AddressInfo).port },
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}

async function read(request: IncomingMessage): Promise<Buffer> {
  const tooLarge = () => new PresageError('HTTP_TOO_LARGE', `the body exceeds ${BODY_BYTES_MAX} bytes`);
  if (Number(request.headers['content-length'] ?? 0) > BODY_BYTES_MAX) throw tooLarge();
  return readWhole(request, BODY_BYTES_MAX, tooLarge);
}

function parse(bytes: Buffer): unknown {
  try {
    return JSON.parse(bytes.toString('utf8'));
  } catch (error) {
    throw new PresageError('INPUT_MALFORMED', 'the body is not JSON', {}, error);
  }
}

function reply(response: ServerResponse, status: number, value: unknown): void {
  if (response.destroyed || response.headersSent) return;
  const text = JSON.stringify(value);
  response.writeHead(status, {
    'content-type': 'application/json; charset=utf-8',
    'content-length': Buffer.byteLength(text),
    'cache-control': 'no-store',
    ...(status >= 400 && { connection: 'close' }),
  });
  response.end(text);
}
