import { digestOf } from '../../../protocol/consensus/agreement/header.ts';
import type {
  Application,
  HeightContext,
  Included,
  Proposed,
  Transition,
} from '../../../protocol/consensus/agreement/steps.ts';
import { ForecastApplication, type LocalForecast } from '../../../protocol/consensus/decision/application.ts';
import type { ClusterTrust } from '../../../protocol/consensus/decision/roster.ts';
import type { PopId } from '../../../protocol/core/ids.ts';

/**
 * Validates proposals and computes transitions once for all PoPs, to save time. The simulation of agreement checks
 * separately that PoPs compute the same results.
 */
export class SharedForecasts {
  readonly #trust: ClusterTrust;
  readonly #valid = new WeakMap<Uint8Array, boolean>();
  readonly #real: ForecastApplication;
  readonly #vouched: (height: number, proposer: PopId, id: string) => void;
  #applied: { readonly of: string; readonly transition: Transition } | undefined;

  /** `vouched` is called for each proposal. */
  constructor(
    trust: ClusterTrust,
    self: PopId,
    vouched: (height: number, proposer: PopId, id: string) => void,
  ) {
    this.#trust = trust;
    this.#vouched = vouched;
    this.#real = new ForecastApplication({ self, trust, view: () => undefined });
  }

  /** The application of one PoP. */
  of(self: PopId, view: () => LocalForecast): Application {
    const own = new ForecastApplication({ self, trust: this.#trust, view });
    return {
      propose: (epoch: HeightContext, operations: readonly Uint8Array[]): Proposed => {
        const made = own.propose(epoch, operations);
        this.#vouched(epoch.height, self, digestOf(made.body));
        return made;
      },
      validate: (body, epoch) => this.#validate(body, epoch),
      apply: (epoch, included) => this.#apply(epoch, included),
    };
  }

  #validate(body: Uint8Array, epoch: HeightContext): boolean {
    const known = this.#valid.get(body) ?? this.#real.validate(body, epoch);
    this.#valid.set(body, known);
    return known;
  }

  #apply(epoch: HeightContext, included: readonly Included[]): Transition {
    const of = `${epoch.chain} ${included.map(({ slot }) => slot).join()}`;
    if (this.#applied?.of !== of) this.#applied = { of, transition: this.#real.apply(epoch, included) };
    return this.#applied.transition;
  }
}
