// The world `crowds`: clients of several networks overlap on small and large files at up to 30 PoPs, while files
// change, origins break, and memory, files and processor time run short. A seed draws a *plot* (`draw/`), which is plain
// data. `simulation.ts` plays it, and `oracles/` judges the history of what clients and origins have seen.

export const KIB = 1024;
export const MIB = 1024 * KIB;

export const HOST = 'crowds.example';
export const SERVERS = {
  own: 'http://own.example',
  /** `Setup.second` names its part. */
  second: 'http://second.example',
  /** It takes the place of `own` after a move. */
  moved: 'http://moved.example',
  /** It has the pages if the files are in a folder, and never fails. */
  main: 'http://main.example',
} as const;
export type ServerName = keyof typeof SERVERS;

export type Member = 'ann' | 'bob';
export type Person = Member | 'guest';

/** A kind of file. Each of its *copies* has its own URL and bytes. Only the copy 0 ever changes. */
export interface File {
  readonly size: number;
  readonly extension: 'zip' | 'mp4' | 'png';
  /** `kept` is a strong ETag that survives a write, as one made of the size and the second does. */
  readonly validator: 'strong' | 'kept' | 'date' | 'weak' | 'unquoted' | 'none';
  /** Seconds, or what the origin says instead. */
  readonly lifetime: number | 'unstated' | 'no-store';
  readonly hasRanges: boolean;
  readonly isChunked: boolean;
  /** Whether each change makes it longer. */
  readonly grows: boolean;
  /**
   * What members get.
   * - `public`: the same as guests.
   * - `keyed`: their own bytes, with the headers that guests get. `private` and `varied` say so in a header.
   * - `preview`: the same bytes, of which guests get only the start, and then 403.
   * - `hidden`: the file, while guests get 404.
   * - `office`: the same as guests, which is 403 outside the networks of the office.
   */
  readonly audience: 'public' | 'keyed' | 'private' | 'varied' | 'preview' | 'hidden' | 'office';
  /** The servers that have it. A mirror has other bytes under the same name, with the same length and date. */
  readonly place: 'own' | 'second' | 'both';
  /** The SHA-256 by which the URLs of a layer name it. All its copies have the same bytes, which never change. */
  readonly digest?: string;
}

export interface Limits {
  readonly bytesPerSecond?: number;
  readonly concurrency?: number;
  readonly requestsPerMinute?: number;
  readonly bytesPerHour?: number;
}

/** The cluster, the site and its origins. A setting that is absent has the shipped value. */
export interface Setup {
  readonly pops: number;
  /** One-way delay between PoPs, ms. */
  readonly popMs: number;
  /** One-way delay of each PoP to the origins, ms. */
  readonly originMs: readonly number[];
  /** Time for a MiB between two PoPs, ms. */
  readonly chunkMs: number;
  /** A PoP that never reaches the origins. */
  readonly cutOff?: number;
  /** A PoP that relays wrong bytes, or only heartbeats. */
  readonly badRelay?: { readonly pop: number; readonly how: 'lies' | 'crawls' };
  readonly originBytesPerMs: number;
  readonly thinkMs: number;
  readonly keepsAlive: boolean;
  /** Responses that the origins send to one client address at a time, as with `limit_conn` of nginx. */
  readonly responsesPerClient?: number;
  /** A spare for failover, a mirror after a 404, the target of redirects, or a file host. */
  readonly second?: 'spare' | 'mirror' | 'redirect' | 'file host';
  /** Whether the files are in a folder, whose origin is the own server. */
  readonly hasFolder?: true;
  /** The header in which members identify themselves. */
  readonly credential: 'x-api-key' | 'authorization' | 'cookie';
  /** The limits of the rule for all files but the pages. They count for each client. */
  readonly limits: Limits;
  /** Further keys of the site, as in TOML. */
  readonly site: {
    readonly shield?: 'home' | 'off';
    readonly lifetime?: '1h';
    readonly preset?: 'static' | 'wordpress';
    readonly staleIfError?: '1h';
    readonly originTimeout?: '10s';
    readonly harmlessHeaders?: readonly ['x-device'];
  };
  readonly budgetBytes?: number;
  readonly originConnections?: number;
  readonly audit?: number;
  readonly ownRequests?: 'off';
}

/** One request of a visit. */
export interface Read {
  /** Time since the end of the previous one, ms. */
  readonly afterMs: number;
  readonly method?: 'HEAD';
  /** `end` is exclusive, and absent in an open range. */
  readonly range?: { readonly start: number; readonly end?: number };
  /** The header in which the client repeats the validator of its previous response. */
  readonly condition?: 'if-range' | 'if-none-match';
  readonly pause?: { readonly afterBytes: number; readonly ms: number };
  readonly leaves?: { readonly afterBytes: number } | { readonly afterMs: number };
  /** Time without a byte after which the client leaves, ms. */
  readonly patienceMs?: number;
}

/** Clients that send the same requests, each one after the other. */
export interface Visit {
  readonly type: 'visit';
  readonly pop: number;
  readonly file: number;
  readonly person: Person;
  /** A header that changes no response. */
  readonly extra?: 'x-device' | 'analytics';
  readonly clients: number;
  /** Time between the arrivals of two clients, ms. */
  readonly apartMs: number;
  /** The number of the first client, and of the networks over which they are spread. */
  readonly client: number;
  readonly networks: number;
  /** The copy of the first client. Absent if all want the copy 0. */
  readonly copies?: number;
  readonly bytesPerMs: number;
  readonly reads: readonly Read[];
}

export type Change = 'replace' | 'remove';

export type Action =
  | Visit
  /** A PUT through a PoP, or a MOVE onto the directory of the file. */
  | { readonly type: 'write'; readonly pop: number; readonly file: number; readonly isOfDirectory?: true }
  | { readonly type: 'change'; readonly file: number; readonly how: Change; readonly keepsValidator?: true }
  /** A PoP gets a charter in which the files have the origin `moved`. That has other bytes with the same validators. */
  | { readonly type: 'move'; readonly pop: number }
  | { readonly type: 'purge'; readonly pop: number; readonly file: number; readonly isSoft: boolean }
  /** The next response that gets to this share of the file breaks off or falls silent. A deploy may be the `cause`. */
  | {
      readonly type: 'break' | 'stall';
      readonly file: number;
      readonly share: number;
      readonly cause?: Change;
    }
  /** The own server closes all connections, sends no head, or responds with 503. */
  | { readonly type: 'outage'; readonly how: 'down' | 'silent' | 'failing'; readonly ms: number }
  | { readonly type: 'shortage'; readonly pop: number; readonly of: Shortage; readonly ms: number }
  /** A PoP loses its power, and starts again. Or it loses its peers, and still reaches the origin. */
  | { readonly type: 'crash' | 'partition'; readonly pop: number; readonly ms: number };

export type Shortage = 'spare memory' | 'memory' | 'files' | 'processor';

export type Step = Action & { readonly atMs: number };

export interface Plot {
  readonly seed: number;
  readonly setup: Setup;
  /** The first is that of the pages: small, public, and under no limit. */
  readonly files: readonly File[];
  readonly steps: readonly Step[];
}

export const PAGES = 0;

/** Returns the target of a copy of a file. Each file has its own directory. */
export function pathOf({ setup, files }: Plot, file: number, copy: number): string {
  const { extension, place, digest } = files[file]!;
  const isHosted = setup.second === 'file host' && place === 'second';
  const folder = file === PAGES ? '/pages' : `${isHosted ? '/_files/second.example' : ''}/files`;
  return `${folder}/${file}/${copy}.${extension}${digest ? `/blobs/sha256:${digest}` : ''}`;
}

/** Returns the site as its operator writes it in TOML. */
export function siteTableOf(
  { second, site, limits, hasFolder }: Setup,
  hasMoved = false,
): Record<string, unknown> {
  const own = hasMoved ? SERVERS.moved : SERVERS.own;
  const { preset, ...keys } = site;
  const ofFiles = {
    origin: second === 'spare' || second === 'mirror' ? [own, SERVERS.second] : own,
    ...(preset && { preset }),
  };
  const folder = {
    ...ofFiles,
    path: '/files/',
    origin: `${own}/files/`,
    ...(site.lifetime && { lifetime: site.lifetime }),
  };
  const { bytesPerSecond, concurrency, requestsPerMinute, bytesPerHour } = limits;
  const rule = {
    ...(bytesPerSecond && { speed: `${bytesPerSecond / KIB}KiB/s` }),
    ...(concurrency && { concurrency }),
    ...(requestsPerMinute && { rate: `${requestsPerMinute}/m` }),
    ...(bytesPerHour && { volume: `${bytesPerHour / MIB}MiB/h` }),
  };
  return {
    id: 'crowds',
    hosts: [HOST],
    ...(hasFolder ? { origin: SERVERS.main, folders: [folder] } : ofFiles),
    ...(second === 'mirror' && { nextAfter404: true }),
    ...(second === 'redirect' && { follow: ['second.example'] }),
    ...(second === 'file host' && { fileHosts: [SERVERS.second] }),
    ...keys,
    rules: Object.keys(rule).length > 0 ? [{ name: 'limits', path: ['*/files/*'], ...rule }] : [],
  };
}
