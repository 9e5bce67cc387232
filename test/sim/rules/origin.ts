import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Signal } from '../../../node/http/messages/cancellation.ts';
import { attemptAt, routed } from '../../../node/http/origins/attempt.ts';
import { withClientLocations } from '../../../node/http/origins/locations.ts';
import type { OriginClient, OriginRequest, OriginResponse } from '../../../node/http/origins/origin.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { SeededDraws } from '../world/random.ts';
import { REWRITTEN_PREFIX } from './editions.ts';
import {
  ARRIVAL_ID,
  type Arrival,
  EXCHANGE_ID,
  type Headers,
  type History,
  hasOutage,
  loginOf,
  pathOf,
  type Request,
  type Resource,
  type Response,
  versionOf,
} from './history.ts';
import { isSafe, narrowed } from './oracle/http.ts';
import { BASE_PATH, NORMALIZED_HOST, OCEAN_MS } from './settings.ts';

/** A body arrives in pieces of this size, one every `PIECE_MS`. */
const PIECE_BYTES = 256 * 1024;
const PIECE_MS = 10;
/** Bytes in the first round trip of TCP's slow start. It is simulated only across the ocean. */
const FIRST_WINDOW_BYTES = 14_480;
/** Interval between the frames of an endless stream, ms. */
const FRAME_MS = 250;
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
  /** The users of connections. Each PoP has one for all requests that do not ask for their own. */
  readonly #logins = new Map<string, string | undefined>();

  constructor(history: History, draws: SeededDraws) {
    this.#history = history;
    this.#draws = draws;
  }

  add(resource: Resource): void {
    this.#resources.set(resource.host + resource.target, resource);
  }

  /** Creates the origin client of a PoP. Of the real one, it has only the translation of paths. */
  client(pop: number, clock: Clock): OriginClient {
    const send = withClientLocations((attempt) => this.#fetch(pop, clock, attempt));
    return {
      fetch: async (request) => send(attemptAt(request.site.origin, routed(request))),
      close: async () => undefined,
    };
  }

  async #fetch(sender: number, clock: Clock, sent: OriginRequest): Promise<OriginResponse> {
    const { method, host, path, signal } = sent;
    // The history has the URLs of the application, which does not know where its server has mounted it.
    const base = host === NORMALIZED_HOST ? BASE_PATH : '';
    const target = path.slice(base.length);
    if (signal?.aborted) throw new PresageError('CANCELLED');
    const [requestedAt, sentAt] = [clock.now(), clock.monotonic()];
    const { originMs, hasOcean } = this.#history.settings;
    const oceanMs = hasOcean && sender > 0 ? OCEAN_MS.origin : 0;
    const delayMs = oceanMs + this.#draws.between(5, originMs);
    const headers = headersOf(sent.headers);
    const connection = `${sender} ${host} ${sent.signIn?.id}`;
    const login = loginOf(headers) ?? this.#logins.get(connection);
    this.#logins.set(connection, login);
    const request = { method, host, target, headers, login, body: sent.body ? await text(sent.body) : '' };
    const pop = Number(/pop-(\d+)$/.exec(headers['cdn-loop'] ?? headers.via ?? '')?.[1] ?? sender);
    const shield = pop === sender ? undefined : sender;
    // A request that has left the PoP arrives even if it is cancelled.
    await pause(clock, delayMs);
    const resource = this.#find(host, target);
    const at = clock.monotonic();
    const id = `a${this.#history.arrivals.length}`;
    const response = resource ? this.#respond(sender, resource, request, at) : refusal(404);
    if (resource?.isWritable && !isSafe(request)) this.#write(resource, request, at);
    const { thinkMs = 0, eventMs } = resource ?? {};
    const answeredAt = at + (eventMs ? eventMs - (at % eventMs) : thinkMs) + delayMs;
    const arrival: Arrival = { id, pop, shield, resource, request, sentAt, at, response, answeredAt };
    this.#history.arrivals.push(arrival);
    await pause(clock, answeredAt - at, signal);
    if (!response) throw new PresageError('ORIGIN_UNREACHABLE');
    const { status, headers: fields, body } = narrowed(response, request);
    const length = status === 304 || resource?.isEndless ? undefined : body.length;
    const pieces = resource?.isEndless ? repeated(body, clock) : piecesOf(body, 2 * oceanMs, clock);
    const stream = Readable.from(method === 'HEAD' ? [] : pieces, { objectMode: false });
    // The real client ignores errors of a body that nobody reads.
    stream.on('error', () => undefined);
    signal?.addEventListener('abort', () => stream.destroy(new PresageError('CANCELLED')));
    return {
      status,
      headers: Object.entries({
        ...fields,
        ...(fields.location && { location: fields.location.replace(/^(?:http:\/\/[^/]+)?/, `$&${base}`) }),
        ...(length !== undefined && { 'content-length': String(length) }),
        date: new Date(clock.now()).toUTCString(),
        [ARRIVAL_ID]: id,
      }),
      body: stream,
      length,
      framed: status !== 304,
      trailers: () => [],
      requestedAt,
      receivedAt: clock.now(),
    };
  }

  #find(host: string, target: string): Resource | undefined {
    const path = pathOf(target).replace(`${REWRITTEN_PREFIX}/`, '/');
    return [target, path, decodeURIComponent(path)]
      .map((one) => this.#resources.get(host + one))
      .find(Boolean);
  }

  #write(resource: Resource, { method, host, headers }: Request, at: number): void {
    const { changes, exchanges } = this.#history;
    const write = exchanges.find(({ id }) => id === headers[EXCHANGE_ID]);
    const destination = headers.destination && this.#find(host, new URL(headers.destination).pathname);
    if (method !== 'COPY') changes.push({ resource, at, write });
    if (destination) changes.push({ resource: destination, at, write });
  }

  #respond(sender: number, resource: Resource, request: Request, now: number): Response | undefined {
    const { status } = this.#history.settings.outage;
    if (hasOutage(this.#history, request, now)) return status ? refusal(status) : undefined;
    const earlier = this.#history.arrivals.filter((arrival) => arrival.resource === resource);
    if (resource.resets && earlier.length === 0) return undefined;
    const recent = earlier.filter(
      (one) =>
        (one.shield ?? one.pop) === sender && now - one.at < RATE_WINDOW_MS && one.response?.status !== 429,
    );
    if (recent.length >= (resource.rateLimit ?? Number.POSITIVE_INFINITY))
      return refusal(429, { 'retry-after': String(RATE_WINDOW_MS / 1000) });
    return resource.respond(request, {
      now,
      uses: earlier.length,
      version: versionOf(this.#history, resource, now),
    });
  }
}

/** Joins the lines of each header. */
export function headersOf(fields: OriginRequest['headers']): Headers {
  const headers: Record<string, string> = {};
  for (const [name, value] of fields)
    headers[name] = name in headers ? [headers[name], value].join(name === 'cookie' ? '; ' : ', ') : value;
  return headers;
}

async function* piecesOf(body: Buffer, roundTripMs: number, clock: Clock): AsyncGenerator<Buffer> {
  let bytes = roundTripMs > 0 ? FIRST_WINDOW_BYTES : PIECE_BYTES;
  for (let at = 0; at < body.length; at += bytes, bytes = Math.min(2 * bytes, PIECE_BYTES)) {
    if (at > 0) await pause(clock, bytes < PIECE_BYTES ? roundTripMs : PIECE_MS);
    yield body.subarray(at, at + bytes);
  }
}

async function* repeated(frame: Buffer, clock: Clock): AsyncGenerator<Buffer> {
  for (;;) {
    yield frame;
    await pause(clock, FRAME_MS);
  }
}

/** Throws `CANCELLED` as soon as `signal` is aborted. */
export function pause(clock: Clock, ms: number, signal?: Signal): Promise<void> {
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
