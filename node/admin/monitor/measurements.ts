import { AMOUNT_MAX, type PopReport } from '../../../protocol/admin/monitoring/messages.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import { OUTAGE_ADVICE } from '../../../protocol/sites/outages.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';
import { bytes } from '../../platform/terminal.ts';

const DAY_MS = 86_400_000;
/** Events within this time are listed as coming up, ms. */
const UPCOMING_MS = 30 * DAY_MS;
/** A TLS certificate that expires within this time is a problem, ms. */
const URGENT_MS = 2 * DAY_MS;
const FREE_BYTES_MIN = 64 * 2 ** 20;

/** Times are Unix ms. */
export interface Measured {
  readonly freeBytes: number | null;
  readonly certificates: readonly {
    readonly isTls: boolean;
    readonly name: string;
    readonly expiry: number;
  }[];
  /** Sites whose origin does not respond. */
  readonly downSites: readonly string[];
}

/** Reads the gauges of this PoP for each report. It keeps the result, so that `status` need not wait for the disk. */
export class Measurements {
  latest: Measured = { freeBytes: null, certificates: [], downSites: [] };
  readonly #metrics: Pick<MetricsRegistry, 'series'>;

  constructor(metrics: Pick<MetricsRegistry, 'series'>) {
    this.#metrics = metrics;
  }

  async take(): Promise<Measured> {
    const [[free], certificates, origins] = await Promise.all([
      this.#metrics.series('filesystem_avail_bytes'),
      this.#metrics.series('certificate_expiry_timestamp_seconds'),
      this.#metrics.series('origin_down_since_timestamp_seconds'),
    ]);
    this.latest = {
      // Some network file systems report exabytes.
      freeBytes: free ? Math.min(AMOUNT_MAX, free.value) : null,
      // Automatic certificates need no attention until an order fails, which is a problem of its own.
      certificates: certificates
        .filter(({ labels }) => labels.kind !== 'auto')
        .map(({ labels, value }) => ({
          isTls: labels.kind === 'tls',
          name: labels.name,
          expiry: Math.round(1000 * value),
        })),
      downSites: origins.filter(({ value }) => value > 0).map(({ labels }) => labels.site),
    };
    return this.latest;
  }
}

export function* measuredProblems(
  { freeBytes, certificates, downSites }: Measured,
  now: number,
): Iterable<Problem> {
  for (const site of downSites)
    yield problem(
      'ORIGIN_DOWN',
      `the origin of ${site} does not respond`,
      `Check the origin and the route to it. ${OUTAGE_ADVICE}`,
      site,
    );
  if (freeBytes !== null && freeBytes < FREE_BYTES_MIN) {
    const remedy = 'Free disk space, for example from logs, or lower `storage.budget`.';
    yield problem('FILE_SYSTEM_FULL', 'the file system is full', remedy);
  }
  for (const { name, expiry } of certificates.filter((one) => one.isTls && one.expiry < now + URGENT_MS)) {
    const state = expiry < now ? 'has expired' : 'expires within two days';
    yield problem('TLS_CERTIFICATE_EXPIRES', `the TLS certificate of ${name} ${state}`, renewal(true), name);
  }
}

/**
 * Returns when the certificates of this PoP expire and when its disk will be full, earliest first. `growth` is that of
 * other files in the file system, bytes per ms.
 */
export function upcomingOf(
  { freeBytes, certificates }: Measured,
  { name: pop, now }: { readonly name: string; readonly now: number },
  growth: number,
): PopReport['upcoming'] {
  const events = certificates.map(({ isTls, name, expiry }) => ({
    at: expiry,
    what: isTls ? `The TLS certificate of ${name} expires` : `The certificate of ${pop} expires`,
    detail: renewal(isTls),
  }));
  if (freeBytes !== null && growth > 0) {
    events.push({
      at: Math.round(now + freeBytes / growth),
      what: `${pop} runs out of disk space`,
      detail: `Other files there grow by ${bytes(Math.round(growth * DAY_MS))} per day.`,
    });
  }
  return events.filter(({ at }) => at > now && at < now + UPCOMING_MS).sort((a, b) => a.at - b.at);
}

const renewal = (isTls: boolean): string =>
  isTls ? 'Renew it, then send SIGHUP.' : 'Renew it with `presage keys renew --all`.';
