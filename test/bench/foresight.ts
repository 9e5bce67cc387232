import { ringLayout } from '../../node/cli/simulation/layout.ts';
import { PresagePolicy } from '../../node/cli/simulation/presage.ts';
import { type Policy, Replay } from '../../node/cli/simulation/replay.ts';
import type { Trace } from '../../node/cli/simulation/trace.ts';
import type { BenchOptions } from './bench.ts';
import { type Publisher, publishingSite, readAudience } from './publisher.ts';
import { rounded, sum } from './statistics.ts';

const POPS = 5;
const STORAGE_SHARE = 0.1;
const USUAL = { seed: 1, families: 20, filesPerDay: 12, abroad: 0.05 };

export const SITES: Readonly<Record<string, Publisher>> = {
  editions: USUAL,
  touring: { ...USUAL, seed: 2, movesAfterHours: 72 },
  rare: { ...USUAL, seed: 3, filesPerDay: 2 },
  flood: { ...USUAL, seed: 4, families: 10, filesPerDay: 48 },
  mixed: { ...USUAL, seed: 5, abroad: 0.25 },
};

export const USAGE = `npm run bench -- foresight [${Object.keys(SITES).join('|')}…] [--json]`;

/** Presage without forecasts, which copies each new file to every PoP, and keeps it as long as its family's record suggests. */
class Everywhere extends PresagePolicy {
  readonly #published: NonNullable<Trace['published']>;
  #isStarted = false;

  constructor({ published = [] }: Trace) {
    super({ hasForecasts: false });
    this.#published = published;
  }

  override advance(now: number, replay: Replay): void {
    super.advance(now, replay);
    if (this.#isStarted) return;
    this.#isStarted = true;
    for (const { at, resource } of this.#published.toReversed())
      replay.schedule(at, () => {
        for (let pop = 0; pop < POPS; pop += 1) replay.copy(pop, resource);
      });
  }
}

/** Replays a site with four ways to treat new names. Waiting is the latency beyond the round trip to the PoP. */
export function compare(trace: Trace) {
  const layout = ringLayout(POPS);
  const storage = STORAGE_SHARE * sum(trace.sizes);
  const play = (names: Trace, policy: Policy) => {
    const replay = new Replay(names, { ...layout, storage, bandwidth: 50 << 20 }, policy);
    const { latencyMs, wastedBytes, originBytes, hitRatio } = replay.run();
    return { waitMs: latencyMs.mean - layout.clientMs, hitRatio, unusedBytes: wastedBytes, originBytes };
  };
  return {
    nowhere: play({ ...trace, published: [] }, new PresagePolicy({ hasForecasts: false })),
    everywhere: play(trace, new Everywhere(trace)),
    'record alone': play(trace, new PresagePolicy({ hasForecasts: false })),
    forecast: play(trace, new PresagePolicy()),
  };
}

/**
 * Whether the forecast matters for new files: the waiting relative to copying them nowhere, and the unused bytes relative
 * to copying them everywhere. `record alone` knows only how many earlier files of the index each PoP has needed.
 */
export async function run({ cases, json }: BenchOptions) {
  const audience = await readAudience(POPS);
  const rows = (cases.length > 0 ? cases : Object.keys(SITES)).flatMap((site) => {
    const publisher = SITES[site];
    if (!publisher) throw new Error(`usage: ${USAGE}`);
    const ways = compare(publishingSite(audience, publisher));
    return Object.entries(ways).map(([way, { waitMs, hitRatio, unusedBytes, originBytes }]) => ({
      site,
      way,
      waitMs: rounded(waitMs, 2),
      hitRatio,
      waiting: rounded(waitMs / ways.nowhere.waitMs, 2),
      unused: rounded(unusedBytes / ways.everywhere.unusedBytes, 2),
      origin: rounded(originBytes / ways.nowhere.originBytes, 2),
    }));
  });
  if (!json) console.table(rows);
  const ours = rows.filter(({ way }) => way === 'forecast');
  return {
    name: 'foresight',
    unit: 'ms mean wait with the forecast, and without copies of new names',
    ours: ours[0]?.waitMs ?? 0,
    peer: rows[0]?.waitMs ?? 0,
    ratio: ours[0]?.waiting ?? 0,
    runs: ours.map(({ waiting }) => waiting),
    rows,
  };
}
