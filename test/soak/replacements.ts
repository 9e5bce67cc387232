import { PIECE_BYTES } from '../../protocol/core/ports/extents.ts';
import type { Failure } from './causes.ts';
import { bodyOf, LIFETIME_SECONDS } from './site.ts';

/**
 * The sliced files that the origin has replaced. Only `ORIGIN_CHANGED` tells a PoP that the version of a slice is gone,
 * so each replacement excuses one at each PoP, for as long as the old version would have been fresh.
 */
export class Replacements {
  readonly #all: { readonly at: number; readonly noticedBy: Set<Failure['pop']> }[] = [];

  /** Records a new version of a resource, at `at` seconds since the start. */
  add(id: number, at: number): void {
    if (bodyOf(id, 0).length > PIECE_BYTES) this.#all.push({ at, noticedBy: new Set() });
  }

  /** Returns the cause of a failure that has happened `times` times, and uses up as many replacements. */
  excuse({ kind, pop, since }: Failure, times: number): string | undefined {
    if (!kind.startsWith('pull_failures ORIGIN_CHANGED')) return undefined;
    const open = this.#all.filter(
      ({ at, noticedBy }) => since <= at + LIFETIME_SECONDS && !noticedBy.has(pop),
    );
    for (const { noticedBy } of open.slice(0, times)) noticedBy.add(pop);
    return open.length >= times ? 'a sliced file was replaced' : undefined;
  }
}
