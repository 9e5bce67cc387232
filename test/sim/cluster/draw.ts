import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { quorumOf } from '../../../protocol/consensus/agreement/quorum.ts';
import { SHIPPED } from '../../support/shipped.ts';
import type { DiskConditions } from '../world/database.ts';
import type { NetworkConditions } from '../world/links.ts';
import type { OriginConditions, OriginResource } from '../world/origin.ts';
import { SeededDraws } from '../world/random.ts';
import { FORGERIES, type Forgery } from './forger.ts';
import { REGIONS, STALE_HOST, STRICT_HOST } from './operator.ts';

/** Kinds of faults. Each seed enables a random subset. */
export const FAULTS = [
  'network',
  'partition',
  'one-way',
  'flapping',
  'crash',
  'torn',
  'slow-disk',
  'full-disk',
  'damage',
  'skew',
  'jump',
  'origin',
  'flood',
  'join',
  'leave',
  'revoke',
  'liars',
  'slow-peer',
  'lost-writes',
  'wrong-clock',
] as const;
export type Fault = (typeof FAULTS)[number];
/** Faults that are drawn from a generator of their own, so that pinned seeds keep their other parameters. */
const EXTRA_FAULTS: readonly Fault[] = ['slow-peer', 'lost-writes', 'wrong-clock'];

/** A resource, with the time at which each region starts to request it, ms from the start. */
export interface DrawnResource extends OriginResource {
  readonly askedFrom: Readonly<Record<string, number>>;
}

/** Parameters of a scenario, drawn from its seed. */
export interface Draw {
  readonly pops: number;
  readonly faults: ReadonlySet<Fault>;
  readonly network: NetworkConditions;
  readonly origin: OriginConditions;
  readonly disk: DiskConditions;
  readonly epochMs: number;
  /** Ratio of demand time to real time. High values make windows long enough to forecast. */
  readonly speed: number;
  readonly storageBytes: number;
  readonly bytesPerSecond: number;
  readonly historyBytes: number;
  readonly resources: readonly DrawnResource[];
  /** Duration of the period with faults, virtual ms. */
  readonly hostileMs: number;
  /** Mean time between two requests of the whole cluster, and between two purges, ms. */
  readonly requestMs: number;
  readonly purgeMs: number;
  /** Probability of a crash at each fsync. */
  readonly tear: number;
  readonly liars: ReadonlySet<number>;
  /** Whether the Byzantine PoPs only propose absurd forecasts. */
  readonly wild: boolean;
  readonly forgeries: readonly Forgery[];
  /** The rule `verify` of the first site. */
  readonly verify: NonNullable<Site['verify']>;
  /** `cluster.audit`. */
  readonly audit: number;
  /** Error of each PoP's wall clock, ms. */
  readonly skews: readonly number[];
  readonly leaver: number | undefined;
  readonly revoked: number | undefined;
  /** Index of the PoP that joins after the founders, if any. */
  readonly joiner: number | undefined;
}

/** Sizes of small clusters, weighted toward 4 and 7, where one more Byzantine PoP is tolerated, and their neighbors. */
const SMALL = [1, 2, 3, 3, 4, 4, 4, 5, 5, 6, 7, 7, 8, 9, 10];
/** Sizes of large clusters. Most have 100 PoPs, because the number of messages grows quadratically. */
const LARGE = [...Array<number>(48).fill(100), 200, 300];

/** Draws a cluster size: 95% small, 4% with 30 PoPs, 1% large. */
function sizeOf(draws: SeededDraws): number {
  const share = draws.random.float();
  if (share < 0.95) return draws.pick(SMALL);
  return share < 0.99 ? 30 : draws.pick(LARGE);
}

export function draw(
  draws: SeededDraws,
  wanted: { readonly seed: number; readonly pops?: number; readonly faults?: ReadonlySet<Fault> },
): Draw {
  const drawn = sizeOf(draws);
  const pops = wanted.pops ?? drawn;
  const large = pops > 30;
  const extra = new SeededDraws(~wanted.seed >>> 0);
  const swarm = new Set(FAULTS.filter((fault) => (EXTRA_FAULTS.includes(fault) ? extra : draws).chance(0.4)));
  // Some seeds check the cluster without any fault.
  if (draws.chance(0.05)) swarm.clear();
  const faults = wanted.faults ?? swarm;
  const has = (fault: Fault) => faults.has(fault);
  const { maxFaulty } = quorumOf(pops);
  const liars = new Set(
    has('liars') && maxFaulty > 0
      ? draws
          .shuffled(Array.from({ length: pops }, (_, index) => index))
          .slice(0, draws.between(1, maxFaulty + 1))
      : [],
  );
  // The remaining PoPs must form a quorum, or they could not decide on the removal.
  const canGo = liars.size === 0 && pops >= 3 && pops - 1 >= quorumOf(pops).quorum;
  const goer = draws.between(0, pops);
  const leaver = has('leave') && canGo ? goer : undefined;
  const revoked = has('revoke') && canGo && leaver === undefined ? goer : undefined;
  const sound = { loss: 0, duplicates: 0, minMs: 5, maxMs: 60, stragglers: 0 };
  const rough = {
    loss: draws.pick([0, 0.05, 0.1, 0.2, 0.3]),
    duplicates: draws.pick([0, 0.05, 0.2]),
    minMs: draws.pick([1, 20]),
    maxMs: draws.pick([40, 100, 300]),
    stragglers: draws.pick([0, 0.02, 0.1]),
  };
  const skew = () => {
    const most = draws.pick([200, 2_000, 2_000, 600_000]);
    return draws.chance(0.5) ? Math.floor((2 * draws.random.float() - 1) * most) : 0;
  };
  const hostileMs = pops > 10 ? 6_000 : draws.between(3_000, 10_000);
  const small: Draw = {
    pops,
    faults,
    liars,
    leaver,
    revoked,
    hostileMs,
    wild: false,
    joiner: has('join') && !large ? pops : undefined,
    network: has('network') ? rough : sound,
    origin: {
      minMs: 20,
      maxMs: draws.pick([60, 200, 800]),
      failures: has('origin') ? draws.pick([0, 0.1, 0.3]) : 0,
    },
    disk: has('slow-disk') ? { minMs: 1, maxMs: draws.pick([40, 200]) } : { minMs: 1, maxMs: 8 },
    tear: has('torn') ? 0.004 : 0,
    speed: draws.pick([1, 60, 60, 120]),
    epochMs: large ? 5_000 : pops > 10 ? 3_000 : draws.pick([1_000, 2_000, 3_000]),
    storageBytes: draws.pick([1, 16, 64]) * (1 << 20),
    bytesPerSecond: draws.pick([64, 512, 16_384]) * 1_024,
    historyBytes: 8 << 20,
    resources: resourcesOf(draws, hostileMs),
    requestMs: pops > 10 ? 200 : draws.pick([75, 150, 400]),
    purgeMs: draws.pick([1_000, 2_500, 6_000]),
    skews: Array.from({ length: pops + 1 }, () => (has('skew') ? skew() : 0)),
    forgeries: FORGERIES.filter(() => draws.chance(0.5)),
    verify: draws.pick(['none', 'none', 'origin', 'two'] as const),
    audit: draws.pick([0.01, 0.01, 0.2]),
  };
  // Most stores are small, so that they evict. Hundreds of PoPs with the shipped sizes would not fit into one process.
  if (large || extra.chance(0.7)) return small;
  const { storage, mirror, memory } = SHIPPED;
  return {
    ...small,
    storageBytes: storage.budget,
    bytesPerSecond: mirror.bandwidth,
    historyBytes: memory.history,
  };
}

/** Draws resources whose demand starts at different times in different regions, so that forecasts matter. */
function resourcesOf(draws: SeededDraws, hostileMs: number): DrawnResource[] {
  return Array.from({ length: draws.between(5, 20) }, (_, at) => {
    const born = draws.chance(0.3) ? 0 : draws.between(0, hostileMs);
    return {
      key: `${at % 2 ? STRICT_HOST : STALE_HOST}/${at % 3 ? 'docs' : 'media'}/${at}`,
      tags: [`tag-${at % 3}`, 'tag-all'],
      // Most fit into one chunk, a few take more.
      size: draws.chance(0.04) ? draws.between(70_000, 2_400_000) : draws.between(50, 20_000),
      maxAgeSeconds: draws.pick([1, 60, 3_600, 86_400]),
      version: 1,
      hasDigest: at % 4 === 0,
      paddingBytes: at % 8 === 7 ? 8_000 : 0,
      askedFrom: Object.fromEntries(REGIONS.map((region) => [region, born + draws.between(0, 8_000)])),
    };
  });
}
