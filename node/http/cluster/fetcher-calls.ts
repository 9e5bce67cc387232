import type { PopId } from '../../../protocol/core/ids.ts';
import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { highest } from '../../../protocol/core/ports/limits.ts';
import { declareLimit, exceeds, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { ArrivingReplica } from '../../../protocol/core/replica.ts';
import type { PeerFill } from '../cache/cluster.ts';

/** Maximum calls of one network: about half of those that a PoP sends to a fetcher at once. */
const CALLS_MAX = 16;
/** Part of a body that is charged before the client gets any of it, bytes. It covers slices and most other bodies. */
const PREPAID_BYTES = 8 * 1024 * 1024;

type Options = Parameters<PeerFill['fill']>[1];
type Caller = Pick<Options, 'network'> & { readonly charge?: Options['charge'] | undefined };
type Pull = () => Promise<ArrivingReplica | undefined>;

/**
 * Applies the quotas of a client network to its calls to a fetcher, which does not know the client. A call keeps its
 * place until the body is charged, so a network above its bandwidth ends up at the origin, where it is slowed down.
 */
export class FetcherCalls {
  readonly #limit: Limit;
  readonly #calls = new Map<string, number>();

  constructor(metrics: Metrics) {
    this.#limit = declareLimit(metrics, 'client.shield', {
      max: CALLS_MAX,
      used: () => highest(this.#calls.values(), (calls) => calls),
    });
  }

  /** Runs `pull`. Returns `undefined` instead if the network has too many calls. */
  start({ network, charge }: Caller, fetchers: readonly PopId[], pull: Pull): ReturnType<Pull> | undefined {
    if (network === undefined) return pull();
    const name = `${network} ${fetchers}`;
    if (exceeds(this.#limit, (this.#calls.get(name) ?? 0) + 1)) return undefined;
    return this.#run(name, charge, pull);
  }

  async #run(name: string, charge: Caller['charge'], pull: Pull): ReturnType<Pull> {
    let size = 0;
    this.#count(name, 1);
    try {
      const obtained = await pull();
      size = obtained?.replica.size ?? 0;
      await chargeInPieces(Math.min(size, PREPAID_BYTES), charge);
      return obtained;
    } finally {
      void chargeInPieces(size - PREPAID_BYTES, charge).then(() => this.#count(name, -1));
    }
  }

  #count(name: string, change: number): void {
    const calls = (this.#calls.get(name) ?? 0) + change;
    if (calls > 0) this.#calls.set(name, calls);
    else this.#calls.delete(name);
  }
}

/** One large debt would stop all other downloads of the network until it is paid. */
async function chargeInPieces(bytes: number, charge: Caller['charge']): Promise<void> {
  for (let left = bytes; left > 0; left -= PIECE_BYTES) await charge?.(Math.min(left, PIECE_BYTES));
}
