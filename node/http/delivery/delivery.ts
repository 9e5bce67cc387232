import { CLIENT_LEFT } from '../../../protocol/admin/monitoring/response-counts.ts';
import type { WaitName } from '../../../protocol/admin/monitoring/waited.ts';
import { codeOf, type PresageError } from '../../../protocol/core/errors.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { Extent, type Piece } from '../../../protocol/core/ports/extents.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { PART_BYTES_MIN, type Uplink } from '../../../protocol/routing/uplink.ts';
import type { LimitTicket } from '../admission/rule-limits.ts';
import type { PendingLease } from '../cache/lease-issuer.ts';
import type { Reply, Sent } from '../cache/reply.ts';
import { isFromStore, type Source } from '../cache/source.ts';
import { headText } from '../messages/head-text.ts';
import {
  type BegunFile,
  bodiless,
  type ClientSocket,
  type HttpRequest,
  type HttpResponse,
  hasBody,
  NO_RESPONSE,
} from '../messages/messages.ts';
import type { PreparedResponse } from '../messages/prepared-response.ts';
import type { SignIn } from '../messages/sign-in.ts';
import { during, type Stopwatch } from '../messages/stopwatch.ts';
import { splice, upgradeFields } from '../messages/upgrade.ts';
import { type Fields, groupByName } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import { inClientForm } from './compression.ts';
import type { Encodings } from './encodings.ts';
import { withErrorPage } from './error-pages.ts';
import { refusalReply } from './errors.ts';
import { headOf, type PopNames, type Recipient } from './head.ts';
import { narrowed } from './narrowing.ts';
import { withOwedCookies } from './owed-cookies.ts';
import { withRemovedParameters } from './redirected-query.ts';
import { drained, type Patience, paused, writeExtent } from './writing.ts';

/** Maximum size of a body that is sent in one write, bytes. Sending larger ones in pieces detects stalled clients. */
const WHOLE_MAX = PIECE_BYTES;
const NO_BYTES = new Uint8Array();

export interface DeliveryDeps extends PopNames, Pick<World, 'clock' | 'metrics'> {
  readonly encodings: Encodings;
  readonly uplink: Uplink;
  /** Maximum time for a client to read one piece of a body, real ms. */
  readonly clientTimeoutMs: number;
}

/** The connection of a request. */
export interface ClientChannel {
  readonly message: HttpRequest;
  readonly response: HttpResponse;
  readonly stopwatch: Stopwatch;
}

/** A reply that failed before anything was sent, so that the request can still get another one. */
export interface Unsent {
  readonly failure: unknown;
  /** Set after a `Handover`. */
  readonly headAt?: Sent['headAt'];
}

/** Thrown by a body whose rest another thread will send. The response stays open. */
export class Handover {
  readonly sent: Pick<BegunFile, 'sentBytes' | 'sentParts'>;

  constructor(sent: Handover['sent']) {
    this.sent = sent;
  }
}

type Sending = { -readonly [Name in keyof Sent]: Sent[Name] };

/** Writes replies to the connections of clients. */
export class Delivery {
  /** The port of a TLS listener, for redirects. */
  tlsPort: number | undefined;
  readonly #deps: DeliveryDeps;

  constructor(deps: DeliveryDeps) {
    this.#deps = deps;
  }

  get patience(): Patience {
    return this.#deps;
  }

  /**
   * Sends a reply. The result is there after the last write. A failure after the head aborts the response, so that the client
   * can detect the truncation.
   */
  async send(
    chosen: Reply,
    channel: ClientChannel,
    to: Recipient & { readonly signIn?: SignIn | undefined } = {},
  ): Promise<Sent | Unsent> {
    const { clock, uplink, clientTimeoutMs } = this.#deps;
    const { message, response } = channel;
    const mayOverflow = Boolean(to.resolved?.effectiveRules.settings.overflow);
    const limits = to.request?.limits?.countsBytes ? to.request.limits : undefined;
    const skipped = response.begun?.sentBytes ?? 0;
    const shaped = this.#shaped(skipped > 0 ? skipping(chosen, skipped) : chosen, to);
    const reply = withOwedCookies(withErrorPage(shaped, message, to.request?.resolved), to.request);
    const { status, body, source, tunnel } = reply;
    const sent: Sending = { status, bytes: skipped, isComplete: false, headAt: undefined };
    const head = () => {
      sent.headAt = response.begun?.headAt ?? clock.monotonic();
      return headOf(this.#deps, reply, to);
    };
    // Close the connection if the request body is unread, or it would be parsed as the next request.
    const skipsBody = source.kind === 'none' && (source.error !== undefined || hasBody(message));
    if (skipsBody && isUnread(message)) response.shouldKeepAlive = false;
    // Close after a declined upgrade. A proxy may take it for a tunnel, and forward further requests unchecked.
    if (message.upgrade && !to.signIn?.lasts) response.shouldKeepAlive = false;
    if (status === NO_RESPONSE.status || (source.error && (response.headersSent || response.destroyed))) {
      response.destroy();
      return source.error === 'CANCELLED' ? { ...sent, status: CLIENT_LEFT } : sent;
    }
    try {
      const omitsBody = !body.isPassed && (message.method === 'HEAD' || bodiless(status));
      if (tunnel) switchProtocols(message.socket, head(), tunnel, clientTimeoutMs);
      else if (omitsBody) response.writeHead(status, head()).end();
      else if (uplink.paces(body.size ?? 0, mayOverflow))
        return this.#sendPieces(reply, channel, head, sent, mayOverflow, limits);
      else if (
        body.whole &&
        body.whole.length <= WHOLE_MAX &&
        (!limits || limits.sendAtOnce(body.whole.length))
      ) {
        response.writeHead(status, head()).end(body.whole);
        sent.bytes = body.whole.length;
      } else {
        const extent = limits ? undefined : body.extent?.();
        if (!extent) return this.#sendPieces(reply, channel, head, sent, mayOverflow, limits);
        response.writeHead(status, head());
        return await this.#sendExtent(extent, channel, sent);
      }
      sent.isComplete = true;
      return sent;
    } catch (failure) {
      return this.#cut(response, sent, failure);
    }
  }

  async #sendExtent(
    extent: Extent,
    { response, stopwatch }: ClientChannel,
    sent: Sending,
  ): Promise<Sent | Unsent> {
    const { bytes, failure } = await writeExtent(response, extent, this.#deps, stopwatch, true);
    sent.bytes = bytes;
    if (failure) return this.#cut(response, sent, failure);
    sent.isComplete = bytes === extent.length;
    if (sent.isComplete) response.end();
    else response.destroy();
    return sent;
  }

  async #sendPieces(
    reply: Reply,
    channel: ClientChannel,
    head: () => string[],
    sent: Sending,
    mayOverflow: boolean | undefined,
    limits: LimitTicket | undefined,
  ): Promise<Sent | Unsent> {
    const { uplink } = this.#deps;
    const { response, stopwatch } = channel;
    const { status, body, source } = reply;
    const nextOf = (pieces: AsyncIterator<Piece>) =>
      during(stopwatch, supplierOf(source), pieces.next(), true);
    let pieces: AsyncIterator<Piece> | undefined;
    try {
      pieces = body.read()[Symbol.asyncIterator]();
      // Hold back the head until the first piece, so that another reply can take over. None can for a passed body.
      const first = body.isPassed ? undefined : await nextOf(pieces);
      response.writeHead(status, head());
      // The client must not have to wait for the first event to get the head.
      if (body.isPassed && hasEvents(reply.fields)) response.write(NO_BYTES);
      let next = first ?? (await nextOf(pieces));
      while (!next.done && !response.destroyed) {
        const piece = next.value;
        // Do not pace the short pieces of a body without a length. They may be events, which must not wait.
        const size = body.size ?? (piece.length < PART_BYTES_MIN ? 0 : sent.bytes);
        await this.#sendPiece(piece, channel, sent, uplink.paces(size, mayOverflow), limits);
        // Stop reading once the client has left, or another slice might be fetched in vain.
        if (!response.destroyed) next = await nextOf(pieces);
      }
      if (!next.done || sent.bytes !== (body.size ?? sent.bytes)) response.destroy();
      if (response.destroyed) return sent;
      addTrailers(response, body.trailers?.() ?? []);
      response.end();
      sent.isComplete = true;
      return sent;
    } catch (failure) {
      return this.#cut(response, sent, failure);
    } finally {
      if (pieces) await pieces.return?.();
    }
  }

  /** Sends a piece in the parts that the speed of its client allows, and that of the link if it `isPaced`. */
  async #sendPiece(
    piece: Piece,
    { response, stopwatch }: ClientChannel,
    sent: Sending,
    isPaced: boolean,
    limits: LimitTicket | undefined,
  ): Promise<void> {
    const { clock, uplink } = this.#deps;
    for (let at = 0; at < piece.length && !response.destroyed;) {
      // A write has one deadline, so a longer one would cut a slow client. An extent reports its progress.
      const inOneWrite = piece instanceof Extent ? piece.length : PIECE_BYTES;
      const most = Math.min(
        inOneWrite,
        isPaced ? uplink.partBytes : inOneWrite,
        limits?.partBytes ?? inOneWrite,
      );
      const part = at === 0 && most >= piece.length ? piece : piece.subarray(at, at + most);
      at += part.length;
      const slowMs = limits?.book(part.length, clock.monotonic()) ?? 0;
      if (slowMs > 0) await during(stopwatch, 'quota', paused(clock, response, slowMs));
      // Book the link only now, or it would stay idle for a part that is not due yet.
      const waitMs = isPaced && !response.destroyed ? uplink.book(part.length, clock.monotonic()) : 0;
      if (waitMs > 0) await during(stopwatch, 'uplink', paused(clock, response, waitMs));
      if (response.destroyed) return void limits?.book(-part.length, clock.monotonic());
      // Count before the write, or the client's next request could overtake the count in another thread.
      limits?.sent(part.length);
      if (part instanceof Extent) {
        const { bytes, failure } = await writeExtent(response, part, this.#deps, stopwatch);
        sent.bytes += bytes;
        if (bytes < part.length) limits?.sent(bytes - part.length);
        if (failure) throw failure;
        if (bytes < part.length) response.destroy();
      } else {
        sent.bytes += part.length;
        if (!response.write(part)) await during(stopwatch, 'client', drained(response, this.#deps));
      }
    }
  }

  #cut(response: HttpResponse, sent: Sent, failure: unknown): Sent | Unsent {
    if (!response.headersSent || failure instanceof Handover) return { failure, headAt: sent.headAt };
    if (response.destroyed) return sent;
    this.#deps.metrics.count('edge_cut_total', { code: codeOf(failure) });
    response.destroy();
    return { ...sent, brokenBy: codeOf(failure) };
  }

  /** Returns the form and the part of a reply that its client has asked for. */
  #shaped(reply: Reply, { request, resolved }: Recipient): Reply {
    const { clock, encodings } = this.#deps;
    if (!request || !resolved) return reply;
    const coded = inClientForm(reply, { request, resolved }, encodings);
    return narrowed(withRemovedParameters(coded, request, resolved), request, clock.now());
  }

  /** Sends the error with which the PoP refuses a request. Returns `undefined` if it could only abort the response. */
  async refuse(
    error: PresageError,
    channel: ClientChannel,
    pendingLease?: PendingLease,
    request?: Recipient['request'],
  ): Promise<Sent | undefined> {
    const sent = await this.send(refusalReply(error, this.#deps.pop, this.tlsPort), channel, {
      pendingLease,
      request,
    });
    if (!('failure' in sent)) return sent;
    channel.response.destroy();
    return undefined;
  }
}

/** Returns what the next piece of a body waits for, unless its fetch knows better. */
function supplierOf({ kind, isCollapsed }: Source): WaitName {
  if (isFromStore(kind)) return 'disk';
  if (isCollapsed) return 'collapsed';
  return kind === 'none' ? 'other' : kind === 'peer' ? 'peer' : 'origin';
}

/** Leaves out the first bytes of what is read from a reply. */
const skipping = ({ body, ...reply }: Reply, bytes: number): Reply => ({
  ...reply,
  body: { size: body.size, read: (start = 0, end) => body.read(start + bytes, end) },
});

const isUnread = (message: HttpRequest): boolean =>
  message.httpVersionMajor === 1 && !message.complete && !message.readableEnded;

/** Sends a hit on a connection that cannot use its serialized form. */
export function sendPrepared({ status, fields, body }: PreparedResponse, response: HttpResponse): void {
  response.writeHead(status, [...fields]).end(body);
}

/** Forwards the interim responses 100, 102 and 103, and drops all others. HTTP/1.0 has none (RFC 9110 §15.2). */
export function sendInterim(response: HttpResponse, status: number, headers: Fields): void {
  if (response.headersSent || response.destroyed || response.req?.httpVersion === '1.0') return;
  try {
    if (status === 100) response.writeContinue?.();
    else if (status === 102) response.writeProcessing();
    else if (status === 103) {
      // Browsers read no other fields, and one such as Content-Length makes curl lose the final response.
      const hints = groupByName(headers.filter(([name]) => /^link$|-policy(?:-report-only)?$/.test(name)));
      if (hints.link !== undefined) response.writeEarlyHints(hints);
    }
  } catch {
    // Hints are optional, so those that Node rejects must not fail the request.
  }
}

/** Gives the client's connection to a tunnel, which outlives the request. */
function switchProtocols(
  client: ClientSocket,
  head: readonly string[],
  tunnel: NonNullable<Reply['tunnel']>,
  idleMs: number,
): void {
  if (client.destroyed) tunnel.close();
  else client.once('close', tunnel.close);
  client.write(`${headText(101, [...upgradeFields(tunnel.protocol), ...head], '')}\r\n`, 'latin1');
  splice(client, tunnel.socket, idleMs);
  client.on('data', ({ length }) => tunnel.count('in', length));
  tunnel.socket.on('data', ({ length }) => tunnel.count('out', length));
}

/** Trailers are sent only over HTTP/2 or with chunked encoding (RFC 9110 §6.5.1). */
function addTrailers(response: HttpResponse, fields: Fields): void {
  if (fields.length > 0) response.addTrailers(groupByName(fields));
}
