/** Upper bounds of the buckets, seconds. They cover everything from a DNS response to a slow download. */
const BOUNDS = [
  0.00001, 0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60,
];

/** Durations by bucket. Unlike the histogram of prom-client, it can add many observations in one step. */
export class Histogram {
  readonly #buckets = [...BOUNDS, Number.POSITIVE_INFINITY].map((bound) => ({ bound, count: 0, sum: 0 }));

  add(seconds: number, times = 1): void {
    for (const bucket of this.#buckets) {
      if (seconds > bucket.bound) continue;
      bucket.count += times;
      bucket.sum += seconds * times;
      return;
    }
  }

  /** Returns the mean and count of each used bucket. Adding them to another histogram merges the two. */
  means(): (readonly [seconds: number, times: number])[] {
    return this.#buckets
      .filter(({ count }) => count > 0)
      .map(({ bound, count, sum }) => [Math.min(bound, sum / count), count]);
  }

  /** Returns the samples in the text format of Prometheus. `labels` has the form `a="1",b="2"`, or is empty. */
  text(name: string, labels: string): string {
    let [text, count, sum] = ['', 0, 0];
    for (const bucket of this.#buckets) {
      count += bucket.count;
      sum += bucket.sum;
      const bound = Number.isFinite(bucket.bound) ? bucket.bound : '+Inf';
      text += `${name}_bucket{le="${bound}"${labels && `,${labels}`}} ${count}\n`;
    }
    const selector = labels && `{${labels}}`;
    return `${text}${name}_sum${selector} ${sum}\n${name}_count${selector} ${count}\n`;
  }
}
