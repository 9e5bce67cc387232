import type { PopId } from '../../core/ids.ts';

// A PoP that was stopped may have missed purges, and one peer need not make up for that: it may have been stopped too.
//
// A and B are down while C completes a purge. Then C fails, and A and B return. They agree with each other, and both lack the
// purge. So they stay *unsure* of the responses that they had stored, and fetch each of them again. A 304 would hide a write
// that has kept the ETag, so only a URL that names its hash is revalidated.

/** Decides when a PoP has all purges that were completed while it was not running. */
export class Absence {
  /** Whether no purge can be missing. Once set, it holds until the process ends. */
  isMadeUp: boolean;
  readonly #reconciled = new Set<PopId>();

  constructor(isMadeUp: boolean) {
    this.isMadeUp = isMadeUp;
  }

  /** Notes that this PoP has all notices of a peer. `isSure` is that peer's own `isMadeUp`. Every issuer stores its purges. */
  reconciled(peer: PopId, isSure: boolean, roster: readonly PopId[]): void {
    this.#reconciled.add(peer);
    this.isMadeUp ||= isSure || roster.every((pop) => this.#reconciled.has(pop));
  }
}
