import type { Config } from '../../../node/config/config.ts';
import { SHIPPED } from '../../support/shipped.ts';
import type { SeededDraws } from './random.ts';

/** The sizes of a PoP, from which many of its thresholds follow. */
export type Sizes = Pick<Config, 'storage' | 'memory'>;

export const SMALL: Sizes = {
  storage: { ...SHIPPED.storage, budget: 256 << 20, memory: 32 << 20, objects: 10_000 },
  memory: { ...SHIPPED.memory, history: 8 << 20 },
};

export const drawSizes = (draws: SeededDraws): Sizes =>
  draws.pick([SMALL, { storage: SHIPPED.storage, memory: SHIPPED.memory }]);
