import { type OriginTls, OWN_HOST } from '../../../protocol/cluster/charter/origin-settings.ts';
import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { memoized } from '../../../protocol/core/memoized.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import type { OriginRequest, OriginResponse } from './origin.ts';

/** A server to which this PoP connects. */
export interface Server {
  /** Scheme, host and port. */
  readonly url: string;
  readonly tls?: OriginTls | undefined;
  /**
   * Set for a server that an origin has named, in a redirect, a challenge or a link. It may have a private address
   * only if the operator has `listed` its name.
   */
  readonly named?: 'listed' | 'unlisted' | undefined;
}

/** A request with the settings of its URL. */
export interface Routed extends OriginRequest {
  readonly settings: Settings;
  /** URLs in order of preference. */
  readonly origins: readonly string[];
  /** `Server.named` for these origins, if they are file hosts. */
  readonly named?: Server['named'];
}

/** A request as one server gets it. `host` is the value of Host, and `path` begins with `basePath`. */
export interface Attempt extends Routed {
  readonly server: Server;
  /** The path in the URL of the origin, without a final slash. */
  readonly basePath: string;
  /** The host that the client has requested. */
  readonly clientHost: string;
}

/** One duty on the way to the origin. Each wraps the next. */
export type Send<R extends Routed = Attempt> = (request: R) => Promise<OriginResponse>;

const NO_SERVER: Server = { url: '' };

export function routed(request: OriginRequest): Routed {
  const { site, host, path, settings = effectiveRulesOf(site, host, path).settings } = request;
  return copyOf(request, settings, settings.origin ?? [site.origin]);
}

/**
 * Names all properties, so that requests from all callers have one shape. A spread would take as long as the parser.
 */
function copyOf(
  request: OriginRequest & Pick<Routed, 'named'>,
  settings: Settings,
  origins: readonly string[],
) {
  return {
    site: request.site,
    method: request.method,
    path: request.path,
    host: request.host,
    headers: request.headers,
    body: request.body,
    upgrade: request.upgrade,
    isGrpc: request.isGrpc,
    isDispensable: request.isDispensable,
    onLate: request.onLate,
    fills: request.fills,
    trustsValidator: request.trustsValidator,
    isPassed: request.isPassed,
    signal: request.signal,
    signIn: request.signIn,
    network: request.network,
    stopwatch: request.stopwatch,
    queued: request.queued,
    attendance: request.attendance,
    interim: request.interim,
    settings,
    origins,
    named: request.named,
    server: NO_SERVER,
    basePath: '',
    clientHost: request.host,
  } satisfies Record<keyof Attempt, unknown>;
}

const partsOf = memoized((origin) => {
  const url = URL.parse(origin);
  if (!url) throw new PresageError('ORIGIN_UNREACHABLE', 'the `origin` of the site is no valid URL');
  return { url: url.origin, host: url.host, basePath: url.pathname.replace(/\/$/, '') };
});

/** Addresses a request to one of its origins. */
export function attemptAt(origin: string, request: Routed): Attempt {
  const { url, host, basePath } = partsOf(origin);
  const { settings, site } = request;
  const { originHost = (settings.origin ? undefined : site.originHost) ?? request.host, originTls } =
    settings;
  const attempt = copyOf(request, settings, request.origins);
  attempt.server = { url, tls: originTls, named: request.named };
  attempt.basePath = basePath;
  attempt.path = basePath + request.path;
  attempt.host = originHost === OWN_HOST ? host : originHost;
  return attempt;
}

/** Whether a request may be sent again after it has reached a server. */
export const isRepeatable = ({ method, body }: OriginRequest): boolean =>
  (method === 'GET' || method === 'HEAD') && !body;

/** Replaces all lines of a request header. */
export const withField = (attempt: Attempt, name: string, value: string): Attempt => ({
  ...attempt,
  headers: [...attempt.headers.filter(([other]) => other !== name), [name, value]],
});
