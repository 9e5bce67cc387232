import type { ContenderName } from '../race/network/ports.ts';
import { ALL_POPS, type World } from '../race/worlds.ts';

const MBIT = 80;
const EQUAL = { uplinkMbit: MBIT, linksMbit: ALL_POPS.map(() => MBIT), isDuplex: true };

/** The links of the sites. Without any, each path has its own limit. */
export const LINKS = {
  equal: EQUAL,
  half: { ...EQUAL, uplinkMbit: MBIT / 2 },
  thin: { ...EQUAL, uplinkMbit: MBIT / 4 },
  weak: { ...EQUAL, linksMbit: EQUAL.linksMbit.with(1, MBIT / 4) },
  loss: { ...EQUAL, loss: 0.005 },
  paths: {},
} satisfies Record<string, Partial<World>>;

/**
 * Each PoP has one client. They come at once (`all`), with `Range: bytes=0-`, or a second apart. After a quarter, the second
 * client `quits`, or its PoP `dies`. A `layer` is named by its hash. For nginx, a `preload` is the same as `all`.
 */
export const LOADS = ['all', 'ranges', 'later', 'quits', 'dies', 'layer', 'preload'] as const;

export const CONTENDERS: Readonly<Record<ContenderName, string>> = {
  nginx: 'nginx, shield',
  'nginx-shield': 'nginx, shield, slices of 4 MiB',
  presage: 'Presage',
};

export interface Task {
  readonly links: keyof typeof LINKS;
  readonly load: (typeof LOADS)[number];
  readonly size: number;
  readonly rounds: number;
}

export interface Round {
  readonly lastS: number;
  readonly meanS: number;
  /** Copies of the file that have left a site. */
  readonly origin: number;
  readonly firstPop: number;
  /** Processor time of a PoP for a MiB. */
  readonly cpuMs: number;
}

export type Rounds = Readonly<Record<ContenderName, Round[]>>;
