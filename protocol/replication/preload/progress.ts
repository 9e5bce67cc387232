import type { Preload } from './preload.ts';

/** Why a PoP does not hold a file. Only `unavailable` usually ends without the operator. */
export const FAILURES = {
  unavailable: 'the file could not be fetched yet',
  'not-found': 'the origin does not have the file',
  status: 'the origin does not respond with the file',
  uncacheable: 'the response cannot be stored',
  'wrong-hash': 'the file has another hash than the list states',
  'too-large': 'the file is larger than storage.maxObject, and the origin sends no ranges',
  'no-room': 'the share of storage.budget or storage.objects for preloads is used up',
} as const;

export type FailureReason = keyof typeof FAILURES;
export const isFailureReason = (text: string): text is FailureReason => Object.hasOwn(FAILURES, text);

/** Maximum length of the detail of a failure, characters. */
export const DETAIL_MAX = 200;
/** Maximum number of failures that a report names. */
export const EXAMPLES_MAX = 10;

export interface PreloadFailure {
  readonly reason: FailureReason;
  readonly detail: string;
}

export const failure = (reason: FailureReason, detail = ''): PreloadFailure => ({
  reason,
  detail: detail.slice(0, DETAIL_MAX),
});

/** The state of a preload on one PoP. */
export interface Report {
  /** Number of pages from the start of the list whose files the PoP has tried to get. */
  readonly pages: number;
  /** Numbers of files. `expiring` counts the held ones that are not kept fresh; see `renewalOf`. */
  readonly held: number;
  readonly expiring: number;
  readonly failed: number;
  /** Bytes that are kept, including parts of files. */
  readonly bytes: number;
  /** SHA-256 over the URLs and the SHA-256 of their stored bytes. Set only while all files are held. */
  readonly proof: string | undefined;
  /** The first failures, with the position of their file in the list. */
  readonly examples: readonly (PreloadFailure & { readonly index: number })[];
}

export const POP_STATES = [
  'confirmed',
  'copying',
  'failed',
  'unreachable',
  'incompatible',
  'drained',
] as const;
export type PreloadPopState = (typeof POP_STATES)[number];

export const STATES = ['confirmed', 'copying', 'failed', 'cancelled', 'ended'] as const;
export type State = (typeof STATES)[number];

/** Returns the state of a PoP that has replied. It has failed once only the operator can bring it any further. */
export function stateOfReport({ files }: Preload, { proof, held, failed }: Report): PreloadPopState {
  if (proof !== undefined) return 'confirmed';
  return failed > 0 && held + failed === files ? 'failed' : 'copying';
}

interface PopProgress {
  readonly site: string;
  readonly state: PreloadPopState;
  readonly proof: string | null;
}

/** Whether PoPs that hold all files of a site hold different bytes. */
export function proofsDiffer(pops: readonly PopProgress[]): boolean {
  const proven = pops.filter(({ proof }) => proof !== null);
  const proofs = new Map(proven.map(({ site, proof }) => [site, proof]));
  return proven.some(({ site, proof }) => proofs.get(site) !== proof);
}

/**
 * Returns the state of a preload from those of its target PoPs. A PoP that is down is awaited, unless it is drained.
 */
export function stateOfPreload(preload: Preload, pops: readonly PopProgress[], now: number): State {
  if (preload.isCancelled) return 'cancelled';
  if (now >= preload.until) return 'ended';
  const any = (state: PreloadPopState) => pops.some((pop) => pop.state === state);
  if (any('copying')) return 'copying';
  if (any('failed') || any('incompatible') || proofsDiffer(pops)) return 'failed';
  const isProven = ({ site }: PopProgress) =>
    pops.some((pop) => pop.site === site && pop.state === 'confirmed');
  return any('confirmed') && !any('unreachable') && pops.every(isProven) ? 'confirmed' : 'copying';
}
