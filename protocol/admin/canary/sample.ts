import { SITES_MAX } from '../../cluster/charter/features.ts';
import type { RuleConditions } from '../../cluster/charter/rule.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import { Sampler } from '../../demand/sampler.ts';
import { type CountryOf, pairOf } from '../../sites/conditions.ts';

/** Requests per second that enter the sample, and the number that it keeps. */
export const SAMPLED_PER_SECOND = 40;
const SAMPLE_MAX = 4_000;
/** Maximum lengths of the parts of a sampled request, characters. */
const TARGET_MAX = 512;
const NAME_MAX = 64;
const VALUE_MAX = 160;
const HEADERS_MAX = 768;

/** Headers whose values are kept, because they are no credentials. Of a Referer, only the origin is. */
const PLAIN_HEADERS = /^(?:user-agent|accept(?:-language|-encoding)?|content-type|origin|sec-fetch-[a-z]+)$/;

/** A request, as far as rules can tell it from others, with what became of it. */
export interface SampledRequest {
  readonly method: string;
  readonly host: string;
  readonly target: string;
  readonly secure: boolean;
  /** Empty if it is unknown. */
  readonly address: string;
  readonly countryOf?: CountryOf | undefined;
  /** Header lines, `[name, value, …]`. */
  readonly raw: readonly string[];
  /** Status from the origin or a store; 0 if it is unknown, or the PoP has responded itself. */
  readonly status: number;
  /** Whether its response was, or could be, used for other clients too. */
  readonly isCacheable: boolean;
  /** Number of requests for which it stands. */
  readonly weight: number;
}

/**
 * Keeps some recent requests of a PoP in memory, to predict what a new charter would change. It has the names of
 * cookies, parameters and headers, but only the values of `PLAIN_HEADERS`.
 */
export class RequestSample {
  /** Set on a canary, whose responses do not reflect the charter in effect. */
  isPaused = false;
  countryOf: CountryOf | undefined;
  readonly #sampler = new Sampler(SAMPLED_PER_SECOND, evenlySpread());
  /** JSON, which is compact and shares no memory with the request. */
  readonly #kept: string[] = [];
  readonly #uncacheable = new BoundedMap<string, number>(8 * SITES_MAX);
  #next = 0;

  /** See `Sampler.weigh`. Call `keep` unless the result is 0. */
  weigh(now: number): number {
    return this.#sampler.weigh(now);
  }

  keep(request: SampledRequest): void {
    if (this.isPaused) return;
    this.#kept[this.#next] = JSON.stringify(withoutSecrets(request));
    this.#next = (this.#next + 1) % SAMPLE_MAX;
  }

  /** Counts responses that no other client can use. Unlike the number of hits, this does not depend on a warm cache. */
  countUncacheable(site: string, times = 1): void {
    this.#uncacheable.set(site, (this.#uncacheable.get(site) ?? 0) + times);
  }

  /** Returns the number of such responses since the start. */
  uncacheable(site: string): number {
    return this.#uncacheable.get(site) ?? 0;
  }

  requests(): SampledRequest[] {
    return this.#kept.map((text) => ({ ...JSON.parse(text), countryOf: this.countryOf }));
  }
}

/** Returns a request without the values that could be credentials. */
export const withoutSecrets = (request: SampledRequest): SampledRequest => ({
  ...request,
  method: request.method.slice(0, NAME_MAX),
  host: request.host.slice(0, TARGET_MAX),
  target: withoutValues(request.target.slice(0, TARGET_MAX)),
  raw: redacted(request.raw),
});

/** Returns a source of numbers from 0 to below 1 without a period: the multiples of the golden ratio. */
function evenlySpread(): () => number {
  let last = 0;
  return () => {
    last = (last + 0.618_033_988_749_895) % 1;
    return last;
  };
}

/** Text without `=` may be a token. */
const nameOf = (pair: string): string => (pair.includes('=') ? pairOf(pair)[0].slice(0, NAME_MAX) : '');

function withoutValues(target: string): string {
  const mark = target.indexOf('?');
  if (mark < 0) return target;
  const names = target.slice(mark + 1).split('&');
  return `${target.slice(0, mark)}?${names.map((pair) => `${nameOf(pair)}=`).join('&')}`;
}

function redacted(raw: readonly string[]): string[] {
  const lines: string[] = [];
  let room = HEADERS_MAX;
  for (let at = 0; at + 1 < raw.length && room > 0; at += 2) {
    const name = (raw[at] ?? '').slice(0, NAME_MAX).toLowerCase();
    // The pseudo-headers of HTTP/2 only repeat the method, the host and the target.
    if (name.startsWith(':')) continue;
    const value = keptValue(name, raw[at + 1] ?? '').slice(0, room);
    lines.push(name, value);
    room -= name.length + value.length;
  }
  return lines;
}

function keptValue(name: string, value: string): string {
  if (name === 'cookie')
    return value
      .split(';')
      .map((pair) => `${nameOf(pair)}=`)
      .join(';');
  if (name === 'referer') return /^https?:\/\/[^/@?#]+\//.exec(value)?.[0] ?? '';
  return PLAIN_HEADERS.test(name) ? value.slice(0, VALUE_MAX) : '';
}

/** Whether a rule tests a value that a sample lacks. */
export const testsHiddenValue = ({ query = [], cookie = [], header = [] }: RuleConditions): boolean =>
  [...query, ...cookie, ...header.filter((entry) => !isKept(pairOf(entry.replace(/^!/, ''))[0]))].some(
    (entry) => entry.includes('=') && !entry.endsWith('=*'),
  );

const isKept = (header: string): boolean =>
  /^referer$/i.test(header) || PLAIN_HEADERS.test(header.toLowerCase());
