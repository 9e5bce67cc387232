import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { type DemandRequest, endOf, type HorizonForecast, integral, type Ring } from './history.ts';

/** The result of fitting models to a series. It holds until another step of the series is complete. */
export interface Fitted extends Pick<HorizonForecast, 'model' | 'class' | 'relativeVariance'> {
  readonly curve: Ring;
}

/**
 * Maximum number of curves of one kind and step: some 20 MB of six-hour curves, and 15 MB of others. Each epoch reads
 * its series in the same order, so a cache with less room than they need would evict every curve before it is used.
 */
const ENTRIES = { seasonal: 50_000, short: 20_000, burst: 20_000 };
export type CurveKind = keyof typeof ENTRIES;

/** The curves that begin at the same time. */
interface CurveBucket {
  readonly start: number;
  readonly entries: BoundedMap<string, { readonly signature: number; readonly fitted: Fitted }>;
}

/** Caches the curve of a series until the ring to which it was fitted changes: usually, when a step is complete. */
export class CurveMemo {
  /** By kind, and by the length of a step. */
  readonly #buckets: Record<CurveKind, Map<number, CurveBucket>> = {
    seasonal: new Map(),
    short: new Map(),
    burst: new Map(),
  };

  /** `compute` must depend on nothing but the ring and the integers in `settings`. */
  of(
    kind: CurveKind,
    id: string,
    ring: Ring,
    settings: readonly number[],
    compute: () => Fitted | undefined,
  ): Fitted | undefined {
    const { entries } = this.#bucketOf(kind, ring);
    const signature = signatureOf(ring, settings);
    const known = entries.get(id);
    if (known?.signature === signature) return known.fitted;
    const fitted = compute();
    if (fitted) entries.set(id, { signature, fitted });
    return fitted;
  }

  /** Forgets the curves of another step. Their series have grown, or are no longer forecast. */
  #bucketOf(kind: CurveKind, ring: Ring): CurveBucket {
    const known = this.#buckets[kind].get(ring.stepMs);
    if (known?.start === endOf(ring)) return known;
    const bucket: CurveBucket = { start: endOf(ring), entries: new BoundedMap(ENTRIES[kind]) };
    this.#buckets[kind].set(ring.stepMs, bucket);
    return bucket;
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

/** Returns the FNV-1a hash of a ring and some integers. */
function signatureOf({ values }: Ring, integers: readonly number[]): number {
  let hash = 0x811c9dc5;
  const mix = (value: number) => {
    hash = Math.imul(hash ^ (value >>> 0), 0x01000193);
    hash = Math.imul(hash ^ Math.floor(value / 0x1_0000_0000), 0x01000193);
  };
  for (const value of integers) mix(value);
  mix(values.length);
  // The first steps of a young cluster are estimates with fractions.
  for (const value of values) mix(1_001 * value);
  return hash | 0;
}
