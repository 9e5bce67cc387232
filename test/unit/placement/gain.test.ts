import { describe, expect, it } from 'vitest';
import { REACTIVE_POLICIES } from '../../../node/cli/simulation/policies.ts';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import { Replay } from '../../../node/cli/simulation/replay.ts';
import type { Trace } from '../../../node/cli/simulation/trace.ts';
import { FLEETING_LOADS, spread } from '../../bench/fleeting-loads.ts';
import { articlesAfterThumbnails, repeatedBuilds, traceOf } from '../../bench/mechanisms/loads.ts';
import { movingCrowd } from '../../bench/race/loads/generated.ts';
import { optionsOf, POPS } from '../../bench/traces.ts';

// Replays are deterministic, but any change of placement also changes the samples that eviction draws. The bounds leave
// room for that. Before you raise one, compare `npm run bench -- utility` with and without your change.

interface Case {
  readonly load: () => Trace;
  /** Storage of each PoP, as a share of the unique bytes. */
  readonly storage: number;
  readonly warmUpS?: number;
  /** Waiting and origin bytes are relative to cooperative caches, and unused bytes to those served. */
  readonly max: { readonly waiting: number; readonly origin: number; readonly unused: number };
}

const COOPERATIVE = REACTIVE_POLICIES.find(({ name }) => name === 'cooperative')!;

const CASES: Readonly<Record<string, Case>> = {
  'a newspaper': {
    load: () => spread(FLEETING_LOADS.newspaper(1), POPS),
    storage: 0.1,
    max: { waiting: 0.86, origin: 1.02, unused: 0.035 },
  },
  'a front page that changes within minutes': {
    load: () =>
      spread(
        FLEETING_LOADS.newspaper(1).map((one) => ({ ...one, at: one.at / 20 })),
        POPS,
      ),
    storage: 0.1,
    max: { waiting: 1.02, origin: 1.25, unused: 0.035 },
  },
  'new articles in a full store': {
    load: articlesAfterThumbnails,
    storage: 0.18,
    warmUpS: 12 * 3_600 + 70,
    max: { waiting: 0.87, origin: 0.97, unused: 0.75 },
  },
  'repeated builds': {
    load: repeatedBuilds,
    storage: 0.3,
    max: { waiting: 0.41, origin: 1.01, unused: 0.12 },
  },
  'a crowd that moves between regions': {
    load: () => traceOf(movingCrowd({ seed: 1, rate: 30, seconds: 300, warmUp: 0 }).requests),
    storage: 0.1,
    max: { waiting: 0.87, origin: 1.08, unused: 0.105 },
  },
  'a crawler among readers': {
    load: () => spread(FLEETING_LOADS['sweep-among-readers'](1, 0.25), POPS),
    storage: 1,
    max: { waiting: 0.91, origin: 1, unused: 0.4 },
  },
};

describe('Placement', () => {
  it.each(Object.entries(CASES))(
    'bounds waiting and bytes in a replay of %s',
    (_, { load, storage, warmUpS = 0, max }) => {
      const trace = load();
      const options = { ...optionsOf(trace, storage), warmUpS };
      const replay = new Replay(trace, options, new PresagePolicy());
      const [ours, theirs] = [replay.run(), new Replay(trace, options, COOPERATIVE).run()];
      expect.soft(ours.latencyMs.mean / theirs.latencyMs.mean, 'waiting').toBeLessThan(max.waiting);
      expect.soft(ours.originBytes / theirs.originBytes, 'origin bytes').toBeLessThan(max.origin);
      expect.soft(ours.wastedBytes / replay.totals.bytes, 'unused bytes').toBeLessThan(max.unused);
    },
  );
});
