import { describe, expect, it } from 'vitest';
import { ringLayout } from '../../../node/cli/simulation/layout.ts';
import { REACTIVE_POLICIES } from '../../../node/cli/simulation/policies.ts';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import { type Policy, Replay } from '../../../node/cli/simulation/replay.ts';
import { slicesOf, withSlices } from '../../../node/cli/simulation/slices.ts';
import { type LoggedRequest, TraceBuilder, topLevelDomain } from '../../../node/cli/simulation/trace.ts';
import { SLICE_BYTES as MIB } from '../../../protocol/core/slices.ts';
import { Sightings } from '../../../protocol/placement/sightings.ts';
import { KINDS } from '../../../protocol/sites/file-types.ts';
import { spread } from '../../bench/fleeting-loads.ts';
import { mean } from '../../bench/statistics.ts';
import { type Followers, followers, library } from '../../bench/video-loads.ts';

const ROOMY = { storage: 1e13, bandwidth: 50 << 20 };
const VIDEOS = 120;

/** Returns the mean share of the start, of what followers skip, and of the whole file that the second PoP has before them, and the share of the replicated bytes that stay unused. */
function inPlace(
  load: Pick<Followers, 'size' | 'watched' | 'share'> & Partial<Followers>,
  others: readonly LoggedRequest[] = [],
) {
  const all = { videos: VIDEOS, extension: 'mp4', lagS: 120, ...load };
  const builder = new TraceBuilder();
  for (const request of [...followers(all), ...others]) builder.add(request);
  const files = builder.finish(
    2,
    topLevelDomain,
    new Map([
      ['p0', 0],
      ['p1', 1],
    ]),
  );
  const trace = withSlices(files);
  const replay = new Replay(
    trace,
    { ...ringLayout(2), ...ROOMY },
    new PresagePolicy({ hasForecasts: false }),
  );
  const held: number[][] = [];
  for (let file = VIDEOS / 2; file < VIDEOS; file += 1)
    replay.schedule(files.at[files.resource.indexOf(file)]! + all.lagS - 1, () =>
      held.push(slicesOf(trace, file).map((slice) => Number(replay.has(1, slice)))),
    );
  const { wastedBytes, prefetchedBytes } = replay.run();
  const share = (from: number, to?: number) => mean(held.map((slices) => mean(slices.slice(from, to))));
  return {
    start: share(0, 2),
    unwatched: share(load.watched / MIB),
    all: share(0),
    unused: wastedBytes / prefetchedBytes,
  };
}

describe('A video that is watched at another PoP', () => {
  it.each([
    [12, 2],
    [40, 2],
    [12, 5],
    [40, 20],
  ])('sends its start ahead, and not what viewers skip: %i MiB, of which they watch %i', (size, watched) => {
    const { start, unwatched, unused } = inPlace({ size: size * MIB, watched: watched * MIB, share: 0.6 });
    expect(start).toBeGreaterThan(0.9);
    expect(unwatched).toBeLessThan(0.05);
    expect(unused).toBeLessThanOrEqual(0.5);
  });

  it('travels whole if nearly all are watched to their end here too', () => {
    expect(inPlace({ size: 12 * MIB, watched: 12 * MIB, share: 0.9 }).all).toBeGreaterThan(0.9);
  });

  it('travels whole if it is viral, among videos of which viewers watch only the start', () => {
    const load = { videos: VIDEOS, extension: 'mp4', size: 12 * MIB, lagS: 60 };
    const others = followers({ ...load, watched: 2 * MIB, share: 0.6 }).map((one) => ({
      ...one,
      key: `/other${one.key}`,
    }));
    expect(inPlace({ ...load, watched: 12 * MIB, share: 1, viewers: 20 }, others).all).toBeGreaterThan(0.9);
  });

  it('leaves its rest to reading ahead at a chance at which a download travels whole', () => {
    const load = { size: 12 * MIB, watched: 12 * MIB, share: 0.6 };
    expect(inPlace(load).all).toBeLessThan(0.25);
    expect(inPlace({ ...load, extension: 'zip' }).all).toBeGreaterThan(0.9);
  });
});

it('lets the slices of a download learn together, however deep they lie', () => {
  const sightings = new Sightings(4);
  const [kinds, depths] = [['archive', 'archive', 'video', 'video'] as const, [1, 7, 1, 7]];
  sightings.add(
    kinds.map((kind, resource) => ({
      resource,
      requests: 1,
      kind: KINDS.indexOf(kind),
      depth: depths[resource]!,
      clients: [1, 0],
    })),
    0,
  );
  const shared = (a: number, b: number) =>
    sightings.classesOf(a, 0, MIB).filter((id) => sightings.classesOf(b, 0, MIB).includes(id)).length;
  expect([shared(0, 1), shared(2, 3)]).toEqual([3, 0]);
});

it('bounds waiting and replicated bytes in a replay of a long library', () => {
  const trace = withSlices(spread(library(6_000), 5));
  const play = (policy: Policy) => new Replay(trace, { ...ringLayout(5), ...ROOMY }, policy).run();
  const ours = play(new PresagePolicy({ hasForecasts: false }));
  const theirs = play(REACTIVE_POLICIES.find(({ name }) => name === 'cooperative')!);
  expect(ours.startMs!.mean / theirs.startMs!.mean).toBeLessThan(0.99);
  expect(ours.prefetchedBytes / trace.bytes).toBeLessThan(0.03);
});
