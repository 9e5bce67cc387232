import { SITES_MAX } from '../../cluster/charter/features.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import { hash32 } from '../../core/math/rendezvous.ts';
import { queryOf } from '../../sites/actions.ts';
import { withoutQuery } from '../../sites/effective-rules.ts';
import { patternOf } from '../advice/path-pattern.ts';
import { type SampledRequest, withoutSecrets } from '../canary/sample.ts';

/** Maximum number of requests of one kind for a site, and for all sites together. */
const KIND_MAX = 48;
const ALL_MAX = 8_192;
/** Maximum lengths of a whole target and of a header of a response, characters. */
const TARGET_MAX = 512;
const VALUE_MAX = 160;
/** Number of queries that are kept for a pattern, because `?page=1` alone does not show that `page` matters. */
const QUERIES = 4;
/** The headers with which an origin says whether a response may be shared. */
const VERDICT = /^(?:(?:cdn-)?cache-control|surrogate-control|expires|set-cookie|vary|content-type)$/;
const KINDS = ['shareable', 'unshareable', 'refused'] as const;

type Fields = readonly (readonly [name: string, value: string])[];

/** A request of a rehearsal. */
export interface Play extends SampledRequest {
  /** Whether it stands for a client that passes all guards of the rules. */
  readonly isWelcome?: boolean;
  /** Whether any client may have its response. Only then is the target whole, and may be fetched. */
  readonly isShareable?: boolean;
  /** What the origin has said about sharing the response. */
  readonly verdict?: Fields | undefined;
  /** Set if no client has sent it. Says what it has besides its URL, such as `with the cookie session`. */
  readonly derived?: string;
}

export const urlOf = ({ secure, host, target }: Play): string =>
  `${secure ? 'https' : 'http'}://${host}${target}`;

/** Returns a text that is equal for similar requests. */
export function shapeOf({ method, host, target }: Play): string {
  const { folder, ending } = patternOf(withoutQuery(target));
  return [method, host, folder, ending, queryOf(target).replace(/=[^&]*/g, '')].join(' ');
}

/**
 * Keeps the latest request of each pattern for each site, in memory. Unlike a sample, it is not displaced by a busy site,
 * a popular file or a scanner.
 */
export class KnownUrls {
  /** JSON, which shares no memory with the request. */
  readonly #kinds = new BoundedMap<string, Map<number, string>>(KINDS.length * SITES_MAX);

  /** @param whole path and query of the cache key, if the response is shareable */
  keep(site: string, request: SampledRequest, whole?: string, response?: Fields): void {
    const isShareable = whole !== undefined && whole.length <= TARGET_MAX;
    const hasWorked = request.status > 0 && request.status < 400;
    const name = `${site} ${hasWorked ? KINDS[isShareable ? 0 : 1] : 'refused'}`;
    const kept = this.#kinds.get(name) ?? new Map<number, string>();
    this.#kinds.set(name, kept);
    const verdict = response
      ?.filter(([field]) => VERDICT.test(field))
      .slice(0, 16)
      .map(([field, value]) => [field, field === 'set-cookie' ? '' : value.slice(0, VALUE_MAX)] as const);
    const play = {
      ...withoutSecrets(request),
      ...(isShareable ? { target: whole, isShareable } : { verdict }),
    };
    const place = hash32(`${shapeOf(play)} ${hash32(queryOf(play.target)) % QUERIES}`);
    // HTTP threads report no headers of a response.
    if (!isShareable && !verdict && kept.has(place)) return;
    kept.delete(place);
    kept.set(place, JSON.stringify(play));
    for (const oldest of kept.keys()) {
      if (kept.size <= Math.min(KIND_MAX, ALL_MAX / this.#kinds.size)) break;
      kept.delete(oldest);
    }
  }

  /** The newest of each kind come first. */
  of(site: string): Play[] {
    return KINDS.flatMap((kind) => [...(this.#kinds.get(`${site} ${kind}`)?.values() ?? [])].reverse()).map(
      (text) => JSON.parse(text),
    );
  }
}
