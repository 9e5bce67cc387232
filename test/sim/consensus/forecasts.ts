import { digestOf } from '../../../protocol/consensus/agreement/header.ts';
import type {
  Application,
  HeightContext,
  Included,
  Proposed,
  Transition,
} from '../../../protocol/consensus/agreement/steps.ts';
import { ForecastApplication, type LocalForecast } from '../../../protocol/consensus/decision/application.ts';
import { Plan, popsOf } from '../../../protocol/consensus/decision/plan.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { charterOf } from '../../property/consensus/decision/charter.ts';
import {
  proposal,
  REGIONS,
  requests,
  resource,
  SITES,
  START,
} from '../../property/consensus/decision/cluster.ts';
import type { ApplicationOptions } from './application.ts';
import { TRUST } from './operator.ts';

/** Maximum number of resources per forecast. A few suffice to check that all PoPs compute the same state. */
const RESOURCES = 6;
const CHARTER = charterOf();

/** Returns a random forecast, so that PoPs disagree. */
function viewOf(random: Random, height: number): LocalForecast {
  const upTo = (most: number) => Math.floor(random.float() * (most + 1));
  return {
    at: START + height * 30_000 + upTo(5_000),
    window: START + height * 30_000,
    cap: proposal().cap,
    windowMs: 30_000,
    forecasts: Array.from({ length: upTo(RESOURCES) }, (_, number) =>
      resource(
        number,
        REGIONS.slice(0, 1 + upTo(3)).map((region) =>
          requests(region, { next: upTo(1_000), mean: upTo(20_000), observed: 0 }),
        ),
        { site: SITES[number % 2]! },
      ),
    ),
    observed: () => upTo(5_000),
  };
}

/** Wraps the daemon's real application, to check that PoPs also agree on state transitions and plans. */
export class SimulatedForecasts implements Application {
  readonly #options: ApplicationOptions;
  readonly #real: ForecastApplication;

  constructor(options: ApplicationOptions) {
    this.#options = options;
    const { self, random } = options;
    const view = ({ height }: { readonly height: number }) =>
      random.float() < 0.1 ? undefined : viewOf(random, height);
    this.#real = new ForecastApplication({ self, trust: TRUST, view });
  }

  propose(epoch: HeightContext, operations: readonly Uint8Array[]): Proposed {
    const { witness, lies, random, self } = this.#options;
    const made = this.#real.propose(epoch, operations);
    if (lies && random.float() < 0.5) return { body: Uint8Array.of(0, 1, 2), carried: [] };
    witness?.vouched(epoch.height, self, digestOf(made.body));
    return made;
  }

  validate(body: Uint8Array, epoch: HeightContext, proposer: PopId): boolean {
    const valid = this.#real.validate(body, epoch);
    if (valid) this.#options.witness?.vouched(epoch.height, proposer, digestOf(body));
    return valid;
  }

  apply(epoch: HeightContext, included: readonly Included[]): Transition {
    const next = this.#real.apply(epoch, included);
    const state = this.#real.stateOf(next.state);
    this.#options.witness?.applied(state);
    this.#options.witness?.plans(digestOf(next.state), new Plan(state.vector, popsOf(state), CHARTER).hash);
    return next;
  }
}
