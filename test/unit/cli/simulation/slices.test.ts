import { describe, expect, it } from 'vitest';
import { localLayout } from '../../../../node/cli/simulation/layout.ts';
import { REACTIVE_POLICIES } from '../../../../node/cli/simulation/policies.ts';
import { Replay, type ReplayOptions } from '../../../../node/cli/simulation/replay.ts';
import { filesInRuns, withSlices } from '../../../../node/cli/simulation/slices.ts';
import { type LoggedRequest, type Trace, TraceBuilder } from '../../../../node/cli/simulation/trace.ts';
import { HEAD_BYTES, SLICE_BYTES as MIB } from '../../../../protocol/core/slices.ts';

type Row = Partial<LoggedRequest> & Pick<LoggedRequest, 'bytes'>;

/** By default, one client requests a video every ten seconds. */
function traceOf(rows: readonly Row[]): Trace {
  const builder = new TraceBuilder();
  for (const [nth, row] of rows.entries())
    builder.add({ at: 10_000 * nth, client: 'a', key: '/a.mp4', ...row });
  return builder.finish(1, () => undefined);
}

/** The origin takes 100 ms, and 10 ms for each MiB. */
function replayed(rows: readonly Row[], changes: Partial<ReplayOptions> = {}) {
  const options = { ...localLayout(1, 100), fetchRate: 100 * MIB, bandwidth: 1e9, storage: 1e12, ...changes };
  return new Replay(withSlices(traceOf(rows)), options, REACTIVE_POLICIES[0]!).run();
}

const part = (start: number, mebibytes: number): Row => ({
  bytes: mebibytes * MIB,
  range: { start: start * MIB },
});

describe('A range in a log', () => {
  const startsOf = (rows: readonly Row[]) => [...traceOf(rows).ranges!.start];
  const unplaced = { bytes: 100, range: {} };

  it('continues the last response to its client if it has no position, unless that is long ago', () => {
    const rows = [unplaced, unplaced, { ...unplaced, client: 'b' }, unplaced, { ...unplaced, at: 3_600_000 }];
    expect(startsOf(rows)).toEqual([0, 100, 0, 200, 0]);
    expect([...traceOf(rows).sizes]).toEqual([300]);
  });

  it('does not pass a known end of its file', () => {
    expect(startsOf([{ bytes: 150, client: 'b' }, unplaced, unplaced])).toEqual([0, 0, 0]);
  });

  it('may count from the end', () => {
    expect(startsOf([{ bytes: 10, range: { start: -10, size: 500 } }])).toEqual([490]);
  });
});

describe('A replayed file', () => {
  it.each([
    ['a short video', { bytes: 8 * MIB }, 1],
    ['a long video', { bytes: 9 * MIB }, 10],
    ['a download', { key: '/a.zip', bytes: 9 * MIB }, 10],
    ['a file that begins with a range', { key: '/a.zip', ...part(0, 2) }, 3],
  ])('has the pieces that the daemon gives %s', (_, row, pieces) => {
    const { sizes } = withSlices(traceOf([row]));
    expect(sizes).toHaveLength(pieces);
    expect(sizes.reduce((sum, size) => sum + size)).toBe(row.bytes);
  });

  it('costs the origin only its head and the slices that are read, and is a hit only if all are stored', () => {
    expect(replayed([part(5, 2), part(6, 1), part(6, 2)])).toMatchObject({
      originBytes: HEAD_BYTES + 3 * MIB,
      hitRatio: 0.3333,
      byteHitRatio: 0.4,
    });
  });

  it('keeps a viewer waiting for its start, and any other client for its end', () => {
    expect(replayed([{ bytes: 100 * MIB }])).toMatchObject({
      latencyMs: { mean: 120 },
      startMs: { mean: 120 },
    });
    expect(replayed([{ bytes: 5 * MIB }]).startMs?.mean).toBe(120);
    const [download, segment] = [
      replayed([{ key: '/a.zip', bytes: 100 * MIB }]),
      replayed([{ key: '/1.ts', bytes: 5 * MIB }]),
    ];
    expect([download.latencyMs.mean, segment.latencyMs.mean, download.startMs]).toEqual([
      1_100,
      150,
      undefined,
    ]);
  });

  it('starts at once if only its rest is missing', () => {
    expect(replayed([part(0, 2), part(0, 9)], { warmUpS: 10 })).toMatchObject({
      hitRatio: 0,
      startMs: { mean: 0 },
    });
  });

  it('is revalidated by its head alone', () => {
    const outcome = replayed([part(0, 9), part(0, 9)], { warmUpS: 10, lifetimeS: 5 });
    expect(outcome).toMatchObject({ originBytes: 0, startMs: { mean: 100 } });
  });

  it('is replayed in longer pieces if the log has too many slices', () => {
    const trace = traceOf([{ bytes: 1e15 }, { key: '/b.mp4', bytes: 20 * MIB }]);
    const { sizes } = withSlices(trace);
    expect([filesInRuns(trace), sizes.length < 5_000]).toEqual([1, true]);
    expect(sizes.reduce((sum, size) => sum + size)).toBe(1e15 + 20 * MIB);
  });
});
