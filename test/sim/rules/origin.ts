import { posix } from 'node:path';
import { httpDate, type VirtualClock } from '../world/clock.ts';
import type { SeededDraws } from '../world/random.ts';
import { pause, type Reply, type ServerRequest, VirtualServer } from '../world/server.ts';
import { REWRITTEN_PREFIX } from './editions.ts';
import {
  ARRIVAL_ID,
  type Arrival,
  changeTime,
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
import {
  BASE_PATH,
  FOLDER,
  FOLDER_HOST,
  NORMALIZED_HOST,
  OCEAN_MS,
  SERVLET_BASE,
  SERVLET_HOST,
  WORDPRESS_HOST,
} from './settings.ts';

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
  readonly server: VirtualServer;
  readonly #history: History;
  readonly #clock: VirtualClock;
  readonly #draws: SeededDraws;
  readonly #resources = new Map<string, Resource>();
  /** The users who have signed in on connections. */
  readonly #logins = new Map<number, string | undefined>();

  constructor(history: History, clock: VirtualClock, draws: SeededDraws) {
    this.#history = history;
    this.#clock = clock;
    this.#draws = draws;
    // The delays are in the handler, because the history has the time at which each request left its PoP.
    this.server = new VirtualServer(clock, (request) => this.#reply(request));
  }

  add(resource: Resource): void {
    this.#resources.set(resource.host + resource.target, resource);
  }

  async #reply(sent: ServerRequest): Promise<Reply | 'reset'> {
    const { pop: sender, method, connection } = sent;
    const isInFolder = sent.headers.host === FOLDER_HOST;
    const host = isInFolder ? WORDPRESS_HOST : (sent.headers.host ?? '');
    const clock = this.#clock;
    // The history has the URLs of the application, which does not know where its server has mounted it.
    const base = { [NORMALIZED_HOST]: BASE_PATH, [SERVLET_HOST]: SERVLET_BASE }[host] ?? '';
    const target = isInFolder ? FOLDER + sent.target.slice(1) : sent.target.slice(base.length);
    const sentAt = clock.now;
    const { originMs, hasOcean } = this.#history.settings;
    const oceanMs = hasOcean && sender > 0 ? OCEAN_MS.origin : 0;
    const delayMs = oceanMs + this.#draws.between(5, originMs);
    const headers = applicationHeaders(sent);
    const login = loginOf(headers) ?? this.#logins.get(connection);
    this.#logins.set(connection, login);
    const request = { method, host, target, headers, login, body: String(sent.body) };
    const pop = Number(/pop-(\d+)$/.exec(headers['cdn-loop'] ?? headers.via ?? '')?.[1] ?? sender);
    const shield = pop === sender ? undefined : sender;
    // A request that has left the PoP arrives even if it is cancelled.
    await pause(clock, delayMs);
    const resource = this.#find(host, target);
    const at = clock.now;
    const id = `a${this.#history.arrivals.length}`;
    const response = resource ? this.#respond(sender, resource, request, at) : refusal(404);
    if (resource?.isWritable && !isSafe(request)) this.#write(resource, request, changeTime(at));
    const { thinkMs = 0, eventMs } = resource ?? {};
    const answeredAt = at + (eventMs ? eventMs - (at % eventMs) : thinkMs) + delayMs;
    const arrival: Arrival = { id, pop, shield, resource, request, sentAt, at, response, answeredAt };
    this.#history.arrivals.push(arrival);
    await pause(clock, answeredAt - at);
    if (!response) return 'reset';
    const {
      status,
      headers: fields,
      body,
    } = (resource?.comparesDates && notNewer(response, request)) || narrowed(response, request);
    return {
      status,
      headers: {
        ...fields,
        location: fields.location?.replace(/^(?:http:\/\/[^/]+)?/, `$&${base}`),
        'content-length': resource?.isEndless ? undefined : String(body.length),
        date: httpDate(clock),
        [ARRIVAL_ID]: id,
      },
      body: resource?.isEndless ? repeated(body, clock) : piecesOf(body, 2 * oceanMs, clock),
      ended: (outcome) => {
        arrival.isDelivered = outcome === 'complete';
      },
    };
  }

  #find(host: string, target: string): Resource | undefined {
    if (host === SERVLET_HOST) return this.#resources.get(host + servletPathOf(target));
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

/** Reads a path below `SERVLET_BASE` as Tomcat does. One that leaves the base begins with `/..`. */
function servletPathOf(target: string): string {
  const path = decodeURIComponent(pathOf(target).replaceAll(/;[^/]*/g, ''));
  return `/${posix.relative(SERVLET_BASE, SERVLET_BASE + path)}`;
}

function notNewer({ headers }: Response, request: Request): Response | undefined {
  const isNotNewer =
    Date.parse(headers['last-modified'] ?? '') <= Date.parse(request.headers['if-modified-since'] ?? '');
  return isNotNewer ? { status: 304, headers: {}, body: Buffer.alloc(0) } : undefined;
}

/** Returns the headers of a request without those that each connection adds. */
export function applicationHeaders({ headers }: ServerRequest): Headers {
  const { host, connection, 'content-length': length, ...rest } = headers;
  return Number(length) > 0 ? { ...rest, 'content-length': String(length) } : rest;
}

async function* piecesOf(body: Buffer, roundTripMs: number, clock: VirtualClock): AsyncGenerator<Buffer> {
  let bytes = roundTripMs > 0 ? FIRST_WINDOW_BYTES : PIECE_BYTES;
  for (let at = 0; at < body.length; at += bytes, bytes = Math.min(2 * bytes, PIECE_BYTES)) {
    if (at > 0) await pause(clock, bytes < PIECE_BYTES ? roundTripMs : PIECE_MS);
    yield body.subarray(at, at + bytes);
  }
}

async function* repeated(frame: Buffer, clock: VirtualClock): AsyncGenerator<Buffer> {
  for (;;) {
    yield frame;
    await pause(clock, FRAME_MS);
  }
}
