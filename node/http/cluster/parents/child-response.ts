import { shownWaits, type Waited } from '../../../../protocol/admin/monitoring/waited.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import { Extent, PIECE_BYTES, type Piece } from '../../../../protocol/core/ports/extents.ts';
import type { SendPart } from '../../../../protocol/core/ports/streams.ts';
import type { LinkSender } from '../../../../protocol/core/ports/transfers.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import { areStorable } from '../../../../protocol/core/wire/http-metadata.ts';
import {
  type ChildCall,
  encodePart,
  HEARTBEAT_MS,
  type Listed,
  type ParentHead,
  type ParentPart,
  type SliceRecord,
} from '../../../../protocol/replication/parent-messages.ts';
import { compress } from '../../../platform/compression.ts';
import type { Reply, Sent } from '../../cache/reply.ts';
import type { Unsent } from '../../delivery/delivery.ts';
import type { Signal } from '../../messages/cancellation.ts';
import type { Fields } from '../../semantics/fields.ts';
import type { ListedResponse } from './listed-response.ts';

const HEARTBEAT = new Uint8Array();
/** Time after which a response is given up if its child reads nothing, real ms. The child can continue it later. */
const IDLE_MS = 120_000;

/** Writes one reply to a child, as far as that child allows. */
export class ChildResponse {
  /** The other PoPs from which this one has parts of the response. */
  readonly sources = new Set<PopId>();
  readonly #sendPart: SendPart;
  readonly #signal: Signal;
  readonly #clock: Clock;
  #until: number;
  /** The body link that the child has offered, and whether the parts travel on it. */
  #link: { readonly id: number; readonly sender: LinkSender } | undefined;
  #isLinked = false;
  #hasSentRecords = false;
  #allowed: (() => void) | undefined;
  #cancelBeat: (() => void) | undefined;
  #headAt: number | undefined;
  #listed: ListedResponse | undefined;

  /** `signal` must abort when the response has ended. */
  constructor(send: SendPart, until: number, signal: Signal, clock: Clock) {
    this.#sendPart = send;
    this.#until = until;
    this.#signal = signal;
    this.#clock = clock;
    signal.addEventListener('abort', () => {
      this.#cancelBeat?.();
      this.#allowed?.();
    });
    this.#beatLater();
  }

  /** Takes a further call of the child. */
  continue(call: ChildCall): void {
    this.#listed?.reported(call);
    this.#until = Math.max(this.#until, call.until);
    this.#allowed?.();
  }

  notify(listed: Listed): void {
    void this.#send(listed);
  }

  /** Lets a long body continue on a body link. */
  offerLink(id: number, sender: LinkSender): void {
    if (!this.#isLinked) this.#link = { id, sender };
  }

  interim(status: number, headers: Fields): void {
    const unused = { length: undefined, framed: true, sharedForMs: undefined, fence: undefined };
    if (this.#headAt === undefined && status > 101 && areStorable(headers))
      void this.#send({ kind: 'head', status, headers, ...unused });
  }

  /** Tells the child what this PoP has waited for in its place. Otherwise a slow origin would look like a slow parent. */
  waited(waited: Waited | undefined): void {
    const { connection = 0, origin = 0, collapsed = 0 } = shownWaits(waited);
    if (connection + origin + collapsed > 0)
      void this.#send({ kind: 'waited', connection, origin, collapsed });
  }

  /** Names the sources of a replica, so that audits and revocations reach the child's copy too. */
  reliesOn({ provenance }: Replica): void {
    const pops = provenance?.sources.map(({ pop }) => pop).filter((pop) => !this.sources.has(pop)) ?? [];
    for (const pop of pops) this.sources.add(pop);
    if (pops.length > 0) void this.#send({ kind: 'sources', pops });
  }

  /** Like `Delivery.send`, but throws a failure after the head. */
  async deliver(reply: Reply, headOf: () => ParentHead, listed?: ListedResponse): Promise<Sent | Unsent> {
    let sent: Sent | Unsent | undefined;
    try {
      sent = await this.#deliver(reply, headOf, listed);
      // The child may lose its relay until it has all slices. It then closes the response.
      while (this.#hasSentRecords && !this.#signal.aborted) await this.#allowance();
      return sent;
    } finally {
      this.#listed = undefined;
      listed?.end(sent !== undefined && !('failure' in sent));
    }
  }

  async #deliver(
    { status, body, source, file }: Reply,
    headOf: () => ParentHead,
    listed: ListedResponse | undefined,
  ): Promise<Sent | Unsent> {
    const begin = () => {
      if (this.#headAt !== undefined) return;
      this.#listed = listed;
      listed?.announce();
      void this.#send(headOf());
      this.#headAt = this.#clock.monotonic();
    };
    const parts: AsyncIterable<Piece | SliceRecord> | [Piece] = listed?.hasRelay
      ? listed.parts()
      : body.whole
        ? [body.whole]
        : body.read();
    // Keep a passed body off the body link, because no other source could continue it if that broke.
    const isLong = !body.isPassed && (body.size ?? 0) > PIECE_BYTES;
    // Compress only reusable responses. The compressed length of a personal one could reveal a secret in it.
    const mayCompress = source.isReusable === true;
    let bytes = 0;
    try {
      // Hold back the head of a stored or collapsed response until its first piece, because its body may still fail.
      if (!source.stored && !source.isCollapsed && !file) begin();
      for await (const piece of parts) {
        begin();
        if ('hash' in piece) {
          while (bytes >= this.#until) await this.#allowance();
          this.#hasSentRecords = true;
          await this.#send(piece);
          this.#signal.throwIfAborted();
          bytes += piece.end - piece.start;
          continue;
        }
        for (let at = 0; at < piece.length;) {
          while (bytes >= this.#until) await this.#allowance();
          const sender = isLong ? this.#takeLink() : undefined;
          const most = sender
            ? Math.min(CHUNK_BYTES, Math.max(PIECE_BYTES, this.#until - bytes))
            : PIECE_BYTES;
          const part = piece.subarray(at, at + most);
          await (sender ? sender.piece(part, mayCompress) : this.#sendInCall(part, mayCompress));
          this.#signal.throwIfAborted();
          at += part.length;
          bytes += part.length;
        }
      }
    } catch (failure) {
      if (this.#headAt !== undefined) throw failure;
      return { failure };
    }
    begin();
    return { status, bytes, isComplete: true, headAt: this.#headAt };
  }

  /** Moves all further parts to the body link, if there is one. */
  #takeLink(): LinkSender | undefined {
    if (this.#link && !this.#isLinked) void this.#send({ kind: 'link', link: this.#link.id });
    this.#isLinked = this.#link !== undefined;
    return this.#link?.sender;
  }

  async #sendInCall(piece: Piece, mayCompress: boolean): Promise<void> {
    for await (const plain of piece instanceof Extent ? piece.bytes() : [piece]) {
      const packed = mayCompress ? compress(plain) : undefined;
      await this.#send(packed ? { kind: 'zstd', piece: packed } : plain);
    }
  }

  #allowance(): Promise<void> {
    this.#signal.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#allowed = resolve;
    return promise.finally(this.#clock.after(IDLE_MS, () => reject(new PresageError('PEER_TIMEOUT'))));
  }

  #beatLater(): void {
    if (this.#signal.aborted) return;
    this.#cancelBeat = this.#clock.after(
      HEARTBEAT_MS,
      () => void this.#send(HEARTBEAT).then(() => this.#beatLater()),
    );
  }

  #send(part: ParentPart): Promise<void> {
    const bytes = encodePart(part);
    return this.#link && this.#isLinked ? this.#link.sender.part(bytes) : this.#sendPart(bytes);
  }
}
