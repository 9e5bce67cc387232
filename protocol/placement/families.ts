import * as v from 'valibot';
import { BoundedMap } from '../core/bounded-map.ts';
import type { Key16, RegionId, ResourceKey, SiteId } from '../core/ids.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import { SIZE_CLASS_MAX, sizeOfClass } from '../core/math/size-class.ts';
import type { Replica } from '../core/replica.ts';
import type { Summary, SummaryResource } from '../demand/summary.ts';

const DAY_S = 86_400;
/** How long a file counts as new, s. */
export const NEW_S = 3 * DAY_S;
export const NEW_FILES_MAX = 20_000;
const FAMILIES_MAX = 1_024;
/** Time in which a file's part of the requests for its family falls to 1/e, s. */
export const FRESH_S = 18 * 3_600;
/** Half-life of the evidence, s. A family that has not published for long gets a new chance. */
const EVIDENCE_S = 14 * DAY_S;
/**
 * A file that failed to arrive or was removed is ordered again after this time, which quadruples with each order, s.
 */
const AGAIN_S = 60;
const ORDERS_MAX = 4;
/** No store has room for this, so a release that knows no families never tries to replicate one. */
const FAMILY_BYTES = sizeOfClass(SIZE_CLASS_MAX);

/**
 * What tells the rate of requests for a new file: the agreed forecast of its family, the demand for its predecessor, and
 * the mere fact that it is new.
 */
const CLUES = ['family', 'predecessor', 'novelty'] as const;
type ByClue = Record<(typeof CLUES)[number], number>;

/** Requests per second for a file that is merely new. A family without evidence is thus replicated to every PoP. */
const NOVELTY_RATE = 3 / FRESH_S;
const NEGLIGIBLE_RATE = 0.05 / FRESH_S;
/** Weight of the assumption that a clue is exactly right, in first requests. */
const PRIOR = 2;

/** A file that an index has listed recently. Times are in seconds. */
export interface NewFile {
  readonly key16: Key16;
  readonly key: ResourceKey;
  readonly site: SiteId;
  readonly index: ResourceKey;
  /** See `familyOf`. */
  readonly family: Key16;
  readonly at: number;
  /** 0 if unknown. */
  readonly size: number;
  /** See `PublishedFile.hash`. */
  readonly hash?: string | undefined;
  readonly predecessor: Key16 | undefined;
  readonly fields: Replica['headers'];
}

/** The demand at this PoP for a new file that no client has requested here. */
export interface Borrowed {
  readonly file: NewFile;
  /** Requests per second. */
  readonly rate: number;
  /** The same if the family had its mean demand of the day, but at least `rate`. */
  readonly dailyRate: number;
  /** Whether the demand is too low for replication under any conditions. */
  readonly isNegligible: boolean;
  /** False while the last replication order is too recent, or after too many. */
  readonly mayOrder: boolean;
}

/** How well the clues of a family have predicted first requests at this PoP. */
export interface FamilyRecord {
  readonly index: ResourceKey;
  /** New files so far, and those that a client requested here while they were new. */
  readonly files: number;
  readonly requested: number;
  /** Agreed forecast for all new files together, requests per second here. */
  readonly forecast: number;
  /** First requests ÷ those that the forecast predicted. It multiplies the forecast. */
  readonly accuracy: number;
}

export interface NewFileExplanation extends FamilyRecord {
  readonly family: Key16;
  readonly at: number;
  /** The part of the family's forecast that falls to this file. */
  readonly share: number;
  /** Requests per second by clue; undefined after the first request here. */
  readonly rates: Readonly<ByClue> | undefined;
}

const amount = v.pipe(v.number(), v.finite(), v.minValue(0));
const byClue = v.object({ family: amount, predecessor: amount, novelty: amount });
const EVIDENCE = v.object({
  index: v.string(),
  files: amount,
  requested: amount,
  /** First requests, divided among the clues by their part in the estimate. */
  actual: byClue,
  /** First requests that each clue alone would have predicted. */
  predicted: byClue,
  /** Moving average of the forecast over a day. */
  daily: amount,
});
type Evidence = v.InferOutput<typeof EVIDENCE>;

const SAVED = v.object({
  at: amount,
  families: v.array(v.tuple([v.string(), EVIDENCE])),
  /** The key16 of each file, when it appeared, and whether a client has requested it here. */
  files: v.array(v.tuple([v.string(), amount, v.boolean()])),
});
export type SavedFamilies = v.InferOutput<typeof SAVED>;

export type FamilyScope = 'all' | 'added';

interface Member {
  readonly file: NewFile;
  /** Rates by clue, before their weights, since the time `since`. */
  clues: ByClue;
  since: number;
  share: number;
  isRequested: boolean;
  orders: number;
  orderedAt: number;
}

/** The number of a family's replication account. It is never 0, and bounded, so that a peer cannot fill the memory. */
export const accountOf = (family: Key16): number => 1 + (hash32(family) % FAMILIES_MAX);

const none = (): ByClue => ({ family: 0, predecessor: 0, novelty: 0 });
const sumOf = (rates: ByClue): number => rates.family + rates.predecessor + rates.novelty;

const weightOf = ({ actual, predicted }: Evidence, clue: keyof ByClue): number =>
  (actual[clue] + PRIOR) / (predicted[clue] + PRIOR);

const weighted = (clues: ByClue, evidence: Evidence): ByClue => ({
  family: clues.family * weightOf(evidence, 'family'),
  predecessor: clues.predecessor * weightOf(evidence, 'predecessor'),
  novelty: clues.novelty * weightOf(evidence, 'novelty'),
});

/**
 * Estimates the demand at one PoP for files that have no history, because an index has only just listed them. The new
 * files of an index are a family, whose requests form one series for the forecaster. Each family learns how much its
 * clues count here, from the first requests for all its files, whether they were replicated or not. Times are in
 * seconds.
 */
export class Families {
  readonly #members = new BoundedMap<Key16, Member>(NEW_FILES_MAX);
  readonly #evidence = new BoundedMap<Key16, Evidence>(FAMILIES_MAX);
  #forecasts: ReadonlyMap<Key16, number> = new Map();
  /** Sum of the freshness of each family's files. */
  readonly #freshness = new Map<Key16, number>();
  #added: Member[] = [];
  #estimatedAt = 0;

  /** Adds a file, unless it is known with the same or a later time. */
  add(file: NewFile): void {
    if (file.at <= (this.#members.get(file.key16)?.file.at ?? -1)) return;
    const member = { file, clues: none(), since: 0, share: 0, isRequested: false, orders: 0, orderedAt: 0 };
    this.#members.set(file.key16, member);
    if (this.#added.length < NEW_FILES_MAX) this.#added.push(member);
    const evidence = this.#evidenceOf(file);
    evidence.files += 1;
    this.#evidence.set(file.family, evidence);
  }

  /** Adds the requests for new files to a summary a second time, as requests for their families. */
  counted(summary: Summary): Summary {
    if (this.#members.size === 0) return summary;
    const families = new Map<Key16, { site: SiteId; counts: Map<RegionId, number> }>();
    for (const { key16, regions } of summary.resources) {
      const file = this.#members.get(key16)?.file;
      if (!file) continue;
      const family = families.getOrInsertComputed(file.family, () => ({
        site: file.site,
        counts: new Map(),
      }));
      for (const { region, count } of regions)
        family.counts.set(region, (family.counts.get(region) ?? 0) + count);
    }
    const rows = [...families].map(([key16, { site, counts }]): SummaryResource => {
      const regions = [...counts].map(([region, count]) => ({ region, count, bytes: 0 }));
      return { key16, site, size: FAMILY_BYTES, kind: 0, group: 0, clients: [0, 0], regions };
    });
    return { ...summary, resources: [...summary.resources, ...rows] };
  }

  /** Replaces the agreed forecasts of all families: requests per second at this PoP. */
  expect(forecasts: readonly { readonly key16: Key16; readonly rate: number }[]): void {
    this.#forecasts = new Map(forecasts.map(({ key16, rate }) => [key16, rate]));
  }

  /** Records a request of a client at this PoP. Only the first for a new file matters. */
  requested(key16: Key16, now: number): void {
    const member = this.#members.get(key16);
    if (!member || member.isRequested) return;
    const evidence = this.#evidenceOf(member.file);
    this.#predict(member, evidence, now);
    member.isRequested = true;
    evidence.requested += 1;
    const rates = weighted(member.clues, evidence);
    const sum = sumOf(rates);
    if (sum > 0) for (const clue of CLUES) evidence.actual[clue] += rates[clue] / sum;
  }

  ordered(key16: Key16, now: number): void {
    const member = this.#members.get(key16);
    if (!member) return;
    member.orders += 1;
    member.orderedAt = now;
  }

  /** Forgets and returns the files that are no longer new. */
  expire(now: number): Key16[] {
    const old = [...this.#members.values()].filter(({ file }) => Math.abs(now - file.at) > NEW_S);
    for (const { file } of old) this.#members.delete(file.key16);
    return old.map(({ file }) => file.key16);
  }

  /**
   * Estimates the demand from now on, for all files or only for those that were added since the last call. `rateOf`
   * returns the requests per second that are expected for a known file.
   */
  estimate(scope: FamilyScope, now: number, rateOf: (key16: Key16) => number): Borrowed[] {
    const members = scope === 'all' ? [...this.#members.values()] : this.#added;
    const freshness = this.#freshness;
    this.#added = [];
    if (scope === 'all') {
      this.#age(now);
      freshness.clear();
    }
    const freshnessOf = ({ at }: NewFile) => Math.exp(Math.min(0, at - now) / FRESH_S);
    for (const member of members) {
      const { file } = member;
      freshness.set(file.family, (freshness.get(file.family) ?? 0) + freshnessOf(file));
      if (!member.isRequested) this.#predict(member, this.#evidenceOf(file), now);
    }
    const borrowed: Borrowed[] = [];
    for (const member of members) {
      if (member.isRequested) continue;
      const { file, orders, orderedAt } = member;
      const evidence = this.#evidenceOf(file);
      const forecast = this.#forecasts.get(file.family) ?? 0;
      const fresh = freshnessOf(file);
      member.share = fresh / (freshness.get(file.family) ?? fresh);
      member.clues = {
        family: member.share * forecast,
        predecessor: file.predecessor === undefined ? 0 : fresh * rateOf(file.predecessor),
        novelty: fresh * NOVELTY_RATE,
      };
      const rate = sumOf(weighted(member.clues, evidence));
      const later = Math.max(0, evidence.daily - forecast) * member.share * weightOf(evidence, 'family');
      const mayOrder =
        orders === 0 || (orders < ORDERS_MAX && now - orderedAt >= AGAIN_S * 4 ** (orders - 1));
      const dailyRate = rate + later;
      borrowed.push({ file, rate, dailyRate, isNegligible: dailyRate < NEGLIGIBLE_RATE, mayOrder });
    }
    return borrowed;
  }

  /** Returns undefined unless the file is new. */
  explain(key16: Key16): NewFileExplanation | undefined {
    const member = this.#members.get(key16);
    if (!member) return undefined;
    const { file, share, clues, isRequested } = member;
    const evidence = this.#evidenceOf(file);
    const rates = isRequested ? undefined : weighted(clues, evidence);
    return { ...this.#recordOf(file.family, evidence), family: file.family, at: file.at, share, rates };
  }

  records(): FamilyRecord[] {
    return [...this.#evidence].map(([family, evidence]) => this.#recordOf(family, evidence));
  }

  save(): SavedFamilies {
    return {
      at: this.#estimatedAt,
      families: structuredClone([...this.#evidence]),
      files: [...this.#members.values()].map(({ file, isRequested }) => [file.key16, file.at, isRequested]),
    };
  }

  /** Continues with the files that are new and the result of `save`. Without a valid one, all families learn anew. */
  restore(files: readonly NewFile[], saved: unknown): void {
    const parsed = v.safeParse(SAVED, saved);
    const known = new Map(parsed.success ? parsed.output.files.map((row) => [row[0], row]) : []);
    const wasSaved = ({ key16, at }: NewFile) => known.get(key16)?.[1] === at;
    for (const file of files.filter(wasSaved)) this.add(file);
    for (const member of this.#members.values()) member.isRequested ||= !!known.get(member.file.key16)?.[2];
    if (parsed.success) {
      this.#estimatedAt = parsed.output.at;
      for (const [family, evidence] of parsed.output.families) this.#evidence.set(family as Key16, evidence);
    }
    for (const file of files) this.add(file);
  }

  #recordOf(family: Key16, evidence: Evidence): FamilyRecord {
    const { index, files, requested } = evidence;
    const forecast = this.#forecasts.get(family) ?? 0;
    return {
      index: index as ResourceKey,
      files,
      requested,
      forecast,
      accuracy: weightOf(evidence, 'family'),
    };
  }

  #evidenceOf({ family, index }: NewFile): Evidence {
    return (
      this.#evidence.get(family) ?? {
        index,
        files: 0,
        requested: 0,
        actual: none(),
        predicted: none(),
        daily: 0,
      }
    );
  }

  /** Adds the first requests that the clues of a member have predicted since the last call. */
  #predict(member: Member, { predicted }: Evidence, now: number): void {
    const elapsed = Math.max(0, now - member.since);
    for (const clue of CLUES) predicted[clue] += member.clues[clue] * elapsed;
    member.since = Math.max(member.since, now);
  }

  #age(now: number): void {
    const elapsed = Math.max(0, now - this.#estimatedAt);
    this.#estimatedAt = now;
    const kept = 2 ** (-elapsed / EVIDENCE_S);
    const step = 1 - Math.exp(-elapsed / DAY_S);
    for (const [family, evidence] of this.#evidence) {
      evidence.daily += step * ((this.#forecasts.get(family) ?? 0) - evidence.daily);
      for (const clue of CLUES) {
        evidence.actual[clue] *= kept;
        evidence.predicted[clue] *= kept;
      }
    }
  }
}
