import { countBits } from '../core/math/integers.ts';
import { isSizeOfPiece } from '../core/slices.ts';
import { type ClientBits, KINDS } from '../demand/summary.ts';

/** Files in one summary that only one client wanted, above which that client sweeps: it crawls, mirrors or builds. */
const SWEEP_FILES = 32;
/** Upper limits of the classes of client networks, and of ages, s: a minute, 8 minutes, an hour and 8 hours. */
const CLIENTS = [1, 2, 4];
const AGES_S = [60, 480, 3_840, 30_720];
/** Sizes tell a playlist from its segments, and a thumbnail from a poster. */
const SIZES = [8 << 10, 256 << 10, 8 << 20];
const REQUESTS_MAX = 255;
const STREAMED = [KINDS.indexOf('video'), KINDS.indexOf('audio')];
/** The audience of a file that only a sweeping client wanted. */
const SWEPT = CLIENTS.length + 1;

const classOf = (value: number, limits: readonly number[]): number =>
  limits.findLastIndex((limit) => value > limit) + 1;

/** What a summary tells of one resource. */
export interface Sighting {
  readonly resource: number;
  readonly requests: number;
  /** Index in `KINDS`. */
  readonly kind: number;
  readonly clients: ClientBits;
}

/** Sorts numbered resources into classes, by their audience, age and kind in the last summary that listed them. */
export class Sightings {
  readonly #firstAt: Uint32Array;
  /** Both halves of `ClientBits` in one, which is enough to count up to a few. */
  readonly #clients: Uint32Array;
  readonly #requests: Uint8Array;
  readonly #audiences: Uint8Array;
  readonly #ages: Uint8Array;
  readonly #kinds: Uint8Array;

  constructor(capacity: number) {
    this.#firstAt = new Uint32Array(capacity);
    this.#clients = new Uint32Array(capacity);
    this.#requests = new Uint8Array(capacity);
    this.#audiences = new Uint8Array(capacity);
    this.#ages = new Uint8Array(capacity);
    this.#kinds = new Uint8Array(capacity);
  }

  /** Adds the summary of one PoP, which ends at `now`, s. */
  add(sightings: readonly Sighting[], now: number): void {
    const byClients = Map.groupBy(sightings, ({ clients: [low, high] }) => (low | high) >>> 0);
    // At a busy PoP, many ordinary clients share each of the 32 bits.
    const sweepFiles = Math.max(SWEEP_FILES, sightings.length / 16);
    for (const [bits, files] of byClients) {
      for (const { resource, requests, kind } of files) {
        if (this.requestsOf(resource) === 0) this.#firstAt[resource] = now;
        const clients = ((this.#clients[resource] ?? 0) | bits) >>> 0;
        const audience = classOf(countBits(clients), CLIENTS);
        this.#clients[resource] = clients;
        this.#requests[resource] = Math.min(REQUESTS_MAX, this.requestsOf(resource) + requests);
        this.#audiences[resource] = audience === 0 && files.length > sweepFiles ? SWEPT : audience;
        this.#ages[resource] = classOf(now - (this.#firstAt[resource] ?? 0), AGES_S);
        this.#kinds[resource] = kind < KINDS.length ? kind : 0;
      }
    }
  }

  /** Returns the requests in all summaries, up to 255. */
  requestsOf(resource: number): number {
    return this.#requests[resource] ?? 0;
  }

  /** Whether the requests so far may well be all: those of a sweep, or for what may be a segment of a live stream. */
  isFleeting(resource: number, size: number): boolean {
    if (this.#audiences[resource] === SWEPT) return true;
    // A video that is stored in slices is a whole film.
    if (isSizeOfPiece(size)) return false;
    return this.#ages[resource] === 0 && STREAMED.includes(this.#kinds[resource] ?? 0);
  }

  /** Returns the numbers of three ever narrower classes of a site: by audience, by age, and by kind and size. */
  classesOf(resource: number, site: number, size: number): number[] {
    const byAudience = 1 + (this.#audiences[resource] ?? 0);
    const byAge = 16 * byAudience + (this.#ages[resource] ?? 0);
    const byKind = 256 * byAge + 16 * (this.#kinds[resource] ?? 0) + classOf(size, SIZES);
    return [byAudience, byAge, byKind].map((id) => 16 ** 4 * site + id);
  }

  forget(resource: number): void {
    this.#clients[resource] = 0;
    this.#requests[resource] = 0;
  }
}
