import { LRUCache } from 'lru-cache';
import type { ResourceKey } from '../../../protocol/ids.ts';
import type { References } from './reader.ts';

/** Number of segments that are fetched ahead of a player. Live players start this far from the end (RFC 8216 §6.3.3). */
const AHEAD = 3;
/** Number of consecutive segments that a client must request before the next ones are guessed. */
const EVIDENCE = 3;
/** The last number in a file name, before the extension. */
const NUMBER = /(?<!\d)\d{1,15}(?=[^\d/.]*\.\w+$)/;

const MIB = 1024 * 1024;
/** Estimates the memory of an entry, bytes. */
const sizeCalculation = (_: unknown, key: string): number => 2 * key.length + 192;

interface Segment {
  next: ResourceKey | undefined;
  isRequested: boolean;
  /** Whether its playlist was meant for one client. */
  isPersonal: boolean;
}

/** Predicts the segments that players request next, from playlists or else from the numbers in their URLs. */
export class Playback {
  readonly #segments = new LRUCache<ResourceKey, Segment>({ maxSize: 16 * MIB, sizeCalculation });
  /** Number of consecutive segments that a client has requested, by client and the key that would continue them. */
  readonly #walks = new LRUCache<string, number>({ maxSize: MIB, sizeCalculation });

  /** Whether a playlist lists the resource. */
  isListed(key: ResourceKey): boolean {
    return this.#segments.has(key);
  }

  /** Records the order of the segments in a playlist. Returns those that its players request next. */
  list({ tracks, updateMs }: Pick<References, 'tracks' | 'updateMs'>, isPersonal: boolean): ResourceKey[] {
    for (const { segments } of tracks)
      segments.forEach((key, index) => {
        const known = this.#segments.get(key);
        // An older version of a live playlist must not cut off the segments of a newer one.
        if (known) known.next = segments[index + 1] ?? known.next;
        else this.#segments.set(key, { next: segments[index + 1], isRequested: false, isPersonal });
      });
    const defaults = tracks.filter(({ isDefault }) => isDefault);
    if (updateMs === undefined) return defaults.flatMap(({ segments }) => segments.slice(0, AHEAD));
    const watched = tracks.filter(({ segments }) =>
      segments.slice(-2 * AHEAD).some((key) => this.#segments.peek(key)?.isRequested),
    );
    return (watched.length > 0 ? watched : defaults).flatMap(({ segments }) => segments.slice(-AHEAD));
  }

  /** Records a request for a segment. Returns the segments after it, or undefined if no playlist lists it. */
  play(key: ResourceKey): { readonly next: ResourceKey[]; readonly isPersonal: boolean } | undefined {
    const segment = this.#segments.get(key);
    if (!segment) return undefined;
    segment.isRequested = true;
    return { next: following(key, (at) => this.#segments.get(at)?.next), isPersonal: segment.isPersonal };
  }

  /** Records a request for an unlisted segment. Returns the next ones if the client requests them in order. */
  guess(key: ResourceKey, client: string): ResourceKey[] {
    const next = following(key, successorOf);
    if (next.length === 0) return [];
    const walked = (this.#walks.get(`${client} ${key}`) ?? 0) + 1;
    this.#walks.set(`${client} ${next[0]}`, walked);
    return walked >= EVIDENCE ? next : [];
  }
}

function following(key: ResourceKey, nextOf: (key: ResourceKey) => ResourceKey | undefined): ResourceKey[] {
  const keys: ResourceKey[] = [];
  for (let next = nextOf(key); next && keys.length < AHEAD; next = nextOf(next)) keys.push(next);
  return keys;
}

/** Increments the number in a file name: `a/seg-009.m4s` becomes `a/seg-010.m4s`. */
function successorOf(key: ResourceKey): ResourceKey | undefined {
  const [path = ''] = key.split('?', 1);
  const next = path.replace(NUMBER, (digits) => String(Number(digits) + 1).padStart(digits.length, '0'));
  return next === path ? undefined : ((next + key.slice(path.length)) as ResourceKey);
}
