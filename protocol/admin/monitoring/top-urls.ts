import {
  CAUSE_MAX,
  RANKINGS,
  type Ranking,
  type SeenRequest,
  TOP_ROWS_MAX,
  TOP_SPAN_MAX_MS,
  type TopReport,
  type TopRequest,
  URL_SUMS,
  type UrlRow,
  type UrlSums,
} from './request-messages.ts';
import { CLIENT_LEFT } from './response-counts.ts';

const MINUTE_MS = 60_000;
/** Number of URLs at which the current minute is thinned out. */
const URLS_MAX = 4_000;
/** Number of leaders of each ranking that then stay, and that stay once the minute is over. */
const LEADERS = { current: 200, past: 50 };

/** One 5xx outranks any number of 4xx, of which scanners cause many. */
const SCORES: Readonly<Record<Ranking, (sums: UrlSums) => number>> = {
  requests: ({ requests }) => requests,
  bytes: ({ bytes }) => bytes,
  misses: ({ misses }) => misses,
  errors: ({ serverErrors, impaired, clientErrors }) =>
    serverErrors + impaired + clientErrors / (clientErrors + 1),
  time: ({ waitMs }) => waitMs,
};

/** Returns the rows that count in a ranking, highest first. */
export function ranked<Row extends UrlSums>(rows: Iterable<Row>, by: Ranking): Row[] {
  const score = SCORES[by];
  return [...rows].filter((row) => score(row) > 0).sort((a, b) => score(b) - score(a));
}

export const emptySums = (): UrlSums => ({
  requests: 0,
  bytes: 0,
  misses: 0,
  clientErrors: 0,
  serverErrors: 0,
  impaired: 0,
  waitMs: 0,
});

export function addSums(total: UrlSums, part: UrlSums): UrlSums {
  for (const name of URL_SUMS) total[name] += part[name];
  return total;
}

/** A host can move to another site, whose URLs other PoPs may know. */
export const rowKey = ({ site, url }: Pick<UrlRow, 'site' | 'url'>): string => `${site} ${url}`;

/** Adds a later row to that of the same URL. The cause of a 5xx is replaced only by that of another. */
export function addRow(rows: Map<string, UrlRow>, later: UrlRow): void {
  const key = rowKey(later);
  const row = rows.get(key);
  if (!row) {
    rows.set(key, { ...later });
    return;
  }
  if (later.serverErrors > 0 || row.serverErrors === 0) row.errorCause = later.errorCause ?? row.errorCause;
  row.missCause = later.missCause ?? row.missCause;
  addSums(row, later);
}

/** Whether a request with this cache result has waited for the origin or a peer. */
export const isMiss = (cache: string): boolean => cache !== 'hit' && cache !== 'stale' && cache !== 'none';

interface Minute {
  readonly start: number;
  rows: Map<string, UrlRow>;
  /** Sums by site, also of the URLs that were dropped. */
  readonly totals: Map<string, UrlSums>;
}

/**
 * The URLs, or the senders in their place, that led a ranking at this PoP, for each minute of the last hour. A URL that
 * is dropped loses its sums of that minute, so those of rare URLs are too low. Times are monotonic ms.
 */
export class TopUrls {
  /** Oldest first. */
  #minutes: Minute[] = [];

  /** Counts a request that stands for `weight` similar ones. For a ranking of senders, `url` is the sender. */
  add(request: SeenRequest, weight: number, now: number, url = request.url): void {
    const { site, status, cache, cause, bytes, waitMs, isImpaired } = request;
    const minute = this.#current(now);
    const isError = status >= 400 && status !== CLIENT_LEFT;
    const row = {
      site,
      url,
      requests: weight,
      bytes: weight * bytes,
      misses: isMiss(cache) ? weight : 0,
      clientErrors: isError && status < 500 ? weight : 0,
      serverErrors: status >= 500 ? weight : 0,
      impaired: isImpaired && !isError ? weight : 0,
      waitMs: weight * waitMs,
      errorCause: isError || isImpaired ? `${status} ${cause}`.slice(0, CAUSE_MAX) : null,
      missCause: isMiss(cache) && !isError ? cause : null,
    };
    addRow(minute.rows, row);
    minute.totals.set(site, addSums(minute.totals.get(site) ?? emptySums(), row));
    if (minute.rows.size >= URLS_MAX) minute.rows = leaders(minute.rows, LEADERS.current);
  }

  /** @param isShown whether the reader may know the URLs of a site */
  read({ by, site, match, spanMs }: TopRequest, isShown: (site: string) => boolean, now: number): TopReport {
    const rows = new Map<string, UrlRow>();
    const totals = emptySums();
    for (const minute of this.#within(spanMs, now)) {
      for (const [id, sums] of minute.totals) if (id === (site ?? id)) addSums(totals, sums);
      for (const row of minute.rows.values())
        if (row.site === (site ?? row.site) && row.url.includes(match) && isShown(row.site))
          addRow(rows, row);
    }
    return { rows: ranked(rows.values(), by).slice(0, TOP_ROWS_MAX), totals };
  }

  /** Returns how a URL fails, if most of its requests failed in the last minute that has any. */
  failureOf(site: string, url: string, now: number): string | undefined {
    const key = rowKey({ site, url });
    const row = this.#within(TOP_SPAN_MAX_MS, now)
      .findLast(({ rows }) => rows.has(key))
      ?.rows.get(key);
    return row?.errorCause && 2 * (row.clientErrors + row.serverErrors) > row.requests
      ? row.errorCause
      : undefined;
  }

  #within(spanMs: number, now: number): Minute[] {
    return this.#minutes.filter(({ start }) => start + MINUTE_MS > now - spanMs);
  }

  #current(now: number): Minute {
    const last = this.#minutes.at(-1);
    if (last && now < last.start + MINUTE_MS) return last;
    if (last) last.rows = leaders(last.rows, LEADERS.past);
    const minute = { start: now, rows: new Map(), totals: new Map() };
    this.#minutes = [...this.#within(TOP_SPAN_MAX_MS, now), minute];
    return minute;
  }
}

/** Keeps the first `count` rows of each ranking, and as many that the sites choose in turn, so that small ones have some. */
function leaders(rows: ReadonlyMap<string, UrlRow>, count: number): Map<string, UrlRow> {
  const kept = RANKINGS.flatMap((by) => {
    const all = ranked(rows.values(), by);
    const inTurn = [...Map.groupBy(all, ({ site }) => site).values()]
      .flatMap((own) => own.slice(0, count).map((row, place) => ({ row, place })))
      .sort((a, b) => a.place - b.place);
    return [...all.slice(0, count), ...inTurn.slice(0, count).map(({ row }) => row)];
  });
  return new Map(kept.map((row) => [rowKey(row), row]));
}
