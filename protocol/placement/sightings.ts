import { countBits } from '../core/math/integers.ts';
import { DEPTH_MAX, isRestDepth, isSizeOfPiece, START_BYTES } from '../core/slices.ts';
import type { ClientBits } from '../demand/summary.ts';
import { isMediaKind, KINDS } from '../sites/file-types.ts';

// A few requests at another PoP say little about whether a replica would be used here. So `Utility` learns that chance
// for classes of similar resources. This file assigns the classes, from *sightings*: the rows of demand summaries.
//
// A class combines the *audience* (how many client networks requested the resource), the age since its first sighting,
// the kind of content and the size. A new image that three networks requested is thus in another class than one of 500
// files that a single crawler fetched. Such a run of one client through many files is a *sweep*.
//
// Most viewers leave a video early. So the slices after the start of audio or video, its *rest*, share no class with anything
// else, and each depth has its own. The start shares the wider classes of its head, which learn twice as fast that way.
// A download is read to its end, so all its slices learn together.

/** A client sweeps if it is the only one to request more than this many files. */
const SWEEP_FILES = 32;
/** Upper bounds of the audience classes, in client networks. */
const CLIENTS = [1, 2, 4];
/** Upper bounds of the age classes, s: a minute, 8 minutes, about an hour and about 8 hours. */
const AGES_S = [60, 480, 3_840, 30_720];
/** Upper bounds of the size classes, bytes. They separate playlists from segments, and thumbnails from posters. */
const SIZES = [8 << 10, 256 << 10, 8 << 20];
/** Audience class of a file that was requested only in a sweep. */
const SWEPT = CLIENTS.length + 1;

const classOf = (value: number, limits: readonly number[]): number =>
  limits.findLastIndex((limit) => value > limit) + 1;

/** Whether a client sweeps that alone has requested `files` of `all` files. At a busy PoP, many clients look like one. */
export const isSweep = (files: number, all: number): boolean => files > Math.max(SWEEP_FILES, all / 16);

/** One resource's row in a demand summary. */
export interface Sighting {
  readonly resource: number;
  readonly requests: number;
  /** Index in `KINDS`. */
  readonly kind: number;
  /** See `depthOf`; 0 by default. */
  readonly depth?: number;
  readonly clients: ClientBits;
}

/** Classifies resources as of their last sighting. A resource is identified by an index below `capacity`. */
export class Sightings {
  readonly #firstAt: Uint32Array;
  /** `ClientBits` folded into 32 bits, which is enough to count a few client networks. */
  readonly #clients: Uint32Array;
  readonly #isSeen: Uint8Array;
  readonly #audiences: Uint8Array;
  readonly #ages: Uint8Array;
  readonly #kinds: Uint8Array;
  readonly #depths: Uint8Array;

  constructor(capacity: number) {
    this.#firstAt = new Uint32Array(capacity);
    this.#clients = new Uint32Array(capacity);
    this.#isSeen = new Uint8Array(capacity);
    this.#audiences = new Uint8Array(capacity);
    this.#ages = new Uint8Array(capacity);
    this.#kinds = new Uint8Array(capacity);
    this.#depths = new Uint8Array(capacity);
  }

  /** Adds the summary of one PoP, which ends at `now`, s. */
  add(sightings: readonly Sighting[], now: number): void {
    const byClients = Map.groupBy(sightings, ({ clients: [low, high] }) => (low | high) >>> 0);
    for (const [bits, files] of byClients) {
      for (const { resource, requests, kind, depth = 0 } of files) {
        if (!this.has(resource)) this.#firstAt[resource] = now;
        const clients = ((this.#clients[resource] ?? 0) | bits) >>> 0;
        const audience = classOf(countBits(clients), CLIENTS);
        this.#clients[resource] = clients;
        if (requests > 0) this.#isSeen[resource] = 1;
        this.#audiences[resource] =
          audience === 0 && isSweep(files.length, sightings.length) ? SWEPT : audience;
        this.#ages[resource] = classOf(now - (this.#firstAt[resource] ?? 0), AGES_S);
        this.#kinds[resource] = kind < KINDS.length ? kind : 0;
        // Keep a known depth, because older PoPs report none.
        if (isMediaKind(kind)) this.#depths[resource] ||= depth;
      }
    }
  }

  /** Whether any summary has had a request for the resource. */
  has(resource: number): boolean {
    return this.#isSeen[resource] === 1;
  }

  /** Whether further requests are unlikely: the file was part of a sweep, or looks like a live stream segment. */
  isFleeting(resource: number, size: number): boolean {
    if (this.#audiences[resource] === SWEPT) return true;
    // Do not take a video in slices for a live segment, because it is a whole film.
    if (isSizeOfPiece(size) || this.#depths[resource]) return false;
    return this.#ages[resource] === 0 && isMediaKind(this.#kinds[resource] ?? 0);
  }

  /** Returns the bytes of a resource that a player needs only after it has begun to play; 0 unless it is audio or video. */
  restBytes(resource: number, size: number): number {
    if (!isMediaKind(this.#kinds[resource] ?? 0)) return 0;
    return isRestDepth(this.#depths[resource] ?? 0) ? size : Math.max(0, size - START_BYTES);
  }

  /** Returns the ids of three nested classes within a site: by audience, also by age, and also by kind and size. */
  classesOf(resource: number, site: number, size: number): number[] {
    const byAudience = 1 + (this.#audiences[resource] ?? 0);
    const byAge = 16 * byAudience + (this.#ages[resource] ?? 0);
    const byKind = 256 * byAge + 16 * (this.#kinds[resource] ?? 0) + classOf(size, SIZES);
    const depth = this.#depths[resource] ?? 0;
    const widely = isRestDepth(depth) ? depth : 0;
    const idOf = (id: number, atDepth: number) => (DEPTH_MAX + 1) * (16 ** 4 * site + id) + atDepth;
    return [idOf(byAudience, widely), idOf(byAge, widely), idOf(byKind, depth)];
  }

  forget(resource: number): void {
    this.#clients[resource] = 0;
    this.#isSeen[resource] = 0;
    this.#depths[resource] = 0;
  }
}
