import { BoundedMap } from '../../core/bounded-map.ts';
import type { PopId, ResourceKey, SiteId } from '../../core/ids.ts';
import type { Random } from '../../core/ports/random.ts';
import type { NamedPop, Replica } from '../../core/replica.ts';
import type { AuditVerdict } from './comparison.ts';

const SIGNERS_MAX = 1_024;
/** Lifetime that never causes an audit by itself, ms. */
const USUAL_LIFETIME_MS = 86_400_000;

/** Results of the audits of one PoP's signatures. */
export interface SignerAudits extends NamedPop, Readonly<Record<AuditVerdict, number>> {
  /** The last forged replica, or else the last different one, and the PoPs on which its signer claims to rely. */
  readonly example: { readonly key: ResourceKey; readonly reliesOn: readonly string[] } | undefined;
}

/** Selects the replicas from peers that are compared with the origin, and counts the results by signer. */
export class Audits {
  readonly #share: number;
  readonly #random: Random;
  readonly #longestMs = new Map<SiteId, number>();
  readonly #signers = new BoundedMap<PopId, SignerAudits>(SIGNERS_MAX);

  /** A `share` of 0 disables audits. */
  constructor(share: number, random: Random) {
    this.#share = share;
    this.#random = random;
  }

  get signers(): readonly SignerAudits[] {
    return [...this.#signers.values()];
  }

  /** Records the lifetime of a response that this PoP has received from the origin. */
  observeLifetime(site: SiteId, lifetimeMs: number): void {
    this.#longestMs.set(site, Math.max(lifetimeMs, this.#longestMs.get(site) ?? USUAL_LIFETIME_MS));
  }

  /** Selects a random share, and every replica with a longer lifetime than the site's origin has granted so far. */
  selects(site: SiteId, lifetimeMs: number): boolean {
    if (this.#share === 0) return false;
    return lifetimeMs > (this.#longestMs.get(site) ?? lifetimeMs) || this.#random.float() < this.#share;
  }

  record({ key, provenance }: Pick<Replica, 'key' | 'provenance'>, verdict: AuditVerdict): void {
    const sources = provenance?.sources ?? [];
    const signer = sources.at(-1);
    if (!signer) return;
    const before = this.#signers.get(signer.pop) ?? {
      ...signer,
      same: 0,
      different: 0,
      forged: 0,
      example: undefined,
    };
    const isExample = verdict === 'forged' || (verdict === 'different' && before.forged === 0);
    const example = isExample
      ? { key, reliesOn: sources.slice(0, -1).map(({ name }) => name) }
      : before.example;
    this.#signers.set(signer.pop, { ...before, [verdict]: before[verdict] + 1, example });
  }
}
