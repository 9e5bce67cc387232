import type { PopId } from '../../../protocol/ids.ts';
import { highest } from '../../../protocol/ports/limits.ts';
import { declareLimit, exceeds, type Limit, type Metrics } from '../../../protocol/ports/metrics.ts';
import { REPLICA_PROTOCOL } from '../../../protocol/replication/messages.ts';

/** Keeps the slow misses of one client network from taking all calls to a home PoP. */
export class HomeCalls {
  readonly #limit: Limit;
  readonly #calls = new Map<string, number>();

  constructor(metrics: Metrics) {
    this.#limit = declareLimit(metrics, 'client.shield', {
      max: REPLICA_PROTOCOL.concurrency / 2,
      used: () => highest(this.#calls.values(), (calls) => calls),
    });
  }

  /** Reserves a call. Returns a function that releases it, or `undefined` at the limit. */
  reserve(network: string | undefined, homes: readonly PopId[]): (() => void) | undefined {
    if (network === undefined) return () => undefined;
    const name = `${network} ${homes}`;
    const calls = (this.#calls.get(name) ?? 0) + 1;
    if (exceeds(this.#limit, calls)) return undefined;
    this.#calls.set(name, calls);
    return () => {
      const left = (this.#calls.get(name) ?? 1) - 1;
      if (left > 0) this.#calls.set(name, left);
      else this.#calls.delete(name);
    };
  }
}
