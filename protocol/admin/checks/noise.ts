import { differences, type Fingerprint } from '../../core/fingerprint.ts';
import { PART_LENGTH_MAX } from './messages.ts';

/** A response with its decoded body, one character for each byte. */
export interface CheckSample {
  readonly fingerprint: Fingerprint;
  /** Whether the rules would let other clients have it. */
  readonly isShareable: boolean;
  readonly text: string;
}

/** Returns the parts in which two responses differ for a client: `status`, `body`, `privacy`, or names of headers. */
export function partsBetween(a: Omit<CheckSample, 'text'>, b: Omit<CheckSample, 'text'>): string[] {
  const parts = differences(a.fingerprint, b.fingerprint, 'content').map((part) =>
    part.slice(0, PART_LENGTH_MAX),
  );
  return a.isShareable === b.isShareable || parts[0] === 'status' ? parts : [...parts, 'privacy'];
}

/** Names of values that each visitor must have for themselves. A nonce or a clock has none of them. */
const TOKEN = /[cx]srf|token|sess(?:ion)?_?id/i;
/** Number of words before a value among which its name may stand, as in `name="csrf" value="…"`. */
const NAME_DISTANCE = 3;

const wordsOf = ({ text }: CheckSample): string[] => text.split(/[\s<>"']+/);

/** What differs between two responses to the same request, such as a nonce, and so says nothing about a third. */
export class Noise {
  readonly parts: readonly string[];
  readonly #base: CheckSample;
  #baseWords: readonly string[] | undefined;
  /** Positions of the words that differ. Undefined if the bodies have different numbers of words. */
  readonly #positions: ReadonlySet<number> | undefined = new Set();

  constructor(base: CheckSample, other: CheckSample = base) {
    this.#base = base;
    this.parts = partsBetween(base, other);
    if (!this.parts.includes('body')) return;
    const words = wordsOf(other);
    const isAligned = words.length === this.#words.length;
    this.#positions = isAligned
      ? new Set([...words.keys()].filter((at) => words[at] !== this.#words[at]))
      : undefined;
  }

  get #words(): readonly string[] {
    this.#baseWords ??= wordsOf(this.#base);
    return this.#baseWords;
  }

  get hasToken(): boolean {
    const isNamed = (at: number) =>
      this.#words
        .slice(Math.max(0, at - NAME_DISTANCE), at + 1)
        .some((word) => TOKEN.test(word.slice(0, 64)));
    return this.parts.some((name) => TOKEN.test(name)) || [...(this.#positions ?? [])].some(isNamed);
  }

  /** Returns the further parts in which a response differs from the base. Words that repeat one of `echoes` do not count. */
  beyond(sample: CheckSample, echoes: readonly string[] = []): string[] {
    return partsBetween(this.#base, sample).filter((part) =>
      part === 'body' ? !this.#explains(sample, echoes) : !this.parts.includes(part),
    );
  }

  #explains(sample: CheckSample, echoes: readonly string[]): boolean {
    const positions = this.#positions;
    if (!positions) return true;
    // A body that was too large has no text.
    if (sample.text === '') return false;
    if (positions.size === 0 && echoes.length === 0) return false;
    const words = wordsOf(sample);
    const isExcused = (word: string, at: number) =>
      word === this.#words[at] || positions.has(at) || echoes.some((echo) => word.includes(echo));
    return words.length === this.#words.length && words.every(isExcused);
  }
}
