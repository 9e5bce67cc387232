export const DISRUPTIONS = ['crash', 'partition', 'drain', 'restart', 'origin outage'] as const;

/** A fault or maintenance that the test causes. Times are seconds since the start. */
export interface Disruption {
  readonly kind: (typeof DISRUPTIONS)[number];
  /** Undefined for the origin. */
  readonly pop: number | undefined;
  readonly from: number;
  /** Time at which the cluster had recovered. */
  to?: number;
}

export interface Failure {
  /** `client` and `operator` failures are visible from outside. The others are reported by a daemon. */
  readonly source: 'client' | 'operator' | 'log' | 'metric';
  readonly kind: string;
  readonly pop: number | undefined;
  /** Start of the failed operation, seconds since the start of the test. */
  readonly since: number;
  /** Load average of the machine per core. */
  readonly load?: number;
  readonly detail?: string;
}

/** A kind of failure that certain disruptions may cause. */
interface Effect {
  readonly source: Failure['source'];
  readonly kind: RegExp;
  readonly of: readonly Disruption['kind'][];
  /** Whether only the disrupted PoP may fail. */
  readonly isLocal?: true;
}

const PEER_LOSS = ['crash', 'partition', 'drain', 'restart'] as const;

/** Nothing excuses a wrong or stale body, and a drain excuses no failure of a client. */
const EFFECTS: readonly Effect[] = [
  { source: 'client', kind: /^no response/, of: ['crash', 'restart'], isLocal: true },
  // Other PoPs may be forwarding a body from the lost one.
  { source: 'client', kind: /^body cut/, of: ['crash', 'partition'] },
  { source: 'client', kind: /^status 502 ORIGIN_UNREACHABLE/, of: ['origin outage'] },
  { source: 'operator', kind: /^(purge|scrape) failed/, of: ['crash', 'restart', 'drain'], isLocal: true },
  { source: 'operator', kind: /^purge not acknowledged/, of: PEER_LOSS, isLocal: true },
  { source: 'operator', kind: /^purge not acknowledged/, of: ['partition'] },
  { source: 'log', kind: /origin unreachable/, of: ['origin outage'] },
  { source: 'log', kind: /^warn: .*(peer|decision|transfer)/, of: PEER_LOSS },
  { source: 'metric', kind: /ORIGIN_UNREACHABLE/, of: ['origin outage'] },
  { source: 'metric', kind: /PEER_|ADMIT_TIMEOUT|CANCELLED|ACTOR_STOPPED/, of: PEER_LOSS },
  // The transfer port of a lost PoP closes, and has a new certificate when it opens again.
  {
    source: 'metric',
    kind: /^(chunk|pull)_failures (TRANSFER_(UNREACHABLE|IDENTITY)|WIRE_TRUNCATED)/,
    of: PEER_LOSS,
  },
  // Until PoPs have compared their purges and versions, an offer may name one that its receiver has missed.
  { source: 'metric', kind: /^pull_failures CONTENT_PROVENANCE/, of: PEER_LOSS },
];

/** Failures inside the daemons that the load itself causes. */
const ROUTINE: readonly (readonly [kind: RegExp, cause: string])[] = [
  [/CONTENT_FENCED/, 'purge during a fetch'],
  [
    /^(transfers_refused|chunk_failures|pull_failures|warn: a peer keeps failing.*) CONTENT_MISSING/,
    'peer does not have the chunk yet, or has evicted it',
  ],
  [/^(pull|chunk|edge_peer)_failures CANCELLED/, 'client left, or another source was faster'],
  // The load saturates the CPU by design, and a miss waits only for `p2p.patience`.
  [
    /^(pull_failures|chunk_failures|warn: a peer keeps failing.*) PEER_(TIMEOUT|BUSY)/,
    'slow peer was bypassed',
  ],
  // A file that is really lost also counts as `blobs_lost`.
  [/^edge_lost_content CONTENT_MISSING/, 'evicted between look-up and read'],
  [/^warn: identities revoked/, 'revocation list of the test cluster'],
];

/** Load average per core from which daemons may miss their deadlines. Clients must still be served. */
const OVERLOAD = 4;
const MISSED_DEADLINE = /(PEER|ADMIT|ASK)_TIMEOUT|PEER_BUSY|^warn: .*(decision|peer keeps failing)/;

/** An eviction deletes a blob before it has logged that. A crash in between leaves a record, until it is next read. */
const EVICTED_BLOB = /^(blobs_lost|warn: blob is damaged or missing) CONTENT_MISSING/;

/** Time after a disruption in which daemons may still report its effects, seconds: their longest deadline. */
const AFTERMATH = 20;

/** Returns the cause of a failure that has just happened, or undefined if it should not have happened. */
export function causeOf(
  { source, kind, pop, since, load = 0 }: Failure,
  disruptions: readonly Disruption[],
): string | undefined {
  if (kind.includes('INTERNAL')) return undefined;
  const isInside = source === 'log' || source === 'metric';
  // The load begins before all PoPs have met, and a transfer port accepts only those that its PoP has met.
  const isStart = isInside && since === 0;
  if (isStart && /PEER_|ADMIT_TIMEOUT|TRANSFER_UNREACHABLE/.test(kind)) return 'start of the cluster';
  const effects = EFFECTS.filter((effect) => effect.source === source && effect.kind.test(kind));
  const disruption = disruptions.findLast(
    (one) =>
      (one.to === undefined || since <= one.to + (isInside ? AFTERMATH : 0)) &&
      effects.some(({ of, isLocal }) => of.includes(one.kind) && (!isLocal || one.pop === pop)),
  );
  if (disruption || !isInside) return disruption?.kind;
  if (EVICTED_BLOB.test(kind) && disruptions.some((one) => one.kind === 'crash' && one.pop === pop))
    return 'crash during an eviction';
  const routine = ROUTINE.find(([pattern]) => pattern.test(kind));
  if (routine) return routine[1];
  return load >= OVERLOAD && MISSED_DEADLINE.test(kind) ? 'overloaded machine' : undefined;
}
