import { widenSums } from '../../core/legacy/traffic-row.ts';
import { FIGURES, type Figures, figuresOf } from './messages.ts';

/** Resolutions, finest first: 15 minutes, 6 hours, 24 hours and 7 days. */
const WEEK = { stepMs: 3_600_000, length: 168 };
const RINGS = [
  { stepMs: 5_000, length: 180 },
  { stepMs: 60_000, length: 360 },
  { stepMs: 600_000, length: 144 },
  WEEK,
];
type Ring = typeof WEEK;

/** Shortest time that `read` returns, ms. */
const SPAN_MIN_MS = 60_000;
/** Maximum number of values that `requests` returns. */
const POINTS_MAX = 60;
/** Name of the sum of all PoPs. */
const CLUSTER = '';
const WIDTH = 1 + FIGURES.length;

/** One step of one ring. */
export interface TrafficBucket {
  /** Time of its first sample, Unix ms. */
  readonly first: number;
  readonly names: string[];
  /** For each name: the time with samples, ms, then rate × time for each figure. */
  readonly sums: number[];
}

export type ByteTotals = Pick<Figures, 'sentBytes' | 'originBytes' | 'peerBytes'>;

/** The rates of each PoP and of the cluster, in a fixed number of buckets. Older times have longer steps. */
export class TrafficHistory {
  readonly #buckets: Map<string, TrafficBucket>;

  constructor(saved: Iterable<readonly [string, TrafficBucket]> = []) {
    this.#buckets = new Map(
      Array.from(saved, ([key, one]) => [
        key,
        { ...one, sums: widenSums(one.sums, one.names.length, WIDTH) },
      ]),
    );
  }

  /** Records rates, by name of the PoP, for a period. Returns the buckets to save, whose keys repeat over time. */
  add(from: number, to: number, pops: ReadonlyMap<string, Figures>): [string, TrafficBucket][] {
    const total = figuresOf((name) => [...pops.values()].reduce((sum, rates) => sum + rates[name], 0));
    const changed: [string, TrafficBucket][] = [];
    for (const ring of RINGS) {
      for (let at = from; at < to;) {
        const step = Math.floor(at / ring.stepMs);
        const end = Math.min(to, (step + 1) * ring.stepMs);
        const bucket = this.#find(ring, step) ?? { first: at, names: [], sums: [] };
        for (const [name, rates] of [[CLUSTER, total] as const, ...pops])
          addTo(bucket, name, rates, end - at);
        this.#buckets.set(keyOf(ring, step), bucket);
        changed.push([keyOf(ring, step), bucket]);
        at = end;
      }
    }
    return changed;
  }

  /** Returns the mean rates of a PoP or the cluster. A history that is shorter than `spanMs` gets finer steps. */
  read(pop: string | undefined, spanMs: number, now: number) {
    const { start, stepMs, buckets } = this.#select(spanMs, now);
    const steps = buckets.map((bucket) => {
      const mean = meansOf(bucket, pop ?? CLUSTER);
      return mean ? figuresOf((_, index) => mean(index)) : null;
    });
    return { start, stepMs, steps, totals: this.totals(pop, spanMs, now) };
  }

  /** Returns the bytes to clients and from outside. It omits the steps of a release that did not count the former. */
  totals(pop: string | undefined, spanMs: number, now: number): ByteTotals {
    const totals = { sentBytes: 0, originBytes: 0, peerBytes: 0 };
    for (const bucket of this.#select(spanMs, now).buckets) {
      const offset = WIDTH * (bucket?.names.indexOf(pop ?? CLUSTER) ?? -1);
      const sums = figuresOf((_, index) => (bucket?.sums[offset + 1 + index] ?? 0) / 1000);
      if (sums.sentBytes === 0 && sums.plainOriginBytes > 0) continue;
      totals.sentBytes += Math.round(sums.sentBytes);
      totals.originBytes += Math.round(sums.originBytes);
      if (pop !== undefined) totals.peerBytes += Math.round(sums.peerBytes);
    }
    return totals;
  }

  /** Returns a function that sums the figures of a PoP, or of the cluster, over a span. */
  sums(spanMs: number, now: number): (pop: string | undefined) => ReturnType<typeof figuresOf> {
    const { buckets } = this.#select(spanMs, now);
    return (pop) => {
      const offsets = buckets.map((bucket) => WIDTH * (bucket?.names.indexOf(pop ?? CLUSTER) ?? -1));
      return figuresOf((_, index) =>
        buckets.reduce((sum, bucket, at) => sum + (bucket?.sums[offsets[at]! + 1 + index] ?? 0) / 1000, 0),
      );
    };
  }

  /** Returns a function that reads only the request rates of a PoP. It is fast enough to call for all PoPs. */
  requests(spanMs: number, now: number): (pop: string) => (number | null)[] {
    const { buckets } = this.#select(spanMs, now);
    const index = FIGURES.indexOf('requests');
    const stride = Math.ceil(buckets.length / POINTS_MAX);
    const sample = buckets.filter((_, step) => (buckets.length - 1 - step) % stride === 0);
    return (pop) => sample.map((bucket) => meansOf(bucket, pop)?.(index) ?? null);
  }

  #select(spanMs: number, now: number) {
    let oldest = now - SPAN_MIN_MS;
    for (const { first } of this.#buckets.values()) oldest = Math.min(oldest, first);
    const shownMs = Math.min(spanMs, now - oldest);
    const ring = RINGS.find(({ stepMs, length }) => stepMs * length >= shownMs) ?? WEEK;
    const length = Math.min(ring.length, Math.ceil(shownMs / ring.stepMs) + 1);
    const firstStep = Math.floor(now / ring.stepMs) - length + 1;
    const buckets = Array.from({ length }, (_, index) => this.#find(ring, firstStep + index));
    return { start: firstStep * ring.stepMs, stepMs: ring.stepMs, buckets };
  }

  #find(ring: Ring, step: number): TrafficBucket | undefined {
    const bucket = this.#buckets.get(keyOf(ring, step));
    return bucket && Math.floor(bucket.first / ring.stepMs) === step ? bucket : undefined;
  }
}

const keyOf = ({ stepMs, length }: Ring, step: number): string => `${stepMs}/${step % length}`;

function addTo({ names, sums }: TrafficBucket, name: string, rates: Figures, ms: number): void {
  if (!names.includes(name)) names.push(name);
  const offset = WIDTH * names.indexOf(name);
  for (const [index, rate] of [1, ...FIGURES.map((figure) => rates[figure])].entries())
    sums[offset + index] = (sums[offset + index] ?? 0) + rate * ms;
}

function meansOf(bucket: TrafficBucket | undefined, name: string): ((figure: number) => number) | undefined {
  const offset = WIDTH * (bucket?.names.indexOf(name) ?? -1);
  const ms = bucket?.sums[offset];
  return ms ? (figure) => (bucket.sums[offset + 1 + figure] ?? 0) / ms : undefined;
}
