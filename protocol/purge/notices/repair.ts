import type { PopId } from '../../core/ids.ts';

/** Longest wait for the other PoPs, in ticks of one second. */
const WAIT_TICKS = 30;

export interface RepairState {
  /** The other PoPs of the cluster, connected or not. */
  readonly roster: readonly PopId[];
  readonly inSync: readonly PopId[];
  /** Whether all purges that this PoP had issued are on its disk again. */
  readonly hasOwnPurges: boolean;
}

/**
 * Decides how a PoP recovers after it has lost notices on disk. Every issuer stores its purges, so none is missing once
 * this PoP has reconciled with all others and has its own back. Otherwise only a purge of everything can replace them.
 */
export class LedgerRepair {
  readonly #standalone: boolean;
  readonly #reconciled = new Set<PopId>();
  #ticks = 0;

  constructor(standalone: boolean) {
    this.#standalone = standalone;
  }

  tick({ roster, inSync, hasOwnPurges }: RepairState): 'wait' | 'restored' | 'purge-all' {
    const hasAskedAll = roster.length > 0 && roster.every((pop) => this.#reconciled.has(pop));
    // Count these peers only from the next tick on, when the PoPs that they know are in `roster` too.
    for (const pop of inSync) this.#reconciled.add(pop);
    this.#ticks += 1;
    if (hasAskedAll) return hasOwnPurges ? 'restored' : 'purge-all';
    return (this.#standalone && roster.length === 0) || this.#ticks >= WAIT_TICKS ? 'purge-all' : 'wait';
  }
}
