import type { ChildProcess } from 'node:child_process';
import { http, until } from '../../../e2e/daemon.ts';
import type { Network } from '../../race/network/network.ts';
import { addressOf } from '../../race/network/ports.ts';
import { hostOf, stockOf } from '../site.ts';

/** What a contender runs, and what its operator knows. Only contenders that know the same are compared. */
export interface Traits {
  readonly server: 'presage' | 'nginx';
  /** Whether the operator prepares for the live event. */
  readonly isTold: boolean;
  /** Whether the servers read the feed of new articles. */
  readonly hasFeed: boolean;
  readonly hasForecasts: boolean;
}

const PRESAGE: Traits = { server: 'presage', isTold: true, hasFeed: false, hasForecasts: true };
const NGINX: Traits = { ...PRESAGE, server: 'nginx', hasForecasts: false };

export const CONTENDERS = {
  presage: PRESAGE,
  nginx: NGINX,
  'presage-untold': { ...PRESAGE, isTold: false },
  'nginx-untold': { ...NGINX, isTold: false },
  'presage-feed': { ...PRESAGE, hasFeed: true },
  'nginx-feed': { ...NGINX, hasFeed: true },
  'no-forecasts': { ...PRESAGE, hasForecasts: false },
} satisfies Record<string, Traits>;
export type Contender = keyof typeof CONTENDERS;

/** The nginx whose operator knows as much as that of each Presage. */
export const RIVALS: Partial<Record<Contender, Contender>> = {
  presage: 'nginx',
  'presage-untold': 'nginx-untold',
  'presage-feed': 'nginx-feed',
  'no-forecasts': 'nginx',
};

export interface Stage extends Traits {
  /** The sites that have a PoP. */
  readonly pops: readonly number[];
  /** A directory that all runs share. */
  readonly keep: string;
  /** See `Task.site`. */
  readonly site: string;
  readonly network: Network;
  /** An empty directory in memory. */
  readonly directory: string;
}

/** A running contender, with what its operator does. */
export interface Cdn {
  /** By PoP, followed by those of a shield. */
  readonly processes: readonly (readonly ChildProcess[])[];
  /** Reacts to the new articles in the feed, unless the servers do that themselves. */
  published(): Promise<unknown>;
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
