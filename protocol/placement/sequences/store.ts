import type { SiteId } from '../../core/ids.ts';

/** Number of a client's last files that are compared with a sequence, and how many of them it must share. */
export const RECENT = 8;
const SHARED_MIN = 3;
/** Places before and after a file within which the others may lie, because parallel requests change places. */
export const BEFORE = 16;
const AFTER = 3;
/** Maximum number of files by which replication runs ahead of a client. */
export const AHEAD = 128;
/** Number of sequences through which a file is found. */
const PLACES_MAX = 6;
/** Maximum number of files in all sequences. Each takes up to 200 bytes. */
export const STEPS_MAX = 32_768;

/** The distinct files of one visit to a site, in order. It names no client and no time. */
export interface RequestSequence<File, Peer> {
  readonly site: SiteId;
  /** Empty once the sequence is forgotten. */
  readonly files: File[];
  /** The PoP that has sent it; undefined for a visit to this one. */
  readonly source: Peer | undefined;
  /** Whether the source has more of it, and has not been asked for that yet. */
  hasMore: boolean;
}

interface Place<File, Peer> {
  readonly sequence: RequestSequence<File, Peer>;
  readonly index: number;
}

/** The place of a client in an earlier sequence. */
export interface Match<File, Peer> extends Place<File, Peer> {
  /** Number of the client's last files that lie near this place. */
  readonly shared: number;
  /** Number of files after it, up to `AHEAD`. */
  readonly left: number;
}

/** The sequences of a site, oldest first, and the number of their files. */
interface Chapter<File, Peer> {
  readonly sequences: RequestSequence<File, Peer>[];
  steps: number;
}

/**
 * The sequences that a PoP knows. The site with the most files forgets its oldest, so a busy one displaces no other.
 */
export class SequenceStore<File, Peer> {
  /** Newest first. */
  readonly #places = new Map<File, readonly Place<File, Peer>[]>();
  readonly #chapters = new Map<SiteId, Chapter<File, Peer>>();
  #steps = 0;

  /** Adds a sequence with at least one file. */
  open(site: SiteId, files: Iterable<File>, source?: Peer, hasMore = false): RequestSequence<File, Peer> {
    const sequence: RequestSequence<File, Peer> = { site, files: [], source, hasMore };
    const chapter = this.#chapters.getOrInsertComputed(site, () => ({ sequences: [], steps: 0 }));
    chapter.sequences.push(sequence);
    for (const file of files) this.#append(chapter, sequence, file);
    this.#trim();
    return sequence;
  }

  /** Adds a file to a sequence that is not forgotten, unless it has the file already. */
  extend(sequence: RequestSequence<File, Peer>, file: File): void {
    this.#append(this.#chapters.get(sequence.site)!, sequence, file);
    this.#trim();
  }

  /**
   * Returns the sequence that goes on after the last of `recent`, and shares most of them; of equal ones, the newest.
   */
  match(
    recent: readonly File[],
    counts: (sequence: RequestSequence<File, Peer>) => boolean,
  ): Match<File, Peer> | undefined {
    let best: Match<File, Peer> | undefined;
    if (recent.length < SHARED_MIN) return undefined;
    for (const { sequence, index } of this.#places.get(recent.at(-1)!) ?? []) {
      const left = Math.min(AHEAD, sequence.files.length - index - 1);
      if (left === 0 || !counts(sequence)) continue;
      const near = sequence.files.slice(Math.max(0, index - BEFORE), index + 1 + AFTER);
      const shared = recent.filter((file) => near.includes(file)).length;
      const isBetter = best ? shared > best.shared : shared >= SHARED_MIN;
      if (isBetter) best = { sequence, index, shared, left };
    }
    return best;
  }

  #append(chapter: Chapter<File, Peer>, sequence: RequestSequence<File, Peer>, file: File): void {
    const places = this.#places.get(file) ?? [];
    if (places.some((place) => place.sequence === sequence)) return;
    const place = { sequence, index: sequence.files.push(file) - 1 };
    // Unlike a spread, `concat` leaves no spare capacity in the array.
    this.#places.set(file, [place].concat(places.slice(0, PLACES_MAX - 1)));
    chapter.steps += 1;
    this.#steps += 1;
  }

  #trim(): void {
    while (this.#steps > STEPS_MAX) {
      const chapter = [...this.#chapters.values()].reduce((a, b) => (b.steps > a.steps ? b : a));
      const sequence = chapter.sequences.shift()!;
      if (chapter.sequences.length === 0) this.#chapters.delete(sequence.site);
      chapter.steps -= sequence.files.length;
      this.#steps -= sequence.files.length;
      for (const file of sequence.files.splice(0)) {
        const others = this.#places.get(file)?.filter((place) => place.sequence !== sequence) ?? [];
        if (others.length > 0) this.#places.set(file, others);
        else this.#places.delete(file);
      }
    }
  }
}
