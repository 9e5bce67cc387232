import { LRUCache } from 'lru-cache';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { START_SEGMENTS } from '../formats/outline.ts';
import type { References } from './reader.ts';

const MIB = 1024 * 1024;
/** Estimates the memory of an entry, bytes. */
const sizeCalculation = (_: unknown, key: string): number => 2 * key.length + 192;

interface Segment {
  next: ResourceKey | undefined;
  isRequested: boolean;
  /** Whether its playlist was meant for one client. */
  isPersonal: boolean;
}

/** Predicts the segments that players request next, from their playlists. */
export class Playback {
  readonly #segments = new LRUCache<ResourceKey, Segment>({ maxSize: 16 * MIB, sizeCalculation });

  /** Records the order of the segments in a playlist. Returns those that its players request next. */
  list({ tracks, updateMs }: Pick<References, 'tracks' | 'updateMs'>, isPersonal: boolean): ResourceKey[] {
    for (const { segments } of tracks)
      segments.forEach((key, index) => {
        const known = this.#segments.get(key);
        // Keep a known successor, or an older version of a live playlist would cut off the segments of a newer one.
        if (known) known.next = segments[index + 1] ?? known.next;
        else this.#segments.set(key, { next: segments[index + 1], isRequested: false, isPersonal });
      });
    const defaults = tracks.filter(({ isDefault }) => isDefault);
    if (updateMs === undefined) return defaults.flatMap(({ segments }) => segments.slice(0, START_SEGMENTS));
    const watched = tracks.filter(({ segments }) =>
      segments.slice(-2 * START_SEGMENTS).some((key) => this.#segments.peek(key)?.isRequested),
    );
    return (watched.length > 0 ? watched : defaults).flatMap(({ segments }) =>
      segments.slice(-START_SEGMENTS),
    );
  }

  /** Records a request for a segment. Returns the segments after it, or undefined if no playlist lists it. */
  play(key: ResourceKey): { readonly next: ResourceKey[]; readonly isPersonal: boolean } | undefined {
    const segment = this.#segments.get(key);
    if (!segment) return undefined;
    segment.isRequested = true;
    const next: ResourceKey[] = [];
    for (let at = segment.next; at && next.length < START_SEGMENTS; at = this.#segments.get(at)?.next)
      next.push(at);
    return { next, isPersonal: segment.isPersonal };
  }
}
