import type { Play } from '../../../protocol/admin/rehearsal/known-urls.ts';
import type { Treatment } from '../../../protocol/admin/rehearsal/rule-harms.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import { backgroundRequest, commonFields } from '../../http/fills/requests.ts';
import { Cancellation } from '../../http/messages/cancellation.ts';
import { attemptAt, routed } from '../../http/origins/attempt.ts';
import { type BackgroundQueues, retryAfterMsOf } from '../../http/origins/background.ts';
import type { OriginClient, OriginRequest } from '../../http/origins/origin.ts';
import { underRules } from '../../http/proxy/origin-request.ts';
import { clientHeadersOf, unpackHeaders } from '../../http/semantics/client-headers.ts';
import { endToEnd, type Fields, linesOf } from '../../http/semantics/fields.ts';
import type { LoopNames } from '../../http/semantics/loops.ts';

/** Limits of one rehearsal at one PoP: requests, and the time within which they begin, real ms. */
const REQUESTS_MAX = 200;
const BEGIN_MS = 8_000;
/** What each changed site gets at least. The time of all sites must fit into one call of the operator. */
export const PER_SITE = { requests: 4, ms: 8 };
/** Limits of one response. Of a longer body, the start and the length count. */
export const RESPONSE_MS = 3_000;
const BODY_BYTES = 256 * 1024;

export interface Answer {
  /** 502, 503 or 504 if there is no response. `error` then has the reason. */
  readonly status: number;
  readonly error?: string;
  readonly headers: Fields;
  /** The body, one character for each byte. */
  readonly text: string;
  /** Size of a body of which `text` is only the start, if the origin states it. */
  readonly length?: number | undefined;
  readonly tookMs: number;
}

/** Returns the request that the origin would get, without cookies and credentials of the client. */
export function originRequestOf(
  { site, key }: Treatment,
  { raw, secure }: Play,
  names: LoopNames,
): OriginRequest | undefined {
  if (!site || !key) return undefined;
  const sent = endToEnd(raw);
  const repeated = unpackHeaders(clientHeadersOf((name) => linesOf(sent, name)));
  const fields: Fields = [...commonFields(secure), ...repeated, ['accept-encoding', 'identity']];
  const name = { key, key16: key16Of(key, site.secret) };
  const { resolved, path, headers } = backgroundRequest(names, site, name, fields, { isAwaited: true });
  return { ...underRules(resolved, path, headers), method: 'GET', fills: 'resource' };
}

/** Returns a text that is equal for requests that take the same way to the same origins, whatever their path. */
export function wayOf(request: OriginRequest): string {
  const { origins, settings } = routed(request);
  const {
    requestHeaders,
    originTls,
    originAuth,
    originTimeout,
    follow,
    authorize,
    nextAfter404 = false,
    clientAddress = true,
  } = settings;
  const hosts = origins.map((origin) =>
    URL.canParse(origin) ? attemptAt(origin, routed(request)).host : '',
  );
  return JSON.stringify([
    origins,
    hosts,
    requestHeaders,
    originTls,
    originAuth,
    originTimeout,
    follow,
    authorize,
    nextAfter404,
    clientAddress,
  ]);
}

/** Asks origins for one rehearsal, past the cache. */
export class OriginAnswers {
  /** Number of requests so far. */
  sent = 0;
  readonly #origin: OriginClient | undefined;
  readonly #background: BackgroundQueues;
  readonly #clock: Clock;
  readonly #requestsMax: number;
  readonly #deadline: number;
  readonly #known = new Map<string, Promise<Answer | undefined>>();

  /** Without a client, there are no answers. */
  constructor(origin: OriginClient | undefined, background: BackgroundQueues, clock: Clock, sites = 0) {
    this.#origin = origin;
    this.#background = background;
    this.#clock = clock;
    this.#requestsMax = Math.max(REQUESTS_MAX, sites * PER_SITE.requests);
    this.#deadline = clock.monotonic() + BEGIN_MS + sites * PER_SITE.ms;
  }

  /** Sends each request once for each `attempt`. Returns undefined beyond the limits. Never rejects. */
  of(request: OriginRequest, attempt = 1): Promise<Answer | undefined> {
    const name = JSON.stringify([wayOf(request), request.path, request.headers, attempt]);
    return this.#known.getOrInsertComputed(name, () => this.#ask(request));
  }

  /** An origin that has asked for a pause counts as unavailable, so that it never passes for a working one. */
  async #ask(request: OriginRequest): Promise<Answer | undefined> {
    const origin = this.#origin;
    const leftMs = this.#deadline - this.#clock.monotonic();
    if (!origin || this.sent >= this.#requestsMax || leftMs < 0) return undefined;
    this.sent += 1;
    const signal = new Cancellation();
    const cancel = this.#clock.after(leftMs, () => signal.abort(new PresageError('CANCELLED')));
    const headOf = (answer: Answer) => {
      const head = { ...answer, receivedAt: this.#clock.now() };
      // Any other error may be the fault of the draft, which must not stop the requests of the running site.
      return head.status < 400 || head.status === 429 || retryAfterMsOf(head) > 0 ? head : undefined;
    };
    try {
      const queue = this.#background.ofServers(routed(request).origins);
      return await queue.run({ priority: 'check', signal }, () => this.#send(origin, request), headOf);
    } catch (error) {
      this.sent -= 1;
      return codeOf(error) === 'ORIGIN_BUSY'
        ? { ...failure('ORIGIN_BUSY'), status: 503, tookMs: 0 }
        : undefined;
    } finally {
      cancel();
    }
  }

  async #send(origin: OriginClient, request: OriginRequest): Promise<Answer> {
    const startedAt = this.#clock.monotonic();
    const signal = new Cancellation();
    const reading = read(origin, { ...request, signal }).catch((error: unknown) => failure(codeOf(error)));
    const answer = await atMost(this.#clock, RESPONSE_MS, reading);
    if (!answer) signal.abort(new PresageError('CANCELLED'));
    return { ...(answer ?? failure('ORIGIN_TIMEOUT')), tookMs: this.#clock.monotonic() - startedAt };
  }
}

const failure = (error: string): Omit<Answer, 'tookMs'> => ({
  status: error === 'ORIGIN_TIMEOUT' ? 504 : 502,
  error,
  headers: [],
  text: '',
});

async function read(origin: OriginClient, request: OriginRequest): Promise<Omit<Answer, 'tookMs'>> {
  const { status, headers, length, body } = await origin.fetch(request);
  request.signal?.addEventListener('abort', () => body.destroy());
  let text = '';
  for await (const piece of body) {
    text += Buffer.from(piece).toString('latin1');
    if (text.length <= BODY_BYTES) continue;
    body.destroy();
    return { status, headers, length, text: text.slice(0, BODY_BYTES) };
  }
  return { status, headers, text };
}
