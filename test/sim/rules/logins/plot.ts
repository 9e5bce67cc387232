import type { Sizes } from '../../world/sizes.ts';
import type { Headers } from '../history.ts';

// A plot is a site with logins and all that happens to it, as plain data. It says nothing about the right responses. The
// same plot can be played on simulated PoPs, on real daemons and on nginx, and it stays valid if steps are left out.

/** The ways in which an origin recognizes a member. `tracker` is a cookie of an analytics service that names a person. */
export type Login = 'cookie' | 'tracker' | 'token' | 'key' | 'address' | 'link';
/**
 * What clients send besides logins. `lapsed` is a session cookie that the origin has forgotten, and `markup` a cookie
 * with HTML in it. With `crumbs`, each cookie has a line of its own, as in HTTP/2.
 */
export type Extra = 'analytics' | 'language' | 'app' | 'lapsed' | 'markup' | 'crumbs' | 'codings';
export type Fault = 'hang' | 'reset' | 'cut' | 'stall' | 429 | 500 | 503;

export interface Person {
  /** Unique in a plot, from 1 to 249. It is part of the address. */
  readonly id: number;
  /** All requests of a person go to this PoP, so no other one has a reason to know that person's secrets. */
  readonly pop: number;
  readonly has: readonly (Login | Extra)[];
}

/** The operator's settings for one page, as in TOML. Durations are whole seconds. */
export interface PageRule {
  readonly lifetime?: string;
  readonly staleIfError?: string;
  readonly stripCookies?: true;
  readonly bypass?: true;
  readonly compress?: true;
  readonly authorize?: 'origin';
  readonly ignore?: readonly ['set-cookie'];
  readonly key?: { readonly cookies: readonly string[] };
}

/** A limit for each client: of its rate, of its wrong attempts, or of the uses of a link. */
export interface Quota {
  readonly counts: 'requests' | 'refusals';
  readonly limit: number;
  readonly windowMs: number;
  /** The status beyond the limit. */
  readonly status: number;
}

export interface Page {
  readonly path: string;
  readonly logins: readonly Login[];
  /** The status for clients that the origin does not recognize. */
  readonly guestStatus: number;
  readonly guestHeaders: Headers;
  readonly memberHeaders: Headers;
  /** What is personal in a member's response, besides one header that always is. */
  readonly personal: readonly ('body' | 'set-cookie')[];
  /** Only the `own` ETag differs between people. All others follow from the version. */
  readonly etag: 'none' | 'weak' | 'common' | 'own';
  readonly hasDate: boolean;
  /** Whether a 304 lacks the directives and Vary, and a 206 lacks Last-Modified. */
  readonly isTerse: boolean;
  readonly hasRanges: boolean;
  readonly hasLength: boolean;
  readonly bytes: number;
  /** Time until the head, ms. */
  readonly thinkMs: number;
  /** Time between two pieces of the body, ms. */
  readonly pieceMs: number;
  /** The time at which all signed links expire, ms. */
  readonly linksExpireAt: number;
  readonly rule: PageRule;
  /** The preset that gives it a lifetime if its origin states none. */
  readonly preset?: 'static' | 'wordpress';
  /** Whether a gateway before the PoPs joins the cookies with commas. */
  readonly hasGateway?: boolean;
  /** The name of the session cookie; `session` by default. */
  readonly sessionName?: string;
  /** The age at which a session is replaced by its next request, ms. */
  readonly rotationMs?: number | undefined;
  readonly quota?: Quota | undefined;
  /** Whether the origin compresses the page for clients that accept gzip. */
  readonly hasGzip?: boolean;
  /** Whether each response that is plainly for one client names a picture that can be loaded once. */
  readonly hasPicture?: boolean;
}

export interface Visit {
  readonly type: 'visit';
  readonly person: Person;
  readonly method: 'GET' | 'HEAD' | 'POST' | 'PUT';
  /** The body of a POST or PUT. `text` goes to the page itself. */
  readonly form?: 'login' | 'logout' | 'text';
  readonly headers: Headers;
  /** The header in which the client sends the validator of its copy. With If-Range, it resumes a partial one. */
  readonly condition?: 'if-range' | 'if-none-match' | 'if-modified-since' | 'if-match' | undefined;
  /** Time for which the client stops reading after the first MiB, ms. */
  readonly pauseMs?: number | undefined;
  /** Time after which the client closes its connection, ms. */
  readonly leavesMs?: number | undefined;
}

export interface Purge {
  readonly type: 'purge';
  readonly pop: number;
  readonly by: 'prefix' | 'tag' | 'other tag';
  readonly isSoft: boolean;
}

export type Action =
  | Visit
  | Purge
  /** The page gets a new version, which may be `private` for all clients. */
  | { readonly type: 'edit'; readonly isPrivate?: boolean }
  /** From now on, guests get this status. With 200, the page is public. */
  | { readonly type: 'admit'; readonly guestStatus: number }
  /** From now on, the page takes this long until its head. */
  | { readonly type: 'slow'; readonly thinkMs: number }
  /** The origin ends all sessions of the page. */
  | { readonly type: 'forget' }
  /** The origin fails the next request for the page. */
  | { readonly type: 'fault'; readonly fault: Fault }
  /** The origin fails all requests for the page. */
  | { readonly type: 'outage'; readonly fault: Fault; readonly ms: number }
  /** The PoP loses power. */
  | { readonly type: 'kill'; readonly pop: number };

/** `at` counts from the start of the plot, ms. */
export type Step = Action & { readonly at: number; readonly page: Page };

export interface Plot {
  readonly seed: number;
  readonly pops: number;
  /** Keys of the site, as in TOML. No page has a type that `hls` or `vod` is meant for. */
  readonly site: {
    readonly shield: 'auto' | 'home' | 'off';
    readonly preset?: 'hls' | 'vod' | Page['preset'];
    readonly prefetch?: true;
  };
  /** The PoP that the allow list of the origin lacks. */
  readonly refusedPop: number | undefined;
  readonly hasOcean: boolean;
  readonly sizes: Sizes;
  readonly pages: readonly Page[];
  /** In the order of time. */
  readonly steps: readonly Step[];
}

export const hostOf = ({ seed }: Plot): string => `seed${seed}.test`;
export const siteIdOf = ({ seed }: Plot): string => `seed${seed}`;
export const tagOf = ({ path }: Page): string => path.replaceAll(/\W/g, '');

/** Returns the site of a plot as a table of the charter. */
export const siteTableOf = (plot: Plot, origin: string): Record<string, unknown> => ({
  id: siteIdOf(plot),
  hosts: [hostOf(plot)],
  origin,
  ...plot.site,
  rules: plot.pages
    .filter(({ rule }) => Object.keys(rule).length > 0)
    .map(({ path, rule }) => ({ path: [path], ...rule })),
});
