import { BoundedMap } from '../../core/bounded-map.ts';
import { UNAVAILABLE } from '../../core/origin-statuses.ts';
import { Lockout } from './lockout.ts';

// A share of errors says little, because a scanner can raise it at will. A site fails only if there is a witness that one
// client cannot be: several client networks, a change of the site, or an origin that answers nothing else.

/** Maximum number of remembered URLs of a site, and their maximum length. */
const PAGES_MAX = 32;
const PATH_LENGTH_MAX = 256;
/** Maximum number of origins of a site that are told apart. */
const ORIGINS_MAX = 8;
/** Once `PAGES_MAX` is reached, one URL is replaced in this time, so that the popular ones stay. Real ms, as below. */
const REPLACE_MS = 1_000;
/** Number of client networks, URLs or responses that are no accident. */
const SEVERAL = 3;
/** An error is evidence for this long. */
const LASTS_MS = 120_000;
/** URLs that work and URLs that fail are compared within this time before the last response. */
const COMPARED_MS = 10_000;
/** How long the origin must fail if only few clients and new URLs say so, and if it has just alternated. */
const WEAK_MS = 10_000;
const UNSTEADY_MS = 30_000;
/** Errors that depend on the request or its timing, whatever the state of the site. */
const IGNORED: ReadonlySet<number> = new Set([408, 412, 416, 429, 499]);

/** What has made an error response: the origin, a rule, or this PoP with an error code. */
export interface Cause {
  readonly status: number;
  readonly rule?: string | undefined;
  readonly code?: string | undefined;
}

/** An error response to GET or HEAD. */
export interface Failed extends Cause {
  readonly path: string;
  /** Identifies the client network. */
  readonly network: string;
  /** Whether the request was meant for the origin. */
  readonly isForwarded: boolean;
  /** Whether its rule has conditions that a client can choose to meet. */
  readonly isSelective?: boolean | undefined;
}

/** Errors in a row. Times are monotonic ms. */
interface Run {
  readonly since: number;
  at: number;
  last: Failed;
}

/** A URL that has worked. */
interface Page {
  /** Whether it has worked for a client with credentials or cookies, so that others may be refused. */
  readonly isPersonal: boolean;
  goodAt: number;
  run: Run | undefined;
}

/** Server errors without any other response of the origin in between. Each set stops growing at `SEVERAL`. */
interface Outage extends Run {
  /** Status of an outage that had ended just before. If it recurs, the origin alternates. */
  readonly before: number | undefined;
  responses: number;
  readonly paths: Set<string>;
  readonly pages: Set<string>;
  readonly networks: Set<string>;
  /** Networks that got only good responses in this time. */
  readonly spared: Set<string>;
}

export interface ObservedFailure extends Cause {
  /** Monotonic ms. */
  readonly since: number;
}

const addFew = (set: Set<string>, value: string): void => void (set.size < SEVERAL && set.add(value));
const failureOf = ({ last: { status, rule, code } }: Run, since: number): ObservedFailure => ({
  status,
  rule,
  code,
  since,
});

/** Evaluates the health of one site from the responses that its clients get. Times are monotonic ms. */
export class SiteEvidence {
  readonly #pages = new Map<string, Page>();
  /** When each network has last got an error for a URL that has worked. */
  readonly #networks = new BoundedMap<string, number>(SEVERAL);
  readonly #lockouts = new BoundedMap<string, Lockout>(ORIGINS_MAX);
  #outage: Outage | undefined;
  #ended: { readonly at: number; readonly status: number } | undefined;
  #replaceAt = 0;
  #goodAt = Number.NEGATIVE_INFINITY;
  #originGoodAt = Number.NEGATIVE_INFINITY;

  /** When a client has last got a response below 400. */
  get goodAt(): number {
    return this.#goodAt;
  }

  /** When the origin has last sent a response below 400. */
  get originGoodAt(): number {
    return this.#originGoodAt;
  }

  /** Records a response below 400. Returns whether the caller should `remember` its URL. */
  worked(path: string, network: string, isForwarded: boolean, now: number): boolean {
    this.#goodAt = now;
    if (isForwarded) {
      this.#originGoodAt = now;
      this.#endOutage(now);
    } else if (this.#outage && !this.#outage.networks.has(network)) addFew(this.#outage.spared, network);
    const page = this.#pages.get(path);
    if (!page) return now >= this.#replaceAt && path.length <= PATH_LENGTH_MAX;
    page.goodAt = now;
    page.run = undefined;
    return false;
  }

  remember(path: string, isPersonal: boolean, now: number): void {
    if (this.#pages.size === PAGES_MAX) {
      const usedAt = ({ run, goodAt }: Page) => run?.at ?? goodAt;
      const [oldest] = [...this.#pages].reduce((a, b) => (usedAt(b[1]) < usedAt(a[1]) ? b : a));
      this.#pages.delete(oldest);
      this.#replaceAt = now + REPLACE_MS;
    }
    this.#pages.set(path, { isPersonal, goodAt: now, run: undefined });
  }

  failed(last: Failed, now: number): void {
    const { status, path, network, isForwarded } = last;
    if (IGNORED.has(status)) return;
    const page = this.#pages.get(path);
    if (isForwarded && status < 500) this.#endOutage(now);
    else if (isForwarded) this.#extendOutage(last, page !== undefined, now);
    const isAboutClient = status < 500 && (last.rule === undefined || last.isSelective);
    if (!page || (page.isPersonal && isAboutClient)) return;
    page.run = { since: isCurrent(page.run, now) ? page.run.since : now, at: now, last };
    this.#networks.set(network, now);
  }

  /** Records a response that an origin has given to this PoP itself. */
  answered(origin: string, status: number, path: string, network: string, now: number): void {
    if (!this.#lockouts.has(origin)) this.#lockouts.set(origin, new Lockout());
    const lockout = this.#lockouts.get(origin);
    if (status < 400) lockout?.worked(now);
    else
      lockout?.failed(status, network, this.#pages.get(path)?.isPersonal === false ? path : undefined, now);
  }

  /** Returns how the site fails, if it does. Errors from before its last change say nothing about it. */
  failure(changedAt: number | undefined, now: number, movedAt?: number): ObservedFailure | undefined {
    const from = Math.max(now - LASTS_MS, changedAt ?? Number.NEGATIVE_INFINITY);
    return (
      this.#originFailure(from, now) ??
      this.#regression(from, changedAt) ??
      [...this.#lockouts.values()].map((one) => one.failure(from, movedAt)).find(Boolean)
    );
  }

  /** Number of failing URLs that can stand for the site. */
  get #enoughPages(): number {
    return Math.min(SEVERAL, Math.floor(this.#pages.size / 2) + 1);
  }

  #endOutage(now: number): void {
    if (!this.#outage) return;
    this.#ended = { at: now, status: this.#outage.last.status };
    this.#outage = undefined;
  }

  #extendOutage(last: Failed, isKnown: boolean, now: number): void {
    const outage: Outage = isCurrent(this.#outage, now)
      ? this.#outage
      : {
          since: now,
          at: now,
          last,
          before: this.#ended && now - this.#ended.at < WEAK_MS ? this.#ended.status : undefined,
          responses: 0,
          paths: new Set(),
          pages: new Set(),
          networks: new Set(),
          spared: new Set(),
        };
    this.#outage = Object.assign(outage, { at: now, last, responses: outage.responses + 1 });
    addFew(outage.paths, last.path.split('?', 1)[0]?.slice(0, PATH_LENGTH_MAX) ?? '');
    if (isKnown) addFew(outage.pages, last.path);
    addFew(outage.networks, last.network);
    outage.spared.delete(last.network);
  }

  /** The origin answers nothing but server errors. */
  #originFailure(from: number, now: number): ObservedFailure | undefined {
    const outage = this.#outage;
    if (!outage || outage.at < from || outage.responses < SEVERAL) return undefined;
    const { since, last, paths, pages, networks, spared, before } = outage;
    const isWidespread = networks.size >= SEVERAL;
    if (!isWidespread && spared.size > 0) return undefined;
    const isUnavailable = UNAVAILABLE.has(last.status);
    const hasNeverWorked = this.#pages.size === 0 && (isUnavailable || paths.has('/'));
    const isProven =
      hasNeverWorked ||
      pages.size >= (isUnavailable ? 1 : this.#enoughPages) ||
      (isWidespread && paths.size >= SEVERAL);
    if (!isProven && !(isUnavailable && paths.size >= SEVERAL)) return undefined;
    const [steadyMs, unsteadyMs] = [isProven ? 0 : WEAK_MS, isWidespread ? WEAK_MS : UNSTEADY_MS];
    return now - since >= (before === last.status ? unsteadyMs : steadyMs)
      ? failureOf(outage, since)
      : undefined;
  }

  /** Most URLs that have worked, and are still requested, now fail. */
  #regression(from: number, changedAt = Number.NEGATIVE_INFINITY): ObservedFailure | undefined {
    const pages = [...this.#pages.values()];
    const runs = pages.flatMap(({ run }) => (run && run.at >= from ? [run] : []));
    if (runs.length < this.#enoughPages) return undefined;
    const newest = runs.reduce((a, b) => (b.at > a.at ? b : a));
    const compared = Math.max(newest.at, this.#goodAt) - COMPARED_MS;
    const working = pages.filter(({ run, goodAt }) => !run && goodAt >= compared);
    if (runs.filter(({ at }) => at >= compared).length <= working.length) return undefined;
    const isWidespread = [...this.#networks.values()].filter((at) => at >= from).length >= SEVERAL;
    const { rule, isSelective } = newest.last;
    let isWitnessed = isWidespread || this.#originGoodAt < changedAt;
    // Operators block a crawler or a leaked file on purpose.
    if (isSelective) isWitnessed = isWidespread && this.#goodAt < changedAt;
    else if (rule !== undefined) isWitnessed = runs.length >= SEVERAL;
    return isWitnessed ? failureOf(newest, Math.min(...runs.map(({ since }) => since))) : undefined;
  }
}

const isCurrent = <R extends Run>(run: R | undefined, now: number): run is R =>
  run !== undefined && now - run.at <= LASTS_MS;
