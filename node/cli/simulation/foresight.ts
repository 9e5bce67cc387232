import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { familyOf, isFamily } from '../../../protocol/demand/publication.ts';
import { accountOf, Families, type FamilyScope, type NewFile } from '../../../protocol/placement/families.ts';
import { REPLICATION_KINDS } from '../../../protocol/placement/replication-accounts.ts';
import type { Utility } from '../../../protocol/placement/utility.ts';
import { Forecasts, HORIZON_S, keyOf, resourceOf, SITE } from './forecasts.ts';
import type { Refreshes } from './refreshes.ts';
import type { Contribution, Replay } from './replay.ts';
import type { PublishedName } from './trace.ts';

/** The replay forecasts this many times, but at most once per epoch, and at least at this interval, s. */
const ROUNDS = 100;
const INTERVAL_MAX_S = 1_800;
const NO_SECRET = new Uint8Array(1);

/** Name of the policy that shows what the forecasts contribute. */
export const WITHOUT_FORECASTS = 'no-forecasts';

const FIGURES = ['copies', 'bytes', 'uses', 'usedBytes', 'savedMs'] as const;

/** Gives the replayed PoPs what the daemon knows in advance: forecasts, and the new files of indexes. */
export class Foresight {
  readonly #replay: Replay;
  readonly #pops: readonly Utility[];
  readonly #refreshes: readonly Refreshes[];
  readonly #families: readonly Families[];
  readonly #forecasts: Forecasts | undefined;
  /** The totals of each PoP at the end of the warm-up. PoPs that were replaced since then stay in here. */
  readonly #before = new Map<Utility, readonly Contribution[]>();

  /** `pops` may change when a PoP is replaced. */
  constructor(
    replay: Replay,
    pops: readonly Utility[],
    refreshes: readonly Refreshes[],
    epochS: number,
    hasForecasts: boolean,
  ) {
    const { trace, options, now } = replay;
    this.#replay = replay;
    this.#pops = pops;
    this.#refreshes = refreshes;
    this.#families = pops.map(() => new Families());
    const epochs = Math.min(INTERVAL_MAX_S, ((trace.at.at(-1) ?? 0) - now) / ROUNDS) / epochS;
    const intervalS = epochS * Math.max(1, Math.floor(epochs));
    this.#forecasts = hasForecasts ? new Forecasts(trace.pops, now, intervalS) : undefined;
    this.#repeat(intervalS);
    this.#publish(trace.published ?? [], 0);
    if (options.warmUpS)
      replay.schedule(now + options.warmUpS, () => {
        this.#before.clear();
        for (const utility of pops) this.#before.set(utility, totalsOf(utility));
      });
  }

  requested(resource: number, pop: number): void {
    const { trace, now } = this.#replay;
    this.#forecasts?.count(resource, pop);
    if (trace.published) this.#families[pop]?.requested(keyOf(resource), now);
  }

  /** The kinds of replication that took place. */
  contributions(): Contribution[] {
    const sums = REPLICATION_KINDS.map((kind) => ({
      kind,
      copies: 0,
      bytes: 0,
      uses: 0,
      usedBytes: 0,
      savedMs: 0,
    }));
    for (const utility of new Set([...this.#before.keys(), ...this.#pops])) {
      const [after, before] = [totalsOf(utility), this.#before.get(utility)];
      sums.forEach((sum, kind) => {
        for (const figure of FIGURES)
          sum[figure] += (after[kind]?.[figure] ?? 0) - (before?.[kind]?.[figure] ?? 0);
      });
    }
    return sums
      .filter(({ copies }) => copies > 0)
      .map((sum) => ({ ...sum, savedMs: Math.round(sum.savedMs) }));
  }

  #repeat(intervalS: number): void {
    const replay = this.#replay;
    replay.schedule(intervalS * (1 + Math.floor(replay.now / intervalS)), () => {
      this.#forecasts?.update(replay.now, (summary) => this.#families[0]?.counted(summary) ?? summary);
      for (const [pop, utility] of this.#pops.entries()) this.#expect(pop, utility);
      this.#repeat(intervalS);
    });
  }

  /** As `ReplicaUtility.expect`. */
  #expect(pop: number, utility: Utility): void {
    if (!this.#before.has(utility)) this.#before.set(utility, []);
    const forecasts = this.#forecasts?.at(pop) ?? [];
    const rates = forecasts
      .filter(({ key16 }) => !isFamily(key16))
      .map(({ key16, rate }) => [resourceOf(key16), rate] as const);
    // Catch up first, or the new forecast would renew responses in a pause that is already over.
    this.#refreshes[pop]?.advance(this.#replay, utility);
    utility.setForecasts(rates, HORIZON_S, this.#replay.now);
    this.#refreshes[pop]?.resume(
      rates.map(([resource]) => resource),
      this.#replay,
      utility,
    );
    this.#families[pop]?.expect(forecasts.filter(({ key16 }) => isFamily(key16)));
    this.#replicateNewFiles(pop, utility, 'all');
    for (const [resource] of rates)
      this.#replay.carryOut(pop, utility, utility.demandElsewhere(resource, this.#replay.now));
  }

  /** Publishes the names from `first` on, each at its time. */
  #publish(names: readonly PublishedName[], first: number): void {
    const replay = this.#replay;
    const at = names[first]?.at;
    if (at === undefined) return;
    replay.schedule(at, () => {
      let next = first;
      for (let name = names[next]; name && name.at <= replay.now; name = names[next]) {
        const file = newFileOf(name);
        for (const families of this.#families) families.add(file);
        next += 1;
      }
      for (const [pop, utility] of this.#pops.entries()) this.#replicateNewFiles(pop, utility, 'added');
      this.#publish(names, next);
    });
  }

  /** As `ReplicaUtility.published`. */
  #replicateNewFiles(pop: number, utility: Utility, scope: FamilyScope): void {
    const { now } = this.#replay;
    const families = this.#families[pop]!;
    if (scope === 'all') for (const key16 of families.expire(now)) utility.outdated(resourceOf(key16));
    for (const borrowed of families.estimate(scope, now, (key16) =>
      utility.expected(resourceOf(key16), now),
    )) {
      const { key16, family } = borrowed.file;
      const order = utility.published(resourceOf(key16), accountOf(family), borrowed);
      if (order) families.ordered(key16, now);
      this.#replay.carryOut(pop, utility, order);
    }
  }
}

const totalsOf = ({ copies }: Utility): Contribution[] =>
  REPLICATION_KINDS.map((kind) => ({ kind, ...copies.outcomeOf(kind), ...copies.countsOf(kind) }));

const newFileOf = ({ at, resource, index, predecessor }: PublishedName): NewFile => ({
  key16: keyOf(resource),
  key: String(resource) as ResourceKey,
  site: SITE,
  index: index as ResourceKey,
  family: familyOf(index as ResourceKey, NO_SECRET),
  at,
  size: 0,
  predecessor: predecessor === undefined ? undefined : keyOf(predecessor),
  fields: [],
});
