import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Signal } from '../../../node/http/messages/cancellation.ts';
import type { OriginClient, OriginRequest, OriginResponse } from '../../../node/http/origins/origin.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { SeededDraws } from '../world/random.ts';
import { REWRITTEN_PREFIX } from './editions.ts';
import {
  ARRIVAL_ID,
  type Arrival,
  type History,
  pathOf,
  type Request,
  type Resource,
  type Response,
} from './history.ts';
import { narrowed } from './oracle/http.ts';

/** A body arrives in pieces of this size, one every `PIECE_MS`. */
const PIECE_BYTES = 256 * 1024;
const PIECE_MS = 10;
const RATE_WINDOW_MS = 2_000;

const refusal = (status: number, headers = {}): Response => ({
  status,
  headers: { 'cache-control': 'no-store', ...headers },
  body: Buffer.from(`error ${status}`),
});

/** The origin of all sites. It records each request with its response. */
export class RecordingOrigin {
  readonly #history: History;
  readonly #draws: SeededDraws;
  readonly #resources = new Map<string, Resource>();

  constructor(history: History, draws: SeededDraws) {
    this.#history = history;
    this.#draws = draws;
  }

  add(resource: Resource): void {
    this.#resources.set(resource.host + resource.target, resource);
  }

  /** Creates the origin client of a PoP. */
  client(pop: number, clock: Clock): OriginClient {
    return { fetch: (request) => this.#fetch(pop, clock, request), close: async () => undefined };
  }

  async #fetch(pop: number, clock: Clock, sent: OriginRequest): Promise<OriginResponse> {
    const { method, host, path: target, signal } = sent;
    if (signal?.aborted) throw new PresageError('CANCELLED');
    const [requestedAt, sentAt] = [clock.now(), clock.monotonic()];
    const delayMs = this.#draws.between(5, this.#history.settings.originMs);
    const headers: Record<string, string> = {};
    for (const [name, value] of sent.headers)
      headers[name] = name in headers ? `${headers[name]}, ${value}` : value;
    const request = { method, host, target, headers, body: sent.body ? await text(sent.body) : '' };
    // A request that has left the PoP arrives even if it is cancelled.
    await pause(clock, delayMs);
    const resource =
      this.#resources.get(host + target) ??
      this.#resources.get(host + decodeURI(pathOf(target)).replace(`${REWRITTEN_PREFIX}/`, '/'));
    const at = clock.monotonic();
    const id = `a${this.#history.arrivals.length}`;
    const response = resource ? this.#respond(pop, resource, request, at) : refusal(404);
    const answeredAt = at + (resource?.thinkMs ?? 0) + delayMs;
    const arrival: Arrival = { id, pop, resource, request, sentAt, at, response, answeredAt };
    this.#history.arrivals.push(arrival);
    await pause(clock, answeredAt - at, signal);
    if (!response) throw new PresageError('ORIGIN_UNREACHABLE');
    const { status, headers: fields, body } = narrowed(response, request);
    const length = status === 304 ? undefined : body.length;
    const stream = Readable.from(piecesOf(method === 'HEAD' ? Buffer.alloc(0) : body, clock), {
      objectMode: false,
    });
    // The real client ignores errors of a body that nobody reads.
    stream.on('error', () => undefined);
    signal?.addEventListener('abort', () => stream.destroy(new PresageError('CANCELLED')));
    return {
      status,
      headers: Object.entries({
        ...fields,
        ...(length !== undefined && { 'content-length': String(length) }),
        date: new Date(clock.now()).toUTCString(),
        [ARRIVAL_ID]: id,
      }),
      body: stream,
      length,
      framed: length !== undefined,
      trailers: () => [],
      requestedAt,
      receivedAt: clock.now(),
    };
  }

  #respond(pop: number, resource: Resource, request: Request, now: number): Response | undefined {
    const earlier = this.#history.arrivals.filter((arrival) => arrival.resource === resource);
    if (resource.resets && earlier.length === 0) return undefined;
    const recent = earlier.filter(
      (one) => one.pop === pop && now - one.at < RATE_WINDOW_MS && one.response?.status !== 429,
    );
    if (recent.length >= (resource.rateLimit ?? Number.POSITIVE_INFINITY))
      return refusal(429, { 'retry-after': String(RATE_WINDOW_MS / 1000) });
    return resource.respond(request, { now, uses: earlier.length });
  }
}

async function* piecesOf(body: Buffer, clock: Clock): AsyncGenerator<Buffer> {
  for (let at = 0; at < body.length; at += PIECE_BYTES) {
    if (at > 0) await pause(clock, PIECE_MS);
    yield body.subarray(at, at + PIECE_BYTES);
  }
}

/** Throws `CANCELLED` as soon as `signal` is aborted. */
function pause(clock: Clock, ms: number, signal?: Signal): Promise<void> {
  return new Promise((resolve, reject) => {
    const cancel = () => reject(new PresageError('CANCELLED'));
    if (signal?.aborted) cancel();
    signal?.addEventListener('abort', cancel);
    clock.after(ms, () => {
      signal?.removeEventListener('abort', cancel);
      resolve();
    });
  });
}
