import type { PopReport } from '../../protocol/monitoring/messages.ts';
import { bytes } from '../platform/terminal.ts';
import { asSentence } from './wording.ts';

const DAY_MS = 86_400_000;
/** Events within this time are listed as coming up, ms. */
const UPCOMING_MS = 30 * DAY_MS;
/** A certificate that expires within this time is a problem, ms. */
const URGENT_MS = 2 * DAY_MS;
const FREE_BYTES_MIN = 64 * 2 ** 20;

/** Measurements of this PoP. Times are Unix ms. */
export interface Condition {
  readonly name: string;
  readonly now: number;
  readonly ready: boolean;
  /** The problems that `status` shows, each as "problem: remedy". */
  readonly lacks: readonly string[];
  readonly freeBytes: number | null;
  /** Growth of other files in the file system, bytes per ms. */
  readonly growth: number;
  readonly certificates: readonly {
    readonly isTls: boolean;
    readonly name: string;
    readonly expiry: number;
  }[];
  /** Sites whose origin does not respond. */
  readonly downSites: readonly string[];
}

type Finding = Omit<PopReport['problems'][number], 'since'>;

/** Returns the problems of this PoP. They do not contain its name, so that equal ones of many PoPs can share a row. */
export function problemsOf({ now, ready, lacks, freeBytes, certificates, downSites }: Condition): Finding[] {
  const problems = downSites.map((site) => ({
    what: `the origin of ${site} does not respond`,
    effect: 'Requests fail unless a PoP has a response that may still be served.',
    remedy: 'Check the origin and the route to it.',
  }));
  if (freeBytes !== null && freeBytes < FREE_BYTES_MIN) {
    problems.push({
      what: 'the file system is full',
      effect: 'Little or nothing can be stored, so more clients wait for other PoPs or the origin.',
      remedy: 'Free disk space, for example from logs, or lower `storage.budget`.',
    });
  }
  for (const { isTls, name, expiry } of certificates.filter((one) => one.expiry < now + URGENT_MS)) {
    const state = expiry < now ? 'has expired' : 'expires within two days';
    problems.push({
      what: `${isTls ? `the TLS certificate of ${name}` : 'the PoP certificate'} ${state}`,
      effect: `${isTls ? 'Clients' : 'Other PoPs'} refuse to connect once it has expired.`,
      remedy: renewal(isTls),
    });
  }
  for (const lack of lacks) {
    const [what = lack, ...remedy] = lack.split(': ');
    problems.push({
      what,
      effect: ready ? 'Clients are still served.' : 'Not ready for new clients.',
      remedy: asSentence(remedy.join(': ') || 'if this lasts, run `presage doctor` there'),
    });
  }
  return problems;
}

/** Returns when the certificates of this PoP expire and when its disk will be full, earliest first. */
export function upcomingOf({
  name: pop,
  now,
  freeBytes,
  growth,
  certificates,
}: Condition): PopReport['upcoming'] {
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
  isTls
    ? 'Renew it, then send SIGHUP.'
    : 'Renew it with `presage keys renew NAME`, install it, and restart the PoP.';
