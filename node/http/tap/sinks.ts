import type { SeenRequest, Sender } from '../../../protocol/admin/monitoring/request-messages.ts';
import { type TailOrder, Tails } from '../../../protocol/admin/monitoring/tails.ts';
import { TopUrls } from '../../../protocol/admin/monitoring/top-urls.ts';
import { clientRangeOf, networkRangeOf } from '../../platform/address.ts';
import type { TapSink } from './tap.ts';

/** Maximum length of each list of a batch. Only a stalled main thread lets one grow so long. */
const BATCH_MAX = 8_192;

/** What the tap of an HTTP thread has chosen since its last report. */
export interface TapBatch {
  readonly counted: [request: SeenRequest, address: string, weight: number][];
  readonly shown: [tail: string, request: SeenRequest][];
  readonly skipped: Map<string, number>;
}

/** The sink in the main thread, from which operators read. */
export class SeenRequests implements TapSink {
  readonly top = new TopUrls();
  readonly senders: Readonly<Record<Sender, TopUrls>> = {
    clients: new TopUrls(),
    networks: new TopUrls(),
    agents: new TopUrls(),
  };
  readonly tails = new Tails();
  readonly #keepsAddresses: boolean;

  /** Without `keepsAddresses`, a client is known only by its network. */
  constructor(keepsAddresses = true) {
    this.#keepsAddresses = keepsAddresses;
  }

  orders(now: number): readonly TailOrder[] {
    return this.tails.orders(now);
  }

  count(request: SeenRequest, address: string, weight: number, now: number): void {
    const { clients, networks, agents } = this.senders;
    const network = networkRangeOf(address);
    this.top.add(request, weight, now);
    clients.add(request, weight, now, this.#keepsAddresses ? clientRangeOf(address) : network);
    networks.add(request, weight, now, network);
    agents.add(request, weight, now, request.agent ?? '');
  }

  show(tail: string, request: SeenRequest): void {
    this.tails.add(tail, request);
  }

  skip(tail: string, count: number): void {
    this.tails.skip(tail, count);
  }

  addBatch({ counted, shown, skipped }: TapBatch, now: number): void {
    for (const [request, address, weight] of counted) this.count(request, address, weight, now);
    for (const [tail, request] of shown) this.show(tail, request);
    for (const [tail, count] of skipped) this.skip(tail, count);
  }
}

const emptyBatch = (): TapBatch => ({ counted: [], shown: [], skipped: new Map() });

/** The sink in an HTTP thread. */
export class BatchingSink implements TapSink {
  #orders: readonly TailOrder[] = [];
  #batch = emptyBatch();

  orders(): readonly TailOrder[] {
    return this.#orders;
  }

  count(request: SeenRequest, address: string, weight: number): void {
    if (this.#batch.counted.length < BATCH_MAX) this.#batch.counted.push([request, address, weight]);
  }

  show(tail: string, request: SeenRequest): void {
    if (this.#batch.shown.length < BATCH_MAX) this.#batch.shown.push([tail, request]);
    else this.skip(tail, 1);
  }

  skip(tail: string, count: number): void {
    const { skipped } = this.#batch;
    skipped.set(tail, (skipped.get(tail) ?? 0) + count);
  }

  /** Returns the batch, and follows `orders` from now on. */
  exchange(orders: readonly TailOrder[]): TapBatch {
    const batch = this.#batch;
    this.#orders = orders;
    this.#batch = emptyBatch();
    return batch;
  }
}
