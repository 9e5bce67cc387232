import { SITES_MAX } from '../../cluster/charter/features.ts';
import { BoundedMap } from '../../core/bounded-map.ts';
import type { SiteId } from '../../core/ids.ts';
import { hash32 } from '../../core/math/rendezvous.ts';
import { TokenBucket } from '../../core/token-bucket.ts';
import { VISIT_S } from '../../demand/visits.ts';
import { Predictions, PredictionTally } from './predictions.ts';
import { AHEAD, BEFORE, type Match, RECENT, type RequestSequence, SequenceStore } from './store.ts';

// Request sequences. Installers and builds fetch hundreds of files in nearly the same order each time. At a cold PoP,
// each is a miss, and pairs of co-requested files do not look far enough ahead. So PoPs remember long visits in order.
//
// A build has fetched 500 packages in Frankfurt, and now runs in Tokyo. After four misses, Tokyo sends the client's
// last files to a PoP that stores the newest of them. Frankfurt finds them in its sequence, and returns the files that
// came next. Tokyo predicts these, and once enough predictions have come true, replicates ahead of the client.
//
// - Predictions are scored whether or not their files are replicated, so learning transfers no content.
// - A file is reported as likely only if similar predictions for its site have an accuracy of `CHANCE_MIN`.
// - Queries are rate-limited per site, and a visit has at most one in flight.
// - These files are replicated only from peers, so a wrong prediction costs the origin nothing.

/** Maximum number of files of a sequence in one reply. The next part is requested when half of them are left. */
export const STRETCH_MAX = BEFORE + 1 + 2 * AHEAD;
/** Minimum number of files for a visit to be stored as a sequence. Co-requested files cover shorter visits. */
const LENGTH_MIN = 16;
/** Files after which a new sequence begins, because the visit of a network with many clients may never end. */
const LENGTH_MAX = 2_048;
const VISITS_MAX = 2_048;
/** Minimum measured chance of a request at which a file is replicated. */
const CHANCE_MIN = 0.5;
/** Misses before a visit queries peers. Backs off linearly, up to the maximum, while no peer has a match. */
const MISSES_MIN = 4;
const MISSES_MAX = 32;
/** Rate limit of queries per site, and the fraction of a query that each confirmed prediction refunds. */
const QUESTIONS = { perSecond: 0.2, burst: 16 } as const;
const EARNED = 1 / 16;

/** A request whose response all PoPs of its site may have. */
export interface SequenceStep<File> {
  readonly site: SiteId;
  /** 32-bit number of the client's network. */
  readonly client: number;
  readonly file: File;
  /** Whether it was a miss, or the first use of a proactive replica. Ordinary hits look for no sequence. */
  readonly isCold: boolean;
}

/** The requests of one client network to one site, until a pause. Only `RequestSequences` reads and changes it. */
export interface Visit<File, Peer> {
  readonly site: SiteId;
  /** The last `LENGTH_MIN` distinct files. */
  readonly files: File[];
  sequence: RequestSequence<File, Peer> | undefined;
  at: number;
  /** Cold requests since the last query, and consecutive rounds in which no holder had a matching sequence. */
  misses: number;
  failedRounds: number;
  /** The peers of this round. */
  asked: readonly Peer[];
  isAsking: boolean;
}

/** A part of a sequence, from shortly before a client's place. */
export interface SequenceStretch<File> {
  readonly files: readonly File[];
  readonly hasMore: boolean;
}

export const NO_STRETCH: SequenceStretch<never> = { files: [], hasMore: false };

/** A file that a client will probably request soon. `source` is that of its sequence. */
export interface Likely<File, Peer> {
  readonly site: SiteId;
  readonly file: File;
  readonly chance: number;
  readonly source: Peer | undefined;
}

/** Asks a peer how visits with these files went on. Its outcome must be passed to `answered`. */
export interface SequenceQuery<File, Peer> {
  readonly visit: Visit<File, Peer>;
  readonly peer: Peer;
  readonly recent: readonly File[];
}

export interface SequenceEffects<File, Peer> {
  readonly likely: Likely<File, Peer>[];
  readonly questions: SequenceQuery<File, Peer>[];
}

export interface SequenceDeps<File, Peer> {
  /** Whether this PoP stores a file, or has ordered it. */
  has(file: File): boolean;
  /** The PoPs that store a file and may be asked about its site, nearest first. */
  holders(file: File, site: SiteId): readonly Peer[];
}

/** The prediction accuracy and the query budget of a site. */
interface SiteRecord {
  /** By the quality of the match, and the distance ahead in powers of two. */
  readonly tallies: Map<number, PredictionTally>;
  readonly questions: TokenBucket;
}

/** Recognizes clients that repeat an earlier visit to any PoP, and names the files that came next. Times are in seconds. */
export class RequestSequences<File, Peer> {
  readonly #surroundings: SequenceDeps<File, Peer>;
  readonly #store = new SequenceStore<File, Peer>();
  readonly #predictions = new Predictions<File>();
  readonly #visits = new BoundedMap<number, Visit<File, Peer>>(VISITS_MAX);
  readonly #records = new BoundedMap<SiteId, SiteRecord>(SITES_MAX);

  constructor(surroundings: SequenceDeps<File, Peer>) {
    this.#surroundings = surroundings;
  }

  /** Records a batch of requests. Each visit looks ahead only once, from its last file. */
  requested(steps: readonly SequenceStep<File>[], now: number): SequenceEffects<File, Peer> {
    const cold = new Set<Visit<File, Peer>>();
    for (const step of steps) {
      if (this.#predictions.requested(step.file, now))
        this.#recordOf(step.site, now).questions.spend(1000 * now, -EARNED);
      const visit = this.#visitOf(step, now);
      if (visit.files.includes(step.file)) continue;
      this.#add(visit, step.file);
      if (!step.isCold) continue;
      visit.misses += 1;
      cold.add(visit);
    }
    const effects: SequenceEffects<File, Peer> = { likely: [], questions: [] };
    for (const visit of cold) {
      const match = this.#matchOf(visit);
      if (match) effects.likely.push(...this.#predict(match, now));
      const question = this.#questionFor(visit, match, now);
      if (question) effects.questions.push(question);
    }
    return effects;
  }

  /** Answers a peer's query from this PoP's own sequences only, so that each PoP is accountable for what it sends. */
  stretchAfter(site: SiteId, recent: readonly File[]): SequenceStretch<File> {
    const match = this.#store.match(
      recent,
      (sequence) => sequence.site === site && sequence.source === undefined,
    );
    if (!match) return NO_STRETCH;
    const { files } = match.sequence;
    const start = Math.max(0, match.index - BEFORE);
    return { files: files.slice(start, start + STRETCH_MAX), hasMore: files.length > start + STRETCH_MAX };
  }

  /** Takes the answer to a question, or `NO_STRETCH` if it has failed. */
  answered(
    { visit, peer }: SequenceQuery<File, Peer>,
    stretch: SequenceStretch<File>,
    now: number,
  ): Likely<File, Peer>[] {
    if (stretch.files.length > 0) this.#store.open(visit.site, stretch.files, peer, stretch.hasMore);
    const match = this.#matchOf(visit);
    visit.isAsking = false;
    visit.asked = match ? [] : [...visit.asked, peer];
    if (!match) return [];
    visit.failedRounds = 0;
    return this.#predict(match, now);
  }

  #visitOf({ site, client }: SequenceStep<File>, now: number): Visit<File, Peer> {
    const id = hash32(site) ^ client;
    const known = this.#visits.get(id);
    const visit =
      known?.site === site && Math.abs(now - known.at) <= VISIT_S
        ? known
        : {
            site,
            files: [],
            sequence: undefined,
            at: now,
            misses: 0,
            failedRounds: 0,
            asked: [],
            isAsking: false,
          };
    visit.at = now;
    this.#visits.set(id, visit);
    return visit;
  }

  #add(visit: Visit<File, Peer>, file: File): void {
    const { site, files, sequence } = visit;
    if (files.push(file) > LENGTH_MIN) files.shift();
    if (sequence && sequence.files.length > 0 && sequence.files.length < LENGTH_MAX)
      this.#store.extend(sequence, file);
    else if (files.length === LENGTH_MIN) visit.sequence = this.#store.open(site, files);
  }

  #matchOf({ site, files, sequence: own }: Visit<File, Peer>): Match<File, Peer> | undefined {
    return this.#store.match(files.slice(-RECENT), (sequence) => sequence !== own && sequence.site === site);
  }

  #predict({ sequence, index, shared, left }: Match<File, Peer>, now: number): Likely<File, Peer>[] {
    const { site, source, files } = sequence;
    const { tallies } = this.#recordOf(site, now);
    const likely: Likely<File, Peer>[] = [];
    this.#predictions.expire(now);
    for (let distance = 1; distance <= left; distance += 1) {
      const file = files[index + distance]!;
      if (this.#surroundings.has(file)) continue;
      const sort = 32 * shared + Math.clz32(distance);
      const tally = tallies.getOrInsertComputed(sort, () => new PredictionTally());
      this.#predictions.add(file, tally, now);
      if (tally.chance >= CHANCE_MIN) likely.push({ site, file, chance: tally.chance, source });
    }
    return likely;
  }

  #questionFor(
    visit: Visit<File, Peer>,
    match: Match<File, Peer> | undefined,
    now: number,
  ): SequenceQuery<File, Peer> | undefined {
    const { site, files, misses, failedRounds, asked, isAsking } = visit;
    const isDue = match
      ? match.sequence.hasMore && match.left < AHEAD
      : asked.length > 0 || misses >= Math.min(MISSES_MAX, MISSES_MIN * (failedRounds + 1));
    if (isAsking || !isDue) return undefined;
    const { questions } = this.#recordOf(site, now);
    if (questions.available(1000 * now) < 1) return undefined;
    const peer = match ? match.sequence.source : this.#nextHolder(visit);
    if (peer === undefined) return undefined;
    questions.spend(1000 * now, 1);
    if (match) match.sequence.hasMore = false;
    visit.misses = 0;
    visit.isAsking = true;
    return { visit, peer, recent: files.slice(-RECENT) };
  }

  /**
   * A holder that got the file by replication has no sequence for it, so all are queried before the visit backs off.
   */
  #nextHolder(visit: Visit<File, Peer>): Peer | undefined {
    const holders = this.#surroundings.holders(visit.files.at(-1)!, visit.site);
    const next = holders.find((peer) => !visit.asked.includes(peer));
    if (next !== undefined || holders.length === 0) return next;
    visit.asked = [];
    visit.failedRounds += 1;
    return undefined;
  }

  #recordOf(site: SiteId, now: number): SiteRecord {
    const record = this.#records.get(site) ?? {
      tallies: new Map(),
      questions: new TokenBucket(QUESTIONS, 1000 * now),
    };
    this.#records.set(site, record);
    return record;
  }
}
