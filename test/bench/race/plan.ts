import type { Download } from './client.ts';
import type { Load } from './loads/load.ts';
import type { Traffic } from './network/network.ts';
import type { ContenderName } from './network/ports.ts';
import type { Fetch } from './origin.ts';
import type { World } from './worlds.ts';

/** Everything that defines one run. */
export interface Plan {
  readonly world: World;
  readonly load: Load;
  /** Time at the start of the load that is not counted, ms. */
  readonly warmUpMs: number;
  /** Storage of each PoP and of the shield, bytes. */
  readonly budget: number;
  /** Epoch in Presage's charter, s. */
  readonly epochS: number;
  readonly contenders: readonly ContenderName[];
  /** Further TOML for the site in Presage's charter. */
  readonly site: string;
  /** Whether the load is a crowd for new files. The shield of nginx is then at the first PoP, behind the origin's uplink. */
  readonly isEvent?: boolean;
  /** Directory for the logs and metrics of the servers. */
  readonly out?: string;
}

/** One request of a client. */
export interface Sample extends Download {
  /** Time since the start of the load, ms. */
  readonly at: number;
  readonly pop: number;
  readonly client: number;
  readonly path: string;
  readonly label?: string;
  /** The file that named this one. */
  readonly referrer?: string;
}

/** What one contender did. Samples and fetches include the warm-up; the other figures do not. */
export interface Lane {
  readonly samples: readonly Sample[];
  readonly fetches: readonly Fetch[];
  readonly traffic: Readonly<Record<'origin' | 'shield' | 'p2p' | 'transfer', Traffic>>;
  /** Calls between PoPs, by protocol. */
  readonly calls: Readonly<Record<string, number>>;
  /** Processor time of all its servers. */
  readonly cpuSeconds: number;
}

/** Whether the machine kept up. */
export interface Conditions {
  /** Share of the time for which its processors were busy. */
  readonly busy: number;
  /** Time by which the latest 1 % of the packets were late. */
  readonly lateMs: number;
  /** Share of one processor that the network, the origin and the clients took. */
  readonly own: number;
}

export interface Outcome {
  /** Start of the load, Unix ms. */
  readonly beganAt: number;
  readonly lanes: Partial<Record<ContenderName, Lane>>;
  readonly conditions: Conditions;
}
