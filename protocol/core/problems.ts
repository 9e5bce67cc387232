/** What follows from a problem. Logic reads these, and never its sentences. */
export interface ProblemKind {
  readonly meaning: string;
  /** What `subject` names, if a PoP can have the problem several times. */
  readonly subject?: string;
  /** The reason that probes give if the problem keeps the PoP from being ready. Anyone may read it. */
  readonly unready?: string;
  /** What clients notice. By default, the dashboard says whether the PoP is ready. */
  readonly effect?: string;
  /** Whether a lost PoP explains it. The dashboard then shows only the loss. */
  readonly followsLoss?: true;
  /** Whether `lacks` omits it, as the releases did. `doctor` then does too. */
  readonly isUnlisted?: true;
  /** Whether its line in `lacks` has no colon but the one before the remedy, as in the releases. */
  readonly hasOneColon?: true;
}

const KINDS = {
  SITE_FAILING: {
    meaning:
      'The clients of a site fail in DNS or TLS, or get errors. `status` and `doctor` begin with it, but `lacks` omits it.',
    subject: 'site',
    effect: 'Clients get errors.',
    isUnlisted: true,
  },
  CLOCK_WRONG: {
    meaning:
      'The clock differs by more than 30 s from most peers and origins, or steadily by more than 2 s in a cluster.',
    effect: 'Responses, signed URLs and certificates may expire too early or too late.',
  },
  PROXY_FAILING: {
    meaning:
      'The outgoing proxy is down, or refuses the tunnel to an origin. That origin is then not blamed.',
    effect: 'Requests fail unless a PoP has a response that may still be served.',
    isUnlisted: true,
  },
  ORIGIN_DOWN: {
    meaning: 'The origin of a site does not respond, or stale responses are served instead of its errors.',
    subject: 'site',
    effect: 'Requests fail unless a PoP has a response that may still be served.',
    isUnlisted: true,
  },
  FILE_SYSTEM_FULL: {
    meaning: 'The file system of the data directory is full.',
    effect: 'Little or nothing can be stored, so more clients wait for other PoPs or the origin.',
    isUnlisted: true,
  },
  POP_CERTIFICATE_EXPIRES: {
    meaning: 'The certificate of this PoP expires within 30 days, or has expired.',
    effect: 'Other PoPs refuse to connect once it has expired.',
  },
  POP_CERTIFICATE_LIMITED: {
    meaning: 'An earlier release has issued the certificate of this PoP for its default of 365 days.',
    effect: 'None until it expires. Other PoPs then refuse to connect.',
    isUnlisted: true,
  },
  PEER_EXPIRED: {
    meaning: 'The certificate of another PoP has expired.',
    subject: 'PoP',
    effect: 'Clients that still reach it may get purged responses.',
  },
  POP_CLONED: {
    meaning: 'Several machines run with the key of one PoP.',
    subject: 'PoP',
    effect: 'Clients of these machines may get purged responses.',
  },
  TLS_CERTIFICATE_EXPIRES: {
    meaning: 'A certificate of `http.tls` expires within two days, or has expired.',
    subject: 'host name',
    effect: 'Clients refuse to connect once it has expired.',
    isUnlisted: true,
  },
  PURGES_UNWRITABLE: { meaning: 'Purges and votes cannot be written.', unready: 'purges cannot be written' },
  DISK_FAILED: {
    meaning: 'A directory of the store is missing, has failed or hangs, and is not used until it is back.',
    subject: 'directory',
    effect: 'Its responses are fetched again. The other disks keep theirs.',
  },
  TABLE_FULL: {
    meaning: 'The store has reached `storage.objects`, with less than 80 % of its budget.',
    effect: 'Responses are evicted although the disk has room.',
  },
  RESPONSES_UNWRITABLE: { meaning: 'Responses cannot be written.' },
  DATABASE_FULL: {
    meaning: 'The disk is full, so only purges and documents are written, into a reserve.',
    effect: 'This PoP serves and purges, but does not vote.',
  },
  PURGES_LOST: { meaning: 'Purges were lost on a damaged disk.' },
  PURGES_RESTORED: { meaning: 'Lost purges have been restored or replaced.' },
  PURGES_MISSED: {
    meaning: 'This PoP or one of its disks has missed purges that are no longer kept.',
    effect: 'The responses of their sites are fetched again, from other PoPs or the origin.',
  },
  PURGES_ACCUMULATE: {
    meaning: 'This PoP cannot archive its purges, and will purge a whole site to make room.',
    effect: 'All PoPs will have to fetch that site again.',
  },
  DATABASE_REPAIRED: { meaning: 'The database was damaged, and has been repaired.' },
  POP_RETIRED: {
    meaning: 'The operator has retired this PoP.',
    unready: 'retired',
    effect: 'It gets no purges, so clients that still reach it may get outdated responses.',
  },
  NO_FOUNDERS: { meaning: 'The list of founders is missing.' },
  FOUNDERS_DISPUTED: { meaning: 'A peer has another list of founders.' },
  RESTART_NEEDED: { meaning: 'The charter or the certificate has a change that needs a restart.' },
  CHARTER_UNREADABLE: { meaning: 'The charter of the cluster needs a newer version.' },
  CHARTER_MISSING: { meaning: 'No peer has sent the decided charter yet.' },
  NO_SITE: { meaning: 'No site is configured.', unready: 'no site' },
  NO_PEER: { meaning: 'No peer is connected.', followsLoss: true },
  PURGES_AWAITED: {
    meaning: 'This PoP has just started, and waits for the purges of a peer.',
    unready: 'purges are not reconciled',
    followsLoss: true,
  },
  PURGES_UNRECONCILED: { meaning: 'This PoP no longer compares its purges with a peer.', followsLoss: true },
  MEMORY_SHORT: { meaning: 'Memory is short.' },
  CLIENTS_WAIT: {
    meaning: 'In the last minute, requests have waited mostly for the processor, memory or disk of this PoP.',
    subject: 'resource',
    effect: 'Responses are slow.',
    isUnlisted: true,
  },
  PEER_LEFT_BEHIND: { meaning: 'The version of a peer cannot follow the cluster.', subject: 'PoP' },
  CHARTER_REFUSED: { meaning: 'A newer charter was signed by a charter key that may not make that change.' },
  CHARTER_WITHHELD: { meaning: 'A new charter waits for PoPs that cannot read it.' },
  PEER_CHARTER_DIFFERS: {
    meaning: 'A connected PoP has an older charter, or another of the same version.',
    subject: 'PoP',
    effect: 'Its clients get other sites or rules.',
  },
  PRESET_OUTDATED: { meaning: 'A preset has been corrected since it was signed.', subject: 'site' },
  FRONT_FAILING: { meaning: 'The front does not work correctly.', hasOneColon: true },
  FRONT_NOT_CLEARED: {
    meaning: 'The front has not been cleared since the start.',
    unready: 'the front is not cleared',
    isUnlisted: true,
  },
  PEER_SKIPPED: { meaning: 'A peer is slow or fails.', subject: 'PoP' },
  PURGE_BUDGET_EXCEEDED: { meaning: 'A PoP issues too many purges.', subject: 'PoP' },
  TOKEN_EXPIRES: {
    meaning: 'A purge token expires within 14 days.',
    effect: 'Its purges will be refused, so clients of its site may get old content.',
    isUnlisted: true,
  },
  TOKEN_UNTRUSTED: {
    meaning: 'A purge token comes from a PoP that has been revoked.',
    effect: 'Its purges are refused, so clients of its site may get old content.',
    isUnlisted: true,
  },
  CONFIGURATION_REFUSED: {
    meaning: 'The last reload of the sites, listeners or certificate files has failed.',
    hasOneColon: true,
  },
  LISTENER_CLOSED: {
    meaning: 'An address that follows from the certificate could not be bound at the start.',
    subject: 'key and address',
    effect: 'Clients cannot reach this PoP there.',
  },
  SECRET_UNUSABLE: { meaning: 'A secret is missing, unreadable or malformed.', subject: 'secret' },
  SECRET_REFUSED: { meaning: 'An origin or the proxy refuses a secret.', subject: 'secret' },
  ORIGIN_SKIPPED: { meaning: 'One of several origins fails.', subject: 'origin' },
  PARENT_SKIPPED: {
    meaning: 'An origin fails the requests of a parent, and serves other PoPs.',
    subject: 'site',
  },
  SHARED_WRONGLY: {
    meaning:
      'Spot checks show that clients in several networks get other responses than the origin has for them.',
    subject: 'site and rule',
    effect: 'Some clients get a response that is not meant for them.',
  },
  PRELOAD_FAILED: {
    meaning: 'Files of a preload have failed, or are still missing after its deadline.',
    subject: 'preload',
    effect: 'The first clients of these files wait for the origin, or get its error.',
  },
  ANNOUNCEMENT_LATE: {
    meaning:
      'An announced file, or the start of its film, is not ready two minutes before its start, or later.',
    subject: 'start',
    effect: 'Its first clients wait for the origin, or get its error.',
  },
  LITTLE_STORED: { meaning: 'Most requests for a site wait for the origin.', subject: 'site' },
  CERTIFICATE_ORDER_FAILED: {
    meaning: 'An automatic certificate could not be ordered.',
    subject: 'site',
    hasOneColon: true,
  },
  CERTIFICATE_AWAITED: { meaning: 'An automatic certificate is missing or has expired.', subject: 'site' },
  CERTIFICATE_UNREVOKED: {
    meaning: 'An exposed certificate could not be revoked.',
    subject: 'site',
    hasOneColon: true,
  },
  NO_HTTPS_LISTENER: { meaning: 'No listener uses the automatic certificates.' },
  NO_HTTPS_CERTIFICATE: { meaning: 'An HTTPS listener has no certificate.' },
  STATE_DIVERGED: { meaning: 'This PoP has computed another state than the cluster.' },
  RULES_UNSUPPORTED: { meaning: 'The consensus rules need a newer version.' },
  NO_QUORUM: { meaning: 'The cluster has decided nothing for three epochs.', followsLoss: true },
  CHARTER_DIFFERS: { meaning: 'This PoP plans with another charter than the decided one.' },
  BODY_FORGED: { meaning: 'A peer has signed a body that the origin did not send.', subject: 'PoP' },
  ADDRESS_CLOSED: {
    meaning: 'Most PoPs that probe an address of this one cannot connect.',
    subject: 'address',
    effect: 'DNS leaves the address out.',
  },
  PORT_CLOSED: {
    meaning:
      'Other PoPs cannot connect to a port, but its address stays in DNS: it may admit only subscribers, or too many PoPs fail.',
    subject: 'address',
    effect: 'Clients that cannot connect either get errors.',
    isUnlisted: true,
  },
  TOO_MANY_POPS: {
    meaning: 'The cluster has a zone, and more than 64 PoPs.',
    effect: 'Each name server knows only some PoPs, so clients may get a distant one.',
  },
  ORIGIN_CUT_OFF: {
    meaning: 'This PoP cannot connect to an origin that its peers reach.',
    subject: 'site',
    effect: 'DNS sends the clients of the site to other PoPs.',
  },
  POP_UNROUTED: {
    meaning: 'The map of clients leads none of them to this PoP.',
    effect: 'It gets clients only while other PoPs fail or are full.',
  },
  REGION_TOO_WIDE: {
    meaning: 'PoPs of one region are far apart.',
    effect: 'Clients may get the farther one.',
  },
  ZONE_SHARED: {
    meaning:
      'Sites share a `zone`. Its name leads to the PoPs of the first of them, and a later one does not allow all of those.',
    subject: 'site',
    effect: 'Clients of that site may get a PoP that stores nothing for it.',
  },
  OVERFLOW_UNUSED: {
    meaning:
      'A rule has `overflow`, but this PoP does not know its bandwidth, or lacks the certificate for redirected clients.',
    subject: 'site',
    effect: 'A crowd may stay at a full PoP.',
  },
  DATA_DAMAGED: {
    meaning: 'Damaged data was found on a disk in the last two minutes.',
    effect: 'Damaged responses are fetched again.',
    isUnlisted: true,
  },
  DISK_ERRORS: { meaning: 'A disk operation has failed in the last two minutes.', isUnlisted: true },
  DISK_SLOW: {
    meaning: 'Two tests of a disk in a row have taken over 500 ms, or one hangs.',
    effect: 'Purges and responses from the disk are slow.',
    isUnlisted: true,
  },
  WORK_DROPPED: { meaning: 'An internal queue has overflowed in the last two minutes.', isUnlisted: true },
  PART_RESTARTED: { meaning: 'An actor has failed in the last two minutes.', isUnlisted: true },
  PEER_MISBEHAVES: {
    meaning:
      'A peer has sent invalid messages or replicas in the last two minutes, is penalized for signing two proposals, takes no part in decisions, or keeps forecasting far worse than the others.',
    subject: 'PoP',
    isUnlisted: true,
  },
  PEER_UNSTABLE: {
    meaning:
      'A peer was lost, has restarted or has missed a report, three times at intervals of under two minutes.',
    subject: 'PoP',
    effect: 'Purges may reach it late, and DNS may move its clients back and forth.',
    isUnlisted: true,
  },
  PEER_UNREACHABLE: {
    meaning: 'This PoP has no connection to a peer.',
    subject: 'PoP',
    effect: 'These two exchange no replicas.',
    isUnlisted: true,
  },
  ZONE_FILE: { meaning: 'A zone file is refused, or has a warning.', subject: 'file' },
  OTHER: { meaning: 'A problem that another version reports, or those that do not fit into a report.' },
} satisfies Record<string, ProblemKind>;

export type ProblemCode = keyof typeof KINDS;

/** All kinds of problems of a PoP, in the order in which it lists them. `docs/reference/problems.md` is generated from this table. */
export const PROBLEMS: Readonly<Record<ProblemCode, ProblemKind>> = KINDS;
export const PROBLEM_CODES = Object.keys(KINDS) as ProblemCode[];

/** Whether a problem keeps requests from an origin. */
export const isOutage = ({ code }: Pick<Problem, 'code'>): boolean =>
  code === 'ORIGIN_DOWN' || code === 'PROXY_FAILING';

/** Reads a code from another release. */
export const problemCodeOf = (name: string): ProblemCode =>
  PROBLEM_CODES.find((code) => code === name) ?? 'OTHER';

/** Something that is wrong with a PoP. It keeps its code and subject while it lasts; its sentences may change. */
export interface Problem {
  readonly code: ProblemCode;
  /** Empty if its kind has none. */
  readonly subject: string;
  /** Omits the name of the PoP, so that PoPs share a row of the dashboard, and URLs, because all peers receive it. */
  readonly what: string;
  /** Null if the operator can only wait, or if `what` says it all. */
  readonly remedy: string | null;
  /** When it began, Unix ms, if the part that finds it knows. */
  readonly since?: number | undefined;
}

export const problem = (code: ProblemCode, what: string, remedy: string | null, subject = ''): Problem => ({
  code,
  subject,
  what,
  remedy,
});

/** Returns a problem as one line, "what: remedy". */
export function printProblem({ code, what, remedy }: Problem): string {
  const parts = remedy === null ? [what] : [what, remedy];
  return parts.map((part) => (PROBLEMS[code].hasOneColon ? part.replace(/ ?:+ /g, ', ') : part)).join(': ');
}

/** Returns the field `lacks` of `status` and `/readyz`. */
export const lacksOf = (problems: readonly Problem[]): string[] =>
  problems.filter(({ code }) => !PROBLEMS[code].isUnlisted).map(printProblem);
