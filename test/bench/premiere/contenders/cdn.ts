import type { ChildProcess } from 'node:child_process';
import { http, until } from '../../../e2e/daemon.ts';
import type { Network } from '../../race/network/network.ts';
import { addressOf } from '../../race/network/ports.ts';
import { hostOf, stockOf } from '../site.ts';

export const CONTENDERS = {
  nginx: 'nginx',
  split: 'nginx, event split by hand',
  presage: 'Presage',
  'no-forecasts': 'Presage without forecasts',
};
export type Contender = keyof typeof CONTENDERS;

export interface Stage {
  readonly contender: Contender;
  /** See `Task.site`. */
  readonly site: string;
  readonly network: Network;
  /** An empty directory in memory. */
  readonly directory: string;
}

/** A running contender, with what its operator does. */
export interface Cdn {
  /** By site. */
  readonly processes: readonly (readonly ChildProcess[])[];
  purge(path: string): Promise<unknown>;
  /** Prepares for the live event, which starts at a Unix time. */
  announce(at: number): Promise<unknown>;
  changeRule(): Promise<unknown>;
  /** Counts the files in the store of a PoP. */
  stored(pop: number): Promise<number>;
  /** Returns texts that explain the run of a PoP, by file extension. */
  details(pop: number): Promise<Record<string, string>>;
}

/** Lets a cache store the first file of its stock. */
export const storePattern = (site: number): Promise<void> =>
  until(`site ${site} has a hit`, async () => {
    const url = `http://${addressOf(site)}${stockOf(site).pathOf(0)}`;
    return /; hit/i.test(
      (await http({ url, headers: { host: hostOf('www') } })).headers['cache-status'] ?? '',
    );
  });
