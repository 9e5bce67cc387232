import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { Key16, RegionId, SiteId } from '../../protocol/core/ids.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import type { DemandForecast, DemandRequest } from '../demand/history.ts';
import { countQuantile } from '../series/count-quantile.ts';
import { type SignalOutcome, SourceTrust, type SourceTrustRow } from './trust.ts';

/** A sign of rising demand for a resource, from outside the cluster. */
export interface DemandSignal {
  /** Such as `mastodon:example.social`. Each source earns its own trust. */
  readonly source: string;
  readonly key16: Key16;
  readonly site: SiteId;
  /** Above 0, on the source's own scale, such as the number of shares. */
  readonly strength: number;
  /** Demand time, ms. */
  readonly at: number;
  /** The region that the signal is about; undefined for all. */
  readonly region?: RegionId;
}

export interface SignalsOptions {
  /** The regions of the charter. */
  regions(): readonly RegionId[];
  /** How long a signal has an effect, ms of demand time. */
  horizonMs(): number;
}

/** Expected demand for a (resource, region) within a horizon from now. */
export type Expectation = (
  key16: Key16,
  region: RegionId,
) => {
  readonly requests: number;
  /** True if the region has not requested the resource yet. Then only the first request counts. */
  readonly first: boolean;
};

/** Maximum number of resources with active signals. The oldest are dropped. */
const KEYS_MAX = 20_000;
/** Maximum number of sources. Signals of further ones are rejected. */
const SOURCES_MAX = 64;
/** Maximum number of active signals per resource. */
const SIGNALS_PER_KEY_MAX = 8;
/** Maximum number of signals that are being evaluated, in total and per source. */
const EVALUATIONS_MAX = 20_000;
const EVALUATIONS_OF_SOURCE_MAX = 5_000;
/** Maximum number of regions in which one signal is evaluated. */
const REGIONS_MAX = 32;
/** Minimum of expected requests. A factor on 0 would have no effect. */
export const LEAST_EXPECTED = 0.05;
const MILLI_MAX = 0x7fff_ffff;

/** A forecast that is based on signals alone. */
export interface SignalledForecast extends DemandForecast {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly region: RegionId;
}

interface ActiveSignal {
  readonly source: string;
  readonly site: SiteId;
  strength: number;
  at: number;
  readonly region: RegionId | undefined;
}

/** One region of a signal that is being evaluated. */
interface RegionEvaluation extends SignalOutcome {
  /** The key16 and the region. */
  readonly series: string;
  readonly first: boolean;
  actual: number;
}

interface Evaluation {
  readonly source: string;
  readonly strength: number;
  readonly until: number;
  readonly regions: readonly RegionEvaluation[];
}

/**
 * The active signals, and the trust in their sources. Each signal is an experiment: the demand that was expected
 * without it is compared with actual demand. The more a source has improved forecasts, the more it can change them
 * (`SourceTrust`).
 */
export class Signals {
  readonly #options: SignalsOptions;
  readonly #sources = new Map<string, SourceTrust>();
  readonly #active = new BoundedMap<Key16, ActiveSignal[]>(KEYS_MAX);
  /** By source, key and region, in the order of their end. */
  readonly #evaluations = new Map<string, Evaluation>();
  readonly #evaluationsOf = new Map<string, number>();
  readonly #evaluationsBySeries = new Map<string, Set<RegionEvaluation>>();

  constructor(options: SignalsOptions) {
    this.#options = options;
  }

  /** Number of resources with signals. */
  get size(): number {
    return this.#active.size;
  }

  /** Adds a signal and starts to evaluate it. Returns false if it is invalid or there are too many sources. */
  add(signal: DemandSignal, now: number, expected: Expectation): boolean {
    const { source, key16, strength, region } = signal;
    if (!(strength > 0) || !Number.isFinite(strength)) return false;
    const trust = this.#trustIn(source);
    if (trust === undefined) return false;
    this.#activate(signal, now);
    const id = `${source} ${key16} ${region ?? ''}`;
    const open = this.#evaluationsOf.get(source) ?? 0;
    if (
      this.#evaluations.has(id) ||
      open >= EVALUATIONS_OF_SOURCE_MAX ||
      this.#evaluations.size >= EVALUATIONS_MAX
    )
      return true;
    const regions = region === undefined ? this.#options.regions().slice(0, REGIONS_MAX) : [region];
    const evaluations = regions.map((one): RegionEvaluation => {
      const { requests, first } = expected(key16, one);
      const usual = Math.max(LEAST_EXPECTED, requests);
      const claimed = trust.factor(strength, usual);
      return { series: key16 + one, first, expected: usual, claimed, actual: 0 };
    });
    this.#evaluations.set(id, {
      source,
      strength,
      until: now + this.#options.horizonMs(),
      regions: evaluations,
    });
    this.#evaluationsOf.set(source, open + 1);
    for (const one of evaluations)
      this.#evaluationsBySeries.getOrInsertComputed(one.series, () => new Set<RegionEvaluation>()).add(one);
    return true;
  }

  /** Adds the actual demand in a window of any PoP. */
  addActuals({ resources }: Pick<Summary, 'resources'>): void {
    if (this.#evaluations.size === 0) return;
    for (const { key16, regions } of resources) {
      for (const { region, count } of regions) {
        for (const evaluation of this.#evaluationsBySeries.get(key16 + region) ?? []) {
          evaluation.actual = evaluation.first ? 1 : evaluation.actual + count;
        }
      }
    }
  }

  /** Evaluates the signals whose horizon has passed, and deletes those that are no longer active. */
  evaluate(now: number): void {
    for (const [id, evaluation] of this.#evaluations) {
      if (evaluation.until > now) break;
      this.#close(id, evaluation);
      this.#sources.get(evaluation.source)?.record(evaluation.strength, evaluation.regions);
    }
    for (const [key16, signals] of this.#active) {
      const left = signals.filter(({ at }) => now - at < this.#options.horizonMs());
      if (left.length === signals.length) continue;
      if (left.length === 0) this.#active.delete(key16);
      else signals.splice(0, signals.length, ...left);
    }
  }

  /** Ends all signals without judging their sources. */
  abandon(): void {
    for (const [id, evaluation] of this.#evaluations) this.#close(id, evaluation);
    this.#active.clear();
  }

  /**
   * The factor by which signals raise `expected`, the requests expected within the horizon; 1 or more. With several
   * sources, the highest factor counts and not their product, because they report the same event.
   */
  uplift(key16: Key16, region: RegionId, now: number, expected: number): number {
    let most = 1;
    for (const signal of this.#active.get(key16) ?? []) {
      if (signal.region !== undefined && signal.region !== region) continue;
      const age = Math.max(0, now - signal.at);
      const source = this.#sources.get(signal.source);
      if (source === undefined || age >= this.#options.horizonMs()) continue;
      const usual = Math.max(LEAST_EXPECTED, expected);
      // The forecast already includes the requests since the signal, so its effect fades.
      const left = 1 - age / this.#options.horizonMs();
      most = Math.max(most, 1 + source.trust * left * (source.factor(signal.strength, usual) - 1));
    }
    return most;
  }

  /**
   * Forecasts from signals alone, for regions that have no other forecast. So content can be replicated before a client
   * requests it.
   */
  forecasts(
    { now, windowMs, level }: Pick<DemandRequest, 'now' | 'windowMs' | 'level'>,
    isForecast: (id: string) => boolean,
  ): SignalledForecast[] {
    const regions = this.#options.regions();
    return [...this.#active].flatMap(([key16, signals]) =>
      regions.flatMap((region): SignalledForecast[] => {
        const id = key16 + region;
        const [signal] = signals;
        const factor = this.uplift(key16, region, now, 0);
        if (signal === undefined || factor === 1 || isForecast(id)) return [];
        const requests = factor * LEAST_EXPECTED;
        const mean = Math.round(1000 * requests);
        return [
          {
            id,
            key16,
            region,
            site: signal.site,
            model: 'signals',
            class: 'new',
            next: Math.round((mean * windowMs) / this.#options.horizonMs()),
            mean,
            upper: Math.max(mean, 1000 * countQuantile(requests, requests, level)),
          },
        ];
      }),
    );
  }

  /** Returns the forecast raised by signals. */
  applyUplift(forecast: DemandForecast, key16: Key16, region: RegionId, now: number): DemandForecast {
    const factor = this.uplift(key16, region, now, forecast.mean / 1000);
    if (factor === 1) return forecast;
    const raised = (value: number) => Math.min(MILLI_MAX, Math.round(value * factor));
    const { next, mean, upper } = forecast;
    return { ...forecast, next: raised(next), mean: raised(mean), upper: raised(upper) };
  }

  /** The accuracy of each source, sorted by name. */
  rows(): SignalRow[] {
    return [...this.#sources]
      .map(([source, trust]) => ({ source, ...trust.row, open: this.#evaluationsOf.get(source) ?? 0 }))
      .sort((a, b) => (a.source < b.source ? -1 : 1));
  }

  /** The trust in all sources, for the database. Active signals are not stored. */
  snapshot(): unknown {
    return [...this.#sources].map(([source, trust]) => [source, trust.snapshot()]);
  }

  /** Restores a snapshot. Skips invalid rows. */
  restore(saved: unknown): void {
    if (!Array.isArray(saved)) return;
    for (const row of saved) {
      if (Array.isArray(row) && typeof row[0] === 'string') this.#trustIn(row[0])?.restore(row[1]);
    }
  }

  #activate({ source, key16, site, strength, region }: DemandSignal, now: number): void {
    const signals = this.#active.get(key16) ?? [];
    const known = signals.find((one) => one.source === source && one.region === region);
    if (known !== undefined) {
      known.strength = Math.max(known.strength, strength);
      known.at = now;
    } else signals.push({ source, site, strength, at: now, region });
    if (signals.length > SIGNALS_PER_KEY_MAX) signals.shift();
    this.#active.set(key16, signals);
  }

  /** Undefined for a new source if there are too many. */
  #trustIn(source: string): SourceTrust | undefined {
    const known = this.#sources.get(source);
    if (known !== undefined || this.#sources.size >= SOURCES_MAX) return known;
    const trust = new SourceTrust();
    this.#sources.set(source, trust);
    return trust;
  }

  #close(id: string, evaluation: Evaluation): void {
    this.#evaluations.delete(id);
    this.#evaluationsOf.set(evaluation.source, (this.#evaluationsOf.get(evaluation.source) ?? 1) - 1);
    for (const one of evaluation.regions) {
      const others = this.#evaluationsBySeries.get(one.series);
      others?.delete(one);
      if (others?.size === 0) this.#evaluationsBySeries.delete(one.series);
    }
  }
}

export interface SignalRow extends SourceTrustRow {
  readonly source: string;
  /** Number of signals that are being evaluated. */
  readonly open: number;
}
