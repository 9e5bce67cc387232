import { BoundedMap } from '../../protocol/bounded-map.ts';
import { type DemandRequest, type HorizonForecast, integral, type Ring } from './history.ts';

/** The result of fitting models to a series. It holds until another step of the series is complete. */
export interface Fitted extends Pick<HorizonForecast, 'model' | 'class' | 'relativeVariance'> {
  readonly curve: Ring;
}

/**
 * Maximum number of series in the cache: some 20 MB of six-hour curves, and 15 MB of the others. Each epoch reads its
 * series in the same order, so a cache with less room than they need would evict every curve before it is used.
 */
const ENTRIES = { seasonal: 50_000, short: 20_000 };

interface Entry {
  readonly signature: number;
  readonly fitted: Fitted;
}

/** Caches the curve of each series until its counts change, so that all epochs of an hour, or of a minute, share it. */
export class CurveMemo {
  readonly #entries = {
    seasonal: new BoundedMap<string, Entry>(ENTRIES.seasonal),
    short: new BoundedMap<string, Entry>(ENTRIES.short),
  };
  #minute = 0;

  /** Forgets the short-term curves of another minute. Their series have grown by a step, or are no longer forecast. */
  enter(minute: number): void {
    if (minute !== this.#minute) this.#entries.short.clear();
    this.#minute = minute;
  }

  /** `signature` must cover everything that `compute` depends on. */
  of(
    kind: keyof typeof ENTRIES,
    id: string,
    signature: number,
    compute: () => Fitted | undefined,
  ): Fitted | undefined {
    const known = this.#entries[kind].get(id);
    if (known?.signature === signature) return known.fitted;
    const fitted = compute();
    if (fitted) this.#entries[kind].set(id, { signature, fitted });
    return fitted;
  }
}

/** Reads the forecast for a request from a curve. */
export function forecastFrom(fitted: Fitted, { now, windowMs, horizonMs }: DemandRequest): HorizonForecast {
  const { model, relativeVariance, curve } = fitted;
  const next = integral(curve, now, now + windowMs);
  return {
    model,
    class: fitted.class,
    next,
    mean: integral(curve, now, now + horizonMs),
    relativeVariance,
    curve,
  };
}

/** Returns the FNV-1a hash of some rings and integers. */
export function signatureOf(rings: readonly Ring[], integers: readonly number[]): number {
  let hash = 0x811c9dc5;
  const mix = (value: number) => {
    hash = Math.imul(hash ^ (value >>> 0), 0x01000193);
    hash = Math.imul(hash ^ Math.floor(value / 0x1_0000_0000), 0x01000193);
  };
  for (const value of integers) mix(value);
  for (const { start, values } of rings) {
    mix(start);
    mix(values.length);
    // The first steps of a young cluster are estimates with fractions.
    for (const value of values) mix(1_001 * value);
  }
  return hash >>> 0;
}
