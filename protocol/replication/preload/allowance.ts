import { PresageError } from '../../core/errors.ts';
import type { SiteId } from '../../core/ids.ts';
import { isActive, type Preload, type PreloadTerms } from './preload.ts';

/** What a token for preloads may take. */
export interface PreloadLimits {
  /** Of all its active preloads together. */
  readonly bytes: number;
  /** Those that have ended count for another day, while they are still known. */
  readonly preloads: number;
  /** Longest time from now until a preload ends, ms. */
  readonly keepMs: number;
}

/** A token as the preloads see it. */
export interface Allowance extends PreloadLimits {
  readonly site: SiteId;
  /** The ids of its preloads begin with these digits of its hash. So each PoP knows its share, and it can change no other preload. */
  readonly mark: string;
}

export const MARK_DIGITS = 4;

export const isOwnedBy = ({ site, mark }: Allowance, preload: Pick<Preload, 'id' | 'site'>): boolean =>
  preload.site === site && preload.id.startsWith(mark);

/** Returns the limit that a further preload would exceed, with what it would come to. */
export function exceededBy(
  allowance: Allowance,
  terms: Pick<PreloadTerms, 'id' | 'bytes'>,
  known: readonly Preload[],
  now: number,
): { readonly limit: 'bytes' | 'preloads'; readonly amount: number } | undefined {
  const others = known.filter((one) => isOwnedBy(allowance, one) && one.id !== terms.id);
  if (others.length >= allowance.preloads) return { limit: 'preloads', amount: others.length + 1 };
  const bytes = others.reduce((sum, one) => sum + (isActive(one, now) ? one.bytes : 0), terms.bytes);
  return bytes > allowance.bytes ? { limit: 'bytes', amount: bytes } : undefined;
}

export const outOfScope = (what: string): PresageError => new PresageError('PRELOAD_SCOPE', what);
