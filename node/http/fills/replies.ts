import { coded } from '../../../protocol/errors.ts';
import type { Exchange } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import { reuseOf } from '../cache/lookup.ts';
import { notFromStore, type Served } from '../cache/observation.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import { type BodySource, type Draft, rangesToSend, send } from '../delivery/delivery.ts';
import { sendError } from '../delivery/errors.ts';
import { formatOf } from '../formats/formats.ts';
import { TEXT_BYTES_MAX } from '../formats/text.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { pass, proxiedHead } from '../proxy/pass.ts';
import { type Fields, withoutLines } from '../semantics/fields.ts';
import { clientFill } from './client-fill.ts';
import type { Streaming } from './fill.ts';
import type { Fills } from './fills.ts';
import { type Head, sendSliced } from './sliced-reply.ts';

/** Maximum number of uncacheable responses that are held in memory for scanning. */
const RECORDINGS_MAX = 32;

/** Sends the response that `Server` has chosen for a request: a stored, an arriving or an uncacheable one. */
export class Sender {
  readonly #context: EdgeContext;
  readonly #fills: Fills;
  #recordings = 0;

  constructor(context: EdgeContext, fills: Fills) {
    this.#context = context;
    this.#fills = fills;
  }

  /** Sends a stored response. Returns `undefined` if that fails before anything is sent. */
  async sendStored(
    exchange: Exchange,
    stored: StoredResponse,
    now: number,
    status: string,
    hit: Served['hit'],
    personal: Fields = [],
  ): Promise<Served | undefined> {
    const { deps } = this.#context;
    const { request, response, loan } = exchange;
    const { replica, file, isReusable } = stored;
    const body: BodySource = {
      size: replica.size,
      whole: replica.body ?? deps.blobs.peek(replica.content),
      read: (start, end) => this.#context.read(replica, start, end),
    };
    const draft = (cacheStatus: string) => this.#draft(stored, now, cacheStatus, body, personal);
    stored.usedAt = now;
    deps.index.touch(replica);
    if (file)
      return this.#sendSliced(exchange, { file, draft, cacheStatus: status, hit, used: stored, isReusable });
    if (loan && personal.length === 0) loan.stored = stored;
    try {
      const sent = await send(request, response, draft(status), deps.clock.now());
      return { ...sent, hit, size: replica.size, used: stored, isReusable };
    } catch (error) {
      if (loan) loan.stored = undefined;
      await this.#context.lost(replica, error);
      return undefined;
    }
  }

  #draft(stored: StoredResponse, now: number, status: string, body: BodySource, personal: Fields): Draft {
    const age = Math.floor(stored.ageMs(now) / 1000);
    const ttl = Math.floor(stored.lifetimeMs / 1000) - age;
    const cacheStatus = `${this.#context.pop}; ${status}; ttl=${ttl}`;
    return {
      status: stored.replica.status,
      stored: stored.headers,
      head: [...stored.head(age, cacheStatus), ...personal.flat()],
      shortHead: [...stored.shortHead(age, cacheStatus), ...personal.flat()],
      body,
      timeoutMs: this.#context.options.clientTimeoutMs,
    };
  }

  #sendSliced(exchange: Exchange, head: Head): Promise<Served | undefined> {
    return sendSliced(
      this.#context,
      this.#fills,
      exchange,
      clientFill(this.#context, exchange, undefined, false),
      head,
    );
  }

  /** Serves a request from a partial response. Returns `undefined` unless that is fresh and contains all ranges. */
  async sendPartial(
    { request, response, resolved }: Exchange,
    status: string,
    hit: 'hit' | 'miss',
  ): Promise<Served | undefined> {
    const { deps, options, partials, pop } = this.#context;
    const now = deps.demand.now();
    const stored = partials.select(resolved, request.lines);
    if (!stored || reuseOf({ stored, validity: 'valid' }, request, now) !== 'fresh') return undefined;
    const { headers, range, body: bytes } = stored;
    const { size } = range;
    const wanted = rangesToSend(request, headers, size, deps.clock.now());
    if (wanted.length === 0 || wanted.some(({ start, end }) => start < range.start || end > range.end))
      return undefined;
    const head = withoutLines(proxiedHead(this.#context, resolved.site, headers, `${pop}; ${status}`), [
      'age',
    ]);
    head.push('age', String(Math.max(0, Math.floor((now - stored.bornAt) / 1000))));
    async function* read(start = 0, end = size) {
      yield bytes.subarray(start - range.start, end - range.start);
    }
    const body = { size, whole: undefined, read };
    const draft = {
      status: 200,
      stored: headers,
      head,
      shortHead: head,
      body,
      timeoutMs: options.clientTimeoutMs,
    };
    return { ...notFromStore(await send(request, response, draft, deps.clock.now()), hit), size };
  }

  #streamingDraft({ resolved }: Exchange, streaming: Streaming, leader: boolean, status: string): Draft {
    const { deps, options, pop } = this.#context;
    const cacheStatus = `${pop}; ${status}`;
    const fields = leader ? streaming.received : streaming.headers;
    const head = withoutLines(
      proxiedHead(this.#context, resolved.site, fields, cacheStatus),
      leader ? ['content-length'] : ['content-length', 'age'],
    );
    if (!leader)
      head.push('age', String(Math.max(0, Math.floor((deps.demand.now() - streaming.bornAt) / 1000))));
    return {
      status: streaming.status,
      stored: streaming.headers,
      head,
      shortHead: head,
      body: {
        size: streaming.length,
        whole: undefined,
        read: (start, end) => streaming.body.read(start, end),
        trailers: () => streaming.body.trailers,
      },
      timeoutMs: options.clientTimeoutMs,
    };
  }

  /** Sends a body as it arrives. Returns `undefined`, with nothing sent, if its start is no longer available. */
  async sendStreaming(
    exchange: Exchange,
    streaming: Streaming,
    leader: boolean,
    hit: 'hit' | 'miss',
    status: string,
  ): Promise<Served | undefined> {
    const { deps, pop } = this.#context;
    const { request, response, resolved } = exchange;
    const { file, isReusable } = streaming;
    const draft = (cacheStatus: string) => this.#streamingDraft(exchange, streaming, leader, cacheStatus);
    if (file)
      return this.#sendSliced(exchange, {
        file,
        draft,
        cacheStatus: status,
        hit,
        used: undefined,
        isReusable,
      });
    try {
      const sent = await send(request, response, draft(status), deps.clock.now());
      const size = streaming.length ?? streaming.body.length;
      const { headers, body } = streaming;
      // Collapsed requests would scan the same body again. After a range, the rest may take long to arrive.
      const isScanned = sent.bytes === size && (leader || !formatOf(resolved.path, headers));
      const served = { ...notFromStore(sent, hit, isReusable), size, isCollapsed: !leader };
      return isScanned ? { ...served, content: { headers, read: () => body.read() } } : served;
    } catch (error) {
      const failure = coded(error);
      if (failure.code.startsWith('CONTENT_')) return undefined;
      return notFromStore(sendError(response, failure, pop, `${pop}; ${status}`), 'miss');
    }
  }

  /** Proxies a response and keeps the start of its body, because an uncacheable page may have cacheable parts. */
  async sendUncacheable(exchange: Exchange, response: OriginResponse, status: string): Promise<Served> {
    const { headers } = response;
    const { site, path } = exchange.resolved;
    if (!site.prefetch || !formatOf(path, headers) || this.#recordings >= RECORDINGS_MAX)
      return notFromStore(await pass(this.#context, exchange, response, status), 'pass');
    const pieces: Buffer[] = [];
    let length = 0;
    this.#recordings += 1;
    const sent = await pass(this.#context, exchange, response, status, (piece) => {
      if (length < TEXT_BYTES_MAX) pieces.push(piece);
      length += piece.length;
    }).finally(() => {
      this.#recordings -= 1;
    });
    const served = notFromStore(sent, 'pass');
    return sent.whole ? { ...served, content: { headers, read: () => pieces } } : served;
  }
}
