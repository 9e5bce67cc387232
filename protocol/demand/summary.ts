import * as v from 'valibot';
import { isInFuture, LEAD_MAX_MS } from '../core/clock-steps.ts';
import { type ErrorCode, PresageError } from '../core/errors.ts';
import type { Key16, PopId, RegionId, SiteId } from '../core/ids.ts';
import { countBits } from '../core/math/integers.ts';
import { gossipTopic } from '../core/ports/gossip.ts';
import { DEPTH_MAX } from '../core/slices.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { record } from '../core/wire/fields.ts';
import { within } from '../core/wire/limits.ts';
import { converted, type Value } from '../core/wire/packing.ts';
import { indexIn, key16, popId, regionId, rows, text, uint } from '../core/wire/schemas.ts';
import { fileKindOf, KINDS } from '../sites/file-types.ts';

// Demand summaries. To forecast and replicate, each PoP needs to know what clients request elsewhere, but access logs
// are too large and too revealing to exchange. So each PoP counts its requests for one epoch (`window.ts`), and gossips
// a summary of that window.
//
// A PoP serves 50,000 different URLs in an epoch. Its summary lists the most requested ones, with requests and bytes
// per client region. All others form one total, the tail. It also lists co-requested files and the PoP's capacities.
//
// - A summary has no URLs or client addresses. A resource appears as its key16, a hash keyed with the site's secret.
// - Responses that cannot be shared are never listed. A URL with a query is listed only after requests from several
//   client networks, because it could be personal.
// - Its size is bounded whatever the traffic; see `summaryBytesMax`.
// - Receivers can verify its author and order, but not its counts. `ReportedVolumes` limits their weight.

/**
 * `drain` (set by the operator) and `sick` (failed health checks) accept no new replicas. Messages contain the index.
 */
export const POP_STATES = ['up', 'drain', 'sick'] as const;

const UINT32 = 0xffffffff;

const capacities = record({
  storageBudgetMiB: uint(UINT32),
  storageFreeMiB: uint(UINT32),
  /** Bandwidth for replication, KiB per second of real time. */
  fillKiBps: uint(UINT32),
  /** 0 idle … 15 saturated. */
  load: uint(15),
  state: indexIn(POP_STATES),
});
/** The capacities that a PoP reports. */
export type Capacities = Value<typeof capacities>;

/** The capacities on which all PoPs agree. Free space changes too often for that. */
export type AgreedCapacities = Omit<Capacities, 'storageFreeMiB'>;

/**
 * Estimates the number of distinct client prefixes by linear counting (Whang, Vander-Zanden and Taylor 1990). Each
 * prefix sets one of 64 bits, in two unsigned 32-bit halves. Merging is OR. A bit reveals next to nothing about a
 * client.
 */
export type ClientBits = readonly [low: number, high: number];

/** Demand for one resource within a window. */
export interface SummaryResource {
  readonly key16: Key16;
  readonly site: SiteId;
  /** Size of the representation, bytes. */
  readonly size: number;
  /** Class of content, an index in `KINDS`. */
  readonly kind: number;
  /** Set for a slice, and for the head of a file as far as clients have read it; see `depthOf`. */
  readonly depth?: number;
  /** 16-bit hash of the path's directory, which shows neighbors without revealing names; 0 for none. */
  readonly group: number;
  readonly clients: ClientBits;
  readonly regions: readonly {
    readonly region: RegionId;
    readonly count: number;
    readonly bytes: number;
  }[];
}

/** Requests of one PoP in a window from `from` (inclusive) to `to` (exclusive), demand time in Unix ms. */
export interface Summary {
  readonly pop: PopId;
  /** Number of the window. Rises with each window of the PoP, even after a restart. */
  readonly sequence: number;
  readonly from: number;
  readonly to: number;
  readonly requests: number;
  readonly bytes: number;
  /** Requests and bytes for resources that are not listed. */
  readonly tail: { readonly requests: number; readonly bytes: number };
  readonly capacities: Capacities;
  /** Sums of `RateWeights`, in thousandths; empty if this PoP has none. */
  readonly rateSums: readonly number[];
  /** Highest count first. */
  readonly resources: readonly SummaryResource[];
  /** Indices into `resources`, and how often a client requested the second within a minute after the first. */
  readonly coRequested: readonly (readonly [leader: number, follower: number, count: number])[];
}

/** Guesses the class of content from the file extension. Returns an index in `KINDS`. */
export const kindOfPath = (path: string): number => KINDS.indexOf(fileKindOf(path));

/** 16-bit FNV-1a hash of the key up to its last slash, never 0: the `group` of a `SummaryResource`. */
export function groupOfKey(key: string): number {
  const query = key.indexOf('?');
  const end = (query < 0 ? key : key.slice(0, query)).lastIndexOf('/');
  let hash = 0x811c9dc5;
  for (let i = 0; i < end; i += 1) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193);
  return ((hash >>> 16) ^ hash) & 0xffff || 1;
}

/** The bit of a client prefix, from its hash. */
export function clientBit(hash: number): ClientBits {
  const bucket = (Math.imul(hash ^ (hash >>> 15), 0x2c1b3c6d) >>> 26) & 63;
  return bucket < 32 ? [(1 << bucket) >>> 0, 0] : [0, (1 << (bucket - 32)) >>> 0];
}

/**
 * Estimated number of prefixes for 0 … 64 set bits, 64 · ln(64 / unset bits), rounded. The last one means 267 or more.
 */
const ESTIMATES = [
  0, 1, 2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 13, 15, 16, 17, 18, 20, 21, 23, 24, 25, 27, 28, 30, 32, 33, 35, 37,
  39, 40, 42, 44, 46, 48, 51, 53, 55, 58, 60, 63, 65, 68, 71, 74, 78, 81, 85, 89, 93, 97, 102, 107, 113, 119,
  126, 133, 141, 151, 163, 177, 196, 222, 267, 267,
] as const;

/** Estimated number of client prefixes that set these bits, 0 … 267. */
export function clientsOf(bits: ClientBits): number {
  return ESTIMATES[countBits(bits[0]) + countBits(bits[1])] ?? 267;
}

/**
 * Whether a window was made after the `previous` one of its PoP. A PoP takes its first number from the clock, so the
 * numbers fall at a restart if that was wrong at either start. The times decide then.
 */
export const follows = (
  { sequence, from }: Summary,
  previous: { readonly sequence: number; readonly to: number },
  now: number,
): boolean =>
  sequence > previous.sequence ||
  (sequence < previous.sequence && (from >= previous.to || isInFuture(previous.to, now)));

/**
 * Checks that a summary comes from its PoP, that it is newer than the last one, and that it is not from the future.
 * Returns the error code of the first violation.
 *
 * @param author the authenticated author of the message
 * @param previous the newest window accepted from that PoP, if any
 * @param now demand time at the receiver
 * @param speed of the demand clock, relative to real time
 */
export function validateSummary(
  summary: Summary,
  author: PopId,
  previous: { readonly sequence: number; readonly to: number } | undefined,
  now: number,
  speed = 1,
): ErrorCode | undefined {
  if (summary.pop !== author) return 'WIRE_ORIGIN';
  if (summary.to <= summary.from) return 'WIRE_SCHEMA';
  if (summary.to > now + LEAD_MAX_MS * Math.max(1, speed)) return 'WIRE_FUTURE';
  if (previous === undefined) return undefined;
  // A window that has not ended yet was dated by a wrong clock, so the next one may begin before its end.
  const overlaps = summary.from < previous.to && previous.to <= now;
  return overlaps || !follows(summary, previous, now) ? 'WIRE_STALE' : undefined;
}

/** Maximum size of a summary, bytes. */
const SUMMARY_BYTES = 64 * 1024;
/** Maximum size of all summaries of one epoch together. Otherwise traffic would grow with the square of the PoPs. */
const CLUSTER_BYTES = 8 << 20;
/** Limits of the lists, above what fits into 64 KiB. */
const RESOURCES_MAX = 4096;
const CO_REQUESTED_MAX = 8192;
const RATE_SUMS_MAX = 32;
const REGIONS_MAX = 1024;
const SITES_MAX = 1024;

/** `kind` and `depth` share a byte. To an older PoP, a slice is thus of an unknown kind. */
const KINDS_MAX = 256 / (DEPTH_MAX + 1);

/** `[key16, site, size, kind, group, low, high, [region, count, KiB, …]]`, indices into the lists of the message. */
const resource = v.strictTuple([
  key16,
  uint(SITES_MAX - 1),
  uint(),
  uint(255),
  uint(0xffff),
  uint(UINT32),
  uint(UINT32),
  rows(uint(), 3 * REGIONS_MAX),
]);

const summaryRow = record({
  format: v.literal(1),
  pop: popId,
  sequence: uint(),
  from: uint(),
  to: uint(),
  requests: uint(UINT32),
  bytes: uint(),
  capacities,
  tail: record({ requests: uint(UINT32), bytes: uint() }),
  regions: rows(regionId, REGIONS_MAX),
  sites: rows(text(64, 1), SITES_MAX),
  resources: rows(resource, RESOURCES_MAX),
  /** Flat triples `leader, follower, count`. */
  coRequested: rows(uint(UINT32), 3 * CO_REQUESTED_MAX),
  rateSums: rows(uint(), RATE_SUMS_MAX),
});

/** Maximum size of a summary in a cluster of `pops`, bytes: 64 KiB, or less above 128 PoPs. */
export function summaryBytesMax(pops: number): number {
  return Math.min(SUMMARY_BYTES, Math.floor(CLUSTER_BYTES / Math.max(1, pops)));
}

/** Keeps the first `keep` resources and `pairs` co-requests; the requests for the other resources move to the tail. */
function cut(summary: Summary, keep: number, pairs: number): Summary {
  let { requests, bytes } = summary.tail;
  for (const dropped of summary.resources.slice(keep)) {
    for (const region of dropped.regions) {
      requests += region.count;
      bytes += region.bytes;
    }
  }
  return {
    ...summary,
    tail: { requests, bytes },
    resources: summary.resources.slice(0, keep),
    coRequested: summary.coRequested
      .filter(([leader, follower]) => leader < keep && follower < keep)
      .slice(0, pairs),
  };
}

function pack(summary: Summary): Value<typeof summaryRow> {
  const regionAt = new Map<RegionId, number>();
  const siteAt = new Map<SiteId, number>();
  const indexOf = <K>(index: Map<K, number>, key: K): number =>
    index.getOrInsertComputed(key, () => index.size);
  const resources = summary.resources.map(
    (r): Value<typeof resource> => [
      r.key16,
      indexOf(siteAt, r.site),
      r.size,
      r.kind + KINDS_MAX * (r.depth ?? 0),
      r.group,
      ...r.clients,
      r.regions.flatMap(({ region, count, bytes }) => [
        indexOf(regionAt, region),
        count,
        Math.ceil(bytes / 1024),
      ]),
    ],
  );
  return {
    ...summary,
    regions: [...regionAt.keys()],
    sites: [...siteAt.keys()],
    resources,
    coRequested: summary.coRequested.flat(),
  };
}

/**
 * Shortens a summary to `summaryBytesMax(pops)` bytes. Drops co-requests that take more than a quarter of the space,
 * then the resources with the fewest requests, which are added to the tail.
 */
export function fitSummary(summary: Summary, pops: number): Summary {
  const limit = summaryBytesMax(pops);
  let keep = Math.min(summary.resources.length, RESOURCES_MAX);
  // A co-request takes at most seven bytes: two indices of three bytes each and a count below 128.
  let pairs = Math.min(summary.coRequested.length, CO_REQUESTED_MAX);
  for (;;) {
    const fitting = cut(summary, keep, pairs);
    const { length } = SUMMARY_TOPIC.message.encode(fitting);
    if (length <= limit || keep === 0) return fitting;
    if (pairs * 28 > limit) pairs = Math.floor(limit / 28);
    else keep = Math.min(keep - 1, Math.floor((keep * limit) / length));
  }
}

/** Checks the shape of a summary. `validateSummary` checks its content. */
function unpack(row: Value<typeof summaryRow>): Summary {
  const { regions, sites, resources: list, coRequested: flat, ...summary } = row;
  const malformed = (what: string) => new PresageError('WIRE_SCHEMA', `summary: ${what}`);
  const seen = new Set<string>();
  const resources = list.map(([key, siteAt, size, byte, group, low, high, cells]): SummaryResource => {
    const site = sites[siteAt];
    if (site === undefined || cells.length % 3 !== 0 || seen.has(key)) throw malformed('resource row');
    seen.add(key);
    const demand = triplesOf(cells).map(([regionAt, count, kib]) => {
      const region = regions[regionAt];
      if (region === undefined || count > UINT32 || kib > UINT32) throw malformed('region of a resource');
      return { region, count, bytes: kib * 1024 };
    });
    const [kind, depth] = [byte % KINDS_MAX, Math.floor(byte / KINDS_MAX)];
    return {
      key16: key,
      site: site as SiteId,
      size,
      kind,
      ...(depth > 0 && { depth }),
      group,
      clients: [low, high],
      regions: demand,
    };
  });
  if (flat.length % 3 !== 0) throw malformed('companions');
  const coRequested = triplesOf(flat);
  if (coRequested.some(([leader, follower]) => Math.max(leader, follower) >= resources.length)) {
    throw malformed('companion');
  }
  return { ...summary, resources, coRequested };
}

/** Splits a list whose length is a multiple of three. */
function triplesOf(flat: readonly number[]): (readonly [number, number, number])[] {
  const triples: (readonly [number, number, number])[] = [];
  for (let i = 0; i < flat.length; i += 3) {
    const [a = 0, b = 0, c = 0] = flat.slice(i, i + 3);
    triples.push([a, b, c]);
  }
  return triples;
}

/** The requests that each PoP received in its last window. `fitSummary` shortens a summary to the size of a message. */
export const SUMMARY_TOPIC = gossipTopic({
  name: 'summary',
  id: 'summary/1',
  flood: false,
  message: messageCodec('summary', within(SUMMARY_BYTES, converted(summaryRow, unpack, pack))),
});
