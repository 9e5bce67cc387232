import type { Overruled } from '../exceptions.ts';
import type { ClientResponse } from '../world/client.ts';
import { FRAGILE_HOST, type Settings } from './settings.ts';

/** Header fields by their names in lower case. */
export type Headers = Readonly<Record<string, string>>;

/** The request header that tells the origin which exchange it serves. */
export const EXCHANGE_ID = 'x-request-id';
/** The response header that tells the client which arrival has produced its response. */
export const ARRIVAL_ID = 'x-amz-request-id';

export interface Request {
  readonly method: string;
  readonly host: string;
  /** Path and query. */
  readonly target: string;
  readonly headers: Headers;
  readonly body: string;
  /** The user who has signed in on the connection, with this request or an earlier one. */
  readonly login?: string | undefined;
}

/** A complete response of an application. The origin's server applies ranges, conditions and HEAD to it. */
export interface Response {
  readonly status: number;
  readonly headers: Headers;
  readonly body: Buffer;
  /** The resources that a browser or player loads because of this response, or the public files of an index. */
  readonly names?: readonly Resource[];
  /** The indexes that this one lists. */
  readonly indexes?: readonly Resource[];
}

/** All that a response may depend on besides its request. */
export interface Moment {
  /** Virtual ms. */
  readonly now: number;
  /** Number of earlier requests for the resource. */
  readonly uses: number;
  /** Number of earlier changes of the resource. */
  readonly version: number;
}

export interface Resource {
  readonly kind: string;
  readonly host: string;
  /** Without a query, the resource answers all queries of its path. */
  readonly target: string;
  /** Must be pure, because the oracle calls it to learn what a client would have got. */
  readonly respond: (request: Request, moment: Moment) => Response;
  /** Time that the application computes before it responds, ms. */
  readonly thinkMs?: number;
  /** Interval of the events for which a long poll waits, ms. */
  readonly eventMs?: number;
  /** Whether the body repeats without a length or an end, as that of a radio. Its clients leave after a while. */
  readonly isEndless?: boolean;
  /** Whether unsafe requests change the resource. */
  readonly isWritable?: boolean;
  /** Number of requests of one PoP within two seconds, above which the server sends 429. */
  readonly rateLimit?: number;
  /** Whether the server resets the connection after it has read the first request. */
  readonly resets?: boolean;
  /** Whether the server sends a bare 304 if the file is not newer than If-Modified-Since. */
  readonly comparesDates?: boolean;
  /** Whether a base path or a rule keeps it from all clients, in each spelling. */
  readonly isClosed?: boolean;
  readonly isInFolder?: boolean;
  /** Whether its URL is a link that expires. */
  readonly isSigned?: boolean;
  /** Why it differs between clients, if a preset need not heed that. */
  readonly overruled?: Overruled;
}

/** A request of a client, and what became of it. Times are virtual ms. */
export interface Exchange {
  readonly id: string;
  readonly pop: number;
  readonly address: string;
  readonly resource: Resource;
  readonly request: Request;
  /** Further headers that the client has sent to mislead the origin. A PoP must keep them from it. */
  readonly forged: Headers;
  readonly startedAt: number;
  /** Infinite while the client waits. */
  endedAt: number;
  received?: ClientResponse | undefined;
  /** Whether the client has closed its connection before the end. */
  hasLeft?: boolean;
}

/** A request as the origin has received it. Times are virtual ms. */
export interface Arrival {
  readonly id: string;
  /** The PoP that Via names. */
  readonly pop: number;
  /** The PoP that has sent the request, if that is another one. */
  readonly shield: number | undefined;
  /** Undefined for a URL that the site does not have. */
  readonly resource: Resource | undefined;
  readonly request: Request;
  readonly sentAt: number;
  readonly at: number;
  /** Undefined if the connection was reset. */
  readonly response: Response | undefined;
  /** When the head of the response reached the PoP. */
  readonly answeredAt: number;
  /** Whether the connection was still open when the server had sent all of the response. */
  isDelivered?: boolean;
}

/** A message between PoPs that contains the token of a URL. */
export interface Mention {
  readonly token: string;
  readonly to: number;
  readonly protocol: string;
  readonly at: number;
}

/** A change of a resource at the origin, of which the cluster is told. Times are virtual ms. */
export interface Change {
  readonly resource: Resource;
  readonly at: number;
  /** The client's write that has caused it. Without one, the operator has changed the origin, and then purged. */
  readonly write?: Exchange | undefined;
  /** When all PoPs had acknowledged the purge. */
  purgedAt?: number;
}

/** The moment at which a PoP began to follow an edition of the rules, virtual ms. All begin with the first. */
export interface Activation {
  readonly pop: number;
  /** Index in `Settings.editions`. */
  readonly edition: number;
  readonly at: number;
}

/** The record of a run, which is all that the oracle sees. Each list is in the order of time. */
export interface History {
  readonly settings: Settings;
  /** Virtual ms. */
  readonly startedAt: number;
  readonly exchanges: Exchange[];
  readonly arrivals: Arrival[];
  readonly changes: Change[];
  readonly mentions: Mention[];
  readonly activations: Activation[];
  /** The verdicts of the rules in trial, at the end of the run. */
  readonly verdicts: string[];
}

/** Whether the origin of a request fails at some time between `start` and `end`. */
export function hasOutage(
  { settings, startedAt }: History,
  { host }: Request,
  start: number,
  end = start,
): boolean {
  const { from, to } = settings.outage;
  return host === FRAGILE_HOST && startedAt + from <= end && start < startedAt + to;
}

/** Returns when a change that is made `now` takes effect. The origin may already have responded in this millisecond. */
export const changeTime = (now: number): number => now + 0.5;

export const versionOf = ({ changes }: History, resource: Resource, now: number): number =>
  changes.filter((change) => change.resource === resource && change.at <= now).length;

/** Start of the random parts of URLs. It is long enough not to occur in hashes and signatures. */
export const TOKEN_PREFIX = 'zqxjk';
const TOKEN = new RegExp(`${TOKEN_PREFIX}[a-z]{8}`, 'g');

export const tokensIn = (text: string): string[] => text.match(TOKEN) ?? [];

/** Returns the user that a request signs in on its connection. */
export const loginOf = (headers: Headers): string | undefined =>
  /^(?:NTLM|Negotiate) (.+)/.exec(headers.authorization ?? '')?.[1];

export const pathOf = (target: string): string => target.replace(/\?.*/s, '');
