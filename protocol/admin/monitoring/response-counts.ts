import { SITES_MAX } from '../../cluster/charter/features.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import { addWaited, WAIT_NAMES, type Waited } from './waited.ts';

/** The site of a request whose host is in no site. */
export const NO_SITE = '';
/** Reported for a request whose client has left, as in nginx. It is never sent. */
export const CLIENT_LEFT = 499;

/**
 * Sums over responses. `redirects`, `clientErrors` and `serverErrors` are the classes 3xx without 304, 4xx without
 * `CLIENT_LEFT`, and 5xx. `hits` came from the store, `bytes` are those of bodies, and `waitMs` is the time to the first
 * byte, real ms. `revalidated` are the hits that first waited for the origin. The rest are the times by `WAITS`, real ms.
 * Only append to this list: reports and the history on disk keep its order.
 */
export const TALLIED = [
  'requests',
  'hits',
  'redirects',
  'clientErrors',
  'serverErrors',
  'bytes',
  'waitMs',
  'revalidated',
  ...WAIT_NAMES,
] as const;
export type ResponseTally = Record<(typeof TALLIED)[number], number>;

export const tallyOf = (value: (name: keyof ResponseTally, index: number) => number): ResponseTally => ({
  // A literal keeps the fields in the object, where a hit reaches them fastest.
  requests: value('requests', 0),
  hits: value('hits', 1),
  redirects: value('redirects', 2),
  clientErrors: value('clientErrors', 3),
  serverErrors: value('serverErrors', 4),
  bytes: value('bytes', 5),
  waitMs: value('waitMs', 6),
  revalidated: value('revalidated', 7),
  disk: value('disk', 8),
  client: value('client', 9),
  uplink: value('uplink', 10),
  quota: value('quota', 11),
  memory: value('memory', 12),
  processor: value('processor', 13),
  connection: value('connection', 14),
  origin: value('origin', 15),
  peer: value('peer', 16),
  collapsed: value('collapsed', 17),
  other: value('other', 18),
});

export const emptyTally = (): ResponseTally => tallyOf(() => 0);

export const sumOf = (tallies: readonly ResponseTally[]): ResponseTally =>
  tallyOf((name) => tallies.reduce((sum, tally) => sum + tally[name], 0));

/** Returns what each site has gained between two results of `ResponseCounts.read`. Omits sites without a request. */
export function talliesBetween(
  before: ReadonlyMap<string, ResponseTally>,
  after: ReadonlyMap<string, ResponseTally>,
): Map<string, ResponseTally> {
  const gained = new Map<string, ResponseTally>();
  for (const [site, now] of after) {
    const then = before.get(site) ?? emptyTally();
    if (now.requests > then.requests)
      gained.set(
        site,
        tallyOf((name) => Math.max(0, now[name] - then[name])),
      );
  }
  return gained;
}

/** Counts every response of a PoP since its start, by site. A site that has left the charter keeps its counts. */
export class ResponseCounts {
  readonly #sites = new BoundedMap<string, ResponseTally>(8 * SITES_MAX);

  /** `bytes` and `waitMs` are those of one of `times` equal responses. */
  add(site: string, status: number, isHit: boolean, bytes: number, waitMs: number, times = 1): void {
    const tally = this.#sites.get(site) ?? this.#begin(site);
    tally.requests += times;
    tally.bytes += times * bytes;
    tally.waitMs += times * waitMs;
    if (isHit) tally.hits += times;
    if (status < 300 || status === 304 || status === CLIENT_LEFT) return;
    if (status < 400) tally.redirects += times;
    else if (status < 500) tally.clientErrors += times;
    else tally.serverErrors += times;
  }

  addWaits(site: string, waited: Waited, times: number): void {
    addWaited(this.#sites.get(site) ?? this.#begin(site), waited, times);
  }

  countRevalidation(site: string): void {
    (this.#sites.get(site) ?? this.#begin(site)).revalidated += 1;
  }

  /** Returns a copy of the counts of all sites that had a request, and of `NO_SITE`. */
  read(): Map<string, ResponseTally> {
    return new Map([...this.#sites].map(([site, tally]) => [site, { ...tally }]));
  }

  /** Returns the sums over all sites. */
  total(): ResponseTally {
    return sumOf([...this.#sites.values()]);
  }

  #begin(site: string): ResponseTally {
    const tally = emptyTally();
    this.#sites.set(site, tally);
    return tally;
  }
}
