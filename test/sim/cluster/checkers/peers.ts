import { codeOf } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { FAILURES_MAX, SKIP_MS } from '../../../../protocol/replication/breakers.ts';
import { REPLICA_PROTOCOL } from '../../../../protocol/replication/messages.ts';
import { PARENT_PROTOCOL } from '../../../../protocol/replication/parent-messages.ts';
import type { StalledCall } from '../../world/network.ts';
import type { SimulatedPop } from '../../world/pop.ts';
import type { Draw, Fault } from '../draw.ts';
import { Broken, type Checker, type Served } from '../facts.ts';

/** Faults that delay clients by themselves. */
const DELAYING: readonly Fault[] = [
  'network',
  'partition',
  'one-way',
  'flapping',
  'crash',
  'torn',
  'slow-disk',
  'liars',
  'lost-writes',
];
/** Maximum delay that a stalled peer may add to a small response, virtual ms. */
const DELAY_MS = 4_000;
/** Trips to or from the origin that a client may wait for, because purges make both PoPs repeat their requests. */
const ORIGIN_TRIPS = 16;

/** Whether a call asks a peer to fetch as a parent. */
function isFetch(protocol: string, request: Uint8Array): boolean {
  if (protocol === PARENT_PROTOCOL.id) return PARENT_PROTOCOL.request.decode(request).request !== undefined;
  if (protocol !== REPLICA_PROTOCOL.id) return false;
  const [first] = REPLICA_PROTOCOL.request.decode(request);
  return !!first?.fetchOnBehalf || (first?.purpose === 'relay' && !first.arriving);
}

/** Checks that a stalled peer delays clients only briefly and is then skipped, and that no call slot leaks. */
export class PeerChecker implements Checker {
  readonly name = 'peers';
  readonly #drawn: Draw;
  readonly #now: () => number;
  /** For each PoP, when its fetches at the stalled peer timed out. */
  readonly #timeouts = new Map<PopId, number[]>();
  #stall: StalledCall['stall'] | undefined;

  constructor(drawn: Draw, now: () => number) {
    this.#drawn = drawn;
    this.#now = now;
  }

  disconnected(by: PopId, at: PopId, slots: number): void {
    if (slots > 0)
      throw new Broken(this.name, `${by} keeps ${slots} call slots at ${at} without a connection`);
  }

  started({ id }: SimulatedPop): void {
    this.#timeouts.delete(id);
  }

  calledStalled({ from, stall, protocol, request, signal }: StalledCall): void {
    // On a bad network, a reply from before the stall can arrive much later and count as a success.
    if (this.#drawn.faults.has('network')) return;
    if (!isFetch(protocol, request)) return;
    if (stall !== this.#stall) this.#timeouts.clear();
    this.#stall = stall;
    const timeouts = this.#timeouts.get(from) ?? [];
    this.#timeouts.set(from, timeouts);
    const sinceMs = this.#now() - (timeouts[FAILURES_MAX - 1] ?? Number.POSITIVE_INFINITY);
    if (sinceMs > 1 && sinceMs < SKIP_MS)
      throw new Broken(this.name, `${from} still calls a peer after ${timeouts.length} timeouts in a row`);
    signal?.addEventListener('abort', () => {
      if (codeOf(signal.reason) === 'PEER_TIMEOUT') timeouts.push(this.#now());
    });
  }

  served({ pop, resource, startedAt }: Served): void {
    const { faults, origin } = this.#drawn;
    const waitedMs = Math.round(this.#now() - startedAt);
    if (waitedMs < DELAY_MS + ORIGIN_TRIPS * origin.maxMs || resource.size > 20_000) return;
    if (faults.has('slow-peer') && !DELAYING.some((fault) => faults.has(fault)))
      throw new Broken(this.name, `a client of PoP ${pop.index} waited ${waitedMs} ms for ${resource.key}`);
  }
}
