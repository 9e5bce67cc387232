import { BriefMap } from '../../protocol/core/brief-map.ts';
import { coded } from '../../protocol/core/errors.ts';
import type { Key16 } from '../../protocol/core/ids.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import { totalLength } from '../../protocol/core/total-length.ts';
import { mayAct } from '../../protocol/sites/actions.ts';
import type { Refusal } from './admission/admission.ts';
import type { Client, Clients } from './admission/client.ts';
import type { Admitted, Exchange } from './admission/exchange.ts';
import { kindOf } from './admission/fetch-queue.ts';
import { type QuotaDeps, Quotas } from './admission/quotas.ts';
import { type EdgeRequest, isPrivate } from './admission/request.ts';
import type { EdgeContext } from './cache/context.ts';
import type { PendingLease } from './cache/lease-issuer.ts';
import { type ClientChannel, sendInterim } from './delivery/delivery.ts';
import { type HttpRequest, hasBody } from './messages/messages.ts';
import { demandTimeOf } from './messages/stopwatch.ts';
import { isGrpcCall } from './proxy/grpc.ts';
import { isEventStream } from './semantics/media-types.ts';

/** Wait for the origin's head after which a request counts as a long poll, and the interval of that check, real ms. */
const LONG_POLL = { afterMs: 500, everyMs: 250 };
/** Share of a network's quota of requests that must be open before the check runs. The HTTP threads hold at most half. */
const CHECKED_SHARE = 1 / 4;

/** An exchange, with the properties that only delivery and reports may use. */
export interface OpenExchange extends Exchange, ClientChannel {
  /** Set if a cache in front has sent the request. */
  readonly pendingLease: PendingLease | undefined;
  /** Arrival of the request, in demand ms and monotonic ms. */
  readonly at: number;
  readonly startedAt: number;
}

/** Returns the requested resource, unless a front must not reuse the response for other requests. */
function sharedKey({ request, resolved }: Admitted): Key16 | undefined {
  const { signed, effectiveRules, key16 } = resolved;
  if (request.method !== 'GET' || request.hasAuthorization || signed || isPrivate(resolved)) return undefined;
  // Exclude rules that depend on the request or change Vary. A front cannot evaluate them, and needs the true Vary.
  const { settings, showsAddress } = effectiveRules;
  return mayAct(effectiveRules) ||
    showsAddress ||
    settings.cors ||
    settings.responseHeaders?.vary !== undefined
    ? undefined
    : key16;
}

const announcesStream = (request: EdgeRequest): boolean =>
  isEventStream(request.lines('accept')[0]) || isGrpcCall(request);

/** The part of the context that exchanges need. Each HTTP thread has its own. */
export interface ExchangeContext
  extends Pick<EdgeContext, 'options'>,
    Partial<Pick<EdgeContext, 'hintedAt' | 'spareTurns'>> {
  readonly limits: Pick<EdgeContext['limits'], 'head'>;
  readonly deps: QuotaDeps & Pick<EdgeContext['deps'], 'demand' | 'leaseIssuer'>;
}

/** The requests that were not served from memory, from their turn until their response has ended. */
export class Exchanges {
  readonly quotas: Quotas;
  readonly #context: ExchangeContext;
  readonly #clients: Clients;
  readonly #open = new BriefMap<number, OpenExchange>();
  #serial = 0;
  #isChecking = false;

  constructor(context: ExchangeContext, clients: Clients) {
    const { options, deps } = context;
    this.#context = context;
    this.#clients = clients;
    this.quotas = new Quotas(options.quotas, deps, context.spareTurns);
  }

  get inProgress(): readonly OpenExchange[] {
    return this.#open.values();
  }

  clientOf(message: HttpRequest): Client {
    return this.#clients.of(message);
  }

  /** Whether a pipelined request must wait for the earlier ones, because it would take their share of a quota. */
  mustWait({ message, response }: ClientChannel): boolean {
    const { originConnections } = this.#context.options;
    return (
      response.isQueued === true && !this.quotas.hasRoomAhead(this.#clients.of(message), originConnections)
    );
  }

  /** Runs `serve` within the quotas of the client's network. Calls `refuse` if they or `serve` fail. */
  async run(
    admitted: Admitted,
    channel: ClientChannel,
    serve: (exchange: OpenExchange) => Promise<void>,
    refuse: (refusal: Refusal, pendingLease: PendingLease | undefined) => void,
  ): Promise<void> {
    const { leaseIssuer } = this.#context.deps;
    const { client, request } = admitted;
    const pendingLease = request.isFromFront
      ? leaseIssuer?.issue(channel.message, channel.response, sharedKey(admitted))
      : undefined;
    const serial = this.#serial++;
    let exchange: OpenExchange | undefined;
    try {
      exchange = this.#begin(admitted, channel, pendingLease);
      this.#open.set(serial, exchange);
      if (!this.#isChecking && this.#isCrowded) void this.#findLongPolls();
      const { turn, signal } = exchange.permit;
      if (turn) await turn;
      if (!signal.aborted) await serve(exchange);
    } catch (failure) {
      const error = coded(failure);
      this.quotas.refuse(
        error.code,
        () => refuse({ kind: 'refused', client, error, request }, pendingLease),
        channel.stopwatch,
      );
    } finally {
      this.#open.delete(serial);
      exchange?.response.off('close', exchange.permit.abandon);
      exchange?.permit.release();
      if (request.limits) exchange?.response.off('close', request.limits.end);
      request.limits?.end();
      pendingLease?.end();
    }
  }

  get #isCrowded(): boolean {
    return this.#open.size > CHECKED_SHARE * this.#context.options.quotas.requests;
  }

  /** Nothing announces a long poll. It may hold its place for minutes, so it moves to those of the streams. */
  async #findLongPolls(): Promise<void> {
    this.#isChecking = true;
    while (this.#isCrowded) {
      await sleep(this.#context.deps.clock, LONG_POLL.everyMs);
      for (const { permit, response, stopwatch } of this.inProgress) {
        if (!permit.hasQuotas || response.headersSent) continue;
        const { origin = 0, peer = 0, collapsed = 0 } = stopwatch.read() ?? {};
        if (origin + peer + collapsed >= LONG_POLL.afterMs) permit.becomeStream();
      }
    }
    this.#isChecking = false;
  }

  /** Throws `HTTP_LIMITED`. */
  #begin(
    admitted: Admitted,
    { message, response, stopwatch }: ClientChannel,
    pendingLease: PendingLease | undefined,
  ): OpenExchange {
    const { kind, client, request, resolved, bypass, action, signIn } = admitted;
    const { limits, deps, hintedAt } = this.#context;
    limits.head.record(request.target.length + totalLength(request.raw));
    const exchange: OpenExchange = {
      kind,
      client,
      request,
      resolved,
      bypass,
      action,
      signIn,
      permit: this.quotas.admit(client, kindOf(request.method), announcesStream(request), stopwatch),
      hasBody: hasBody(message),
      pipeBody: (destination) => void message.pipe?.(destination),
      interim(status, fields) {
        if (status === 103) hintedAt?.set(resolved.key16, deps.demand.now());
        // Send a front no 102 or 103, which nginx, Varnish and Traffic Server can take for the final response.
        if (status === 100 || !request.isFromFront) sendInterim(response, status, fields);
      },
      message,
      response,
      pendingLease,
      stopwatch,
      at: demandTimeOf(deps, stopwatch.startedAt),
      startedAt: stopwatch.startedAt,
    };
    response.on('close', exchange.permit.abandon);
    // Free the client's place when it leaves, or its next request would get 429 until a silent origin times out.
    if (request.limits) response.on('close', request.limits.end);
    return exchange;
  }
}
