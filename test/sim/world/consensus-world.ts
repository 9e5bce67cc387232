import type {
  ConsensusRecords,
  ConsensusTable,
  ConsensusWrite,
} from '../../../protocol/consensus/agreement/steps.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { VirtualClock } from './clock.ts';
import { type NetworkConditions, PERFECT, VirtualNetwork } from './links.ts';
import { SeededDraws } from './random.ts';

/** The tables of agreement in memory. They survive crashes of the PoP. */
export class VirtualDisk {
  readonly #tables: Record<ConsensusTable, Map<string, Uint8Array>> = {
    own: new Map(),
    body: new Map(),
    header: new Map(),
    snapshot: new Map(),
  };

  records(): ConsensusRecords {
    const copy = (table: ConsensusTable) => new Map(this.#tables[table]);
    return { own: copy('own'), body: copy('body'), header: copy('header'), snapshot: copy('snapshot') };
  }

  apply(writes: readonly ConsensusWrite[]): void {
    for (const { table, key, value } of writes) {
      if (value) this.#tables[table].set(key, value);
      else this.#tables[table].delete(key);
    }
  }

  /** Deletes all data. Only mutations do this. */
  forget(): void {
    for (const table of Object.values(this.#tables)) table.clear();
  }
}

/** Clock, network and random generator of one seed. */
export class ConsensusWorld extends SeededDraws {
  readonly clock = new VirtualClock();
  readonly network: VirtualNetwork;

  constructor(seed: number, conditions: (world: ConsensusWorld) => NetworkConditions) {
    super(seed);
    this.network = new VirtualNetwork(this.clock, seededRandom(this.random.uint32()), PERFECT);
    this.network.conditions = conditions(this);
  }
}
