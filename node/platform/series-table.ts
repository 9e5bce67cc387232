import { SITES_MAX } from '../../protocol/cluster/charter/features.ts';
import type { Labels } from '../../protocol/core/ports/metrics.ts';

/** Maximum label combinations per metric. Further ones count as `other`, so external input cannot exhaust memory. */
const SERIES_MAX = 256;
/**
 * The same for metrics by site, whose labels come from the charter. All sites fit with all their statuses and cache
 * results, so bills are exact. Beyond it, only the site becomes `other`, so that ratios stay correct.
 */
const SITE_SERIES_MAX = 64 * SITES_MAX;
/** Maximum length of a label value. Longer values are truncated. */
const LABEL_LENGTH_MAX = 80;
const OTHER = 'other';

export interface MetricSeries<Value, L = Labels> {
  readonly labels: L;
  value: Value;
}

/** The series whose first label values are the path to this branch. */
interface Branch<Value> {
  readonly next: Map<string | undefined, Branch<Value>>;
  series?: MetricSeries<Value>;
}

/** The series of one metric. Finding a known one allocates nothing, because requests do that several times. */
export class SeriesTable<Value> {
  readonly all: MetricSeries<Value>[] = [];
  readonly #names: readonly string[];
  readonly #initial: () => Value;
  readonly #siteSeriesMax: number;
  readonly #root: Branch<Value> = { next: new Map() };

  /** @param names the names of the labels */
  constructor(names: readonly string[], initial: () => Value, siteSeriesMax = SITE_SERIES_MAX) {
    this.#names = names;
    this.#initial = initial;
    this.#siteSeriesMax = siteSeriesMax;
    this.clear();
  }

  of(labels: Labels): MetricSeries<Value> {
    return this.#find(labels) ?? this.#bounded(labels);
  }

  /** A metric without labels keeps its only series. */
  clear(): void {
    this.all.length = 0;
    this.#root.next.clear();
    if (this.#names.length === 0) this.#add({});
  }

  #find(labels: Labels): MetricSeries<Value> | undefined {
    let branch: Branch<Value> | undefined = this.#root;
    for (const name of this.#names) branch = branch?.next.get(labels[name]);
    return branch?.series;
  }

  #bounded(labels: Labels): MetricSeries<Value> {
    const cut = mapValues(labels, (value) => value.slice(0, LABEL_LENGTH_MAX));
    const isBySite = 'site' in labels;
    if (this.all.length < (isBySite ? this.#siteSeriesMax : SERIES_MAX))
      return this.#find(cut) ?? this.#add(cut);
    const other = isBySite ? { ...cut, site: OTHER } : mapValues(cut, () => OTHER);
    return this.#find(cut) ?? this.#find(other) ?? this.#add(other);
  }

  #add(labels: Labels): MetricSeries<Value> {
    let branch = this.#root;
    for (const name of this.#names)
      branch = branch.next.getOrInsertComputed(labels[name], () => ({ next: new Map() }));
    branch.series = { labels, value: this.#initial() };
    this.all.push(branch.series);
    return branch.series;
  }
}

const mapValues = (labels: Labels, change: (value: string) => string): Labels =>
  Object.fromEntries(Object.entries(labels).map(([name, value]) => [name, change(value)]));
