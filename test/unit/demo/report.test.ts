import { describe, expect, it } from 'vitest';
import type { ClientResult } from '../../../node/demo/cluster/clients.ts';
import { MirrorLog } from '../../../node/demo/cluster/mirror-log.ts';
import type { Load } from '../../../node/demo/load/load.ts';
import { promises } from '../../../node/demo/report/promises.ts';
import { type Findings, report } from '../../../node/demo/report/report.ts';
import { frame, line, text } from '../../../node/demo/report/view.ts';

const A = '127.0.0.10';
const B = '127.0.0.11';

const request = (
  sentMs: number,
  pop: string,
  path: string,
  how: 'hit' | 'miss' | 'mirrored',
): ClientResult => ({
  at: sentMs * 100,
  sentMs,
  doneMs: sentMs + 5,
  region: 0,
  path,
  pop,
  status: 200,
  cacheStatus: {
    hit: how !== 'miss',
    fwd: how === 'miss' ? 'uri-miss' : undefined,
    collapsed: false,
    detail: how === 'mirrored' ? 'mirrored' : how === 'hit' ? 'client' : undefined,
  },
  bytes: 100,
  hash: 'h',
  version: 1,
  firstByteMs: how === 'miss' ? 120 : 2,
});

const load = (name: Load['name']): Load => ({
  name,
  description: 'a load',
  start: 0,
  end: 3_600_000,
  requests: [],
  files: new Map(
    ['/x', '/y', '/z'].map((path) => [path, { path, size: 100, type: 'text/html', tags: [], maxAgeS: 60 }]),
  ),
  skipped: {},
});

const findings = (over: Partial<Findings> = {}): Findings => {
  const mirrors = new MirrorLog();
  mirrors.add({ pop: B, path: '/x', size: 100, source: 'plan', atMs: 15 });
  mirrors.add({ pop: B, path: '/y', size: 100, source: 'speculative', atMs: 16 });
  // This replica arrives after the first request.
  mirrors.add({ pop: B, path: '/z', size: 100, source: 'plan', atMs: 500 });
  return {
    load: load('zipf'),
    seed: 3,
    speed: 100,
    epochMs: 1000,
    pops: [A, B],
    results: [
      request(10, A, '/x', 'miss'),
      request(20, B, '/x', 'mirrored'),
      request(30, A, '/x', 'hit'),
      request(40, B, '/z', 'miss'),
    ],
    loadEndMs: 1000,
    lateness: { meanMs: 1, mostMs: 2 },
    mirrors,
    wrongAnswers: [],
    originBytes: 200,
    originRequests: 2,
    planning: 'agreed',
    epochsAgreed: 1,
    decisions: { heights: 45, sharedHeights: 44, sharedPlans: 40, differing: [] },
    peerBytes: 200,
    epochs: 40,
    purges: [
      { kind: 'url', target: '/x', ms: 80, acknowledged: true, missing: [], asked: 2, fresh: 2 },
      { kind: 'tag', target: 't', ms: 120.04, acknowledged: true, missing: [], asked: 4, fresh: 4 },
    ],
    restart: {
      pop: 'b',
      readyMs: 900,
      caughtUpMs: 200,
      caughtUp: true,
      askedMeanwhile: 50,
      servedMeanwhile: 50,
      askedAfter: 3,
      staleAnswers: 0,
      seriesBefore: 100,
      seriesAfter: 100,
      replicasBefore: 40,
      replicasAfter: 39,
      restored: true,
    },
    crashes: [],
    exits: { a: 0, b: 0 },
    realSeconds: 42,
    ...over,
  };
};

describe('report', () => {
  it('counts mirrored pairs by source if both the PoP and the client confirm them', () => {
    const { mirrored, ...facts } = report(findings());
    expect(facts).toMatchObject({
      requests: 4,
      pairsRequested: 3,
      mirroredBeforeFirstRequest: 1,
      homeBeforeFirstRequest: 0,
      hitRatio: 0.5,
      reactiveHitRatio: 0.25,
      mirroredBytes: 300,
      unusedMirroredBytes: 200,
      purgeMs: 120,
      epochs: 40,
      pairsPerMirroredMB: 3333.33,
      decisionsIdentical: true,
    });
    expect(mirrored.speculative).toMatchObject({
      pairs: 1,
      bytes: 100,
      beforeFirstRequest: 0,
      unusedBytes: 100,
    });
    expect(mirrored.plan).toMatchObject({ pairs: 2, bytes: 200, beforeFirstRequest: 1, unusedBytes: 100 });
  });

  it('does not count a pull that the PoP recorded after the first request, nor a hit without a record', () => {
    const mirrors = new MirrorLog();
    mirrors.add({ pop: B, path: '/x', size: 100, source: 'plan', atMs: 27 });
    expect(report(findings({ mirrors })).mirroredBeforeFirstRequest).toBe(0);
    const unrecorded = report(findings({ mirrors: new MirrorLog() }));
    expect([unrecorded.mirroredBeforeFirstRequest, unrecorded.homeBeforeFirstRequest]).toEqual([0, 1]);
  });

  it('ignores replicas that were mirrored after the load ended', () => {
    expect(report(findings({ loadEndMs: 400 })).mirroredBytes).toBe(200);
  });

  it('serializes to JSON with the documented keys', () => {
    const parsed = JSON.parse(JSON.stringify(report(findings())));
    const keys =
      'requests pairsRequested mirroredBeforeFirstRequest hitRatio reactiveHitRatio originBytes peerBytes mirroredBytes unusedMirroredBytes purgeMs epochs decisionsIdentical';
    for (const key of keys.split(' ')) expect(parsed).toHaveProperty(key);
  });
});

describe('promises', () => {
  const broken = (over: Partial<Findings>) =>
    promises(report(findings(over)), findings(over))
      .filter(({ held }) => !held)
      .map(({ name }) => name);
  const purge = findings().purges[0]!;
  const restart = findings().restart!;
  const { decisions } = findings();
  const difference = { height: 7, part: 'state', told: { a: ['0'], b: ['1'] } } as const;

  it.each<[string, Partial<Findings>, RegExp]>([
    ['a failed request', { results: [{ ...request(1, A, '/x', 'miss'), status: 0 }] }, /got a response/],
    ['wrong bytes', { wrongAnswers: ['/x: other bytes'] }, /content of the origin/],
    ['an unacknowledged purge', { purges: [{ ...purge, acknowledged: false, missing: ['b'] }] }, /purge/],
    ['an outdated response after a purge', { purges: [{ ...purge, fresh: 1 }] }, /purge/],
    ['no purge at all', { purges: [] }, /purge/],
    ['a outdated response after a restart', { restart: { ...restart, staleAnswers: 1 } }, /caught up/],
    ['a lost history', { restart: { ...restart, restored: false } }, /caught up/],
    ['no restart', { restart: undefined }, /caught up/],
    ['a crash', { crashes: ['b ended'] }, /unexpectedly/],
    ['a bad exit', { exits: { a: 0, b: null } }, /SIGTERM/],
    ['a missing exit', { exits: { a: 0 } }, /SIGTERM/],
    ['no shared height', { decisions: { ...decisions, sharedHeights: 0 } }, /decisions/],
    ['a difference', { decisions: { ...decisions, differing: [difference] } }, /decisions/],
    ['nothing mirrored', { mirrors: new MirrorLog() }, /before it was requested/],
    ['much mirrored on a null load', { load: load('null') }, /almost nothing/],
  ])('reports a broken promise for %s', (_what, over, name) => {
    expect(broken(over).join()).toMatch(name);
  });

  it('distinguishes differing decisions from having none to compare', () => {
    const identical = (over: Partial<Findings>) => report(findings(over)).decisionsIdentical;
    expect(identical({})).toBe(true);
    expect(identical({ decisions: { ...decisions, sharedHeights: 0 } })).toBeNull();
    expect(identical({ decisions: { ...decisions, sharedHeights: 2, differing: [difference] } })).toBe(false);
    const own = report(findings({ planning: 'own' }));
    expect([own.decisionsIdentical, own.decisions]).toEqual([null, null]);
    expect(broken({ planning: 'own' })).toEqual([]);
  });

  it('reports no duration for an unacknowledged purge', () => {
    expect(report(findings({ purges: [{ ...purge, acknowledged: false }] })).purgeMs).toBeNull();
  });

  it('also checks unused bytes and the threshold rule for a log', () => {
    const mirrors = new MirrorLog();
    mirrors.add({ pop: B, path: '/x', size: 100, source: 'plan', atMs: 15 });
    expect(broken({ load: load('log'), mirrors })).toEqual([
      'more pairs were mirrored in time than by the best rule "mirror everywhere after k requests" at equal bytes',
    ]);
    expect(broken({ load: load('log') }).join()).toContain('unused mirrored bytes');
  });
});

describe('View', () => {
  it('writes the whole report as text', () => {
    const crashed = findings({ crashes: ['b ended (SIGSEGV)'] });
    const shown = text(report(crashed), promises(report(crashed), crashed));
    expect(shown).toContain('BROKEN no daemon exited unexpectedly');
    expect(shown).toContain('held   every daemon exited with 0');
    expect(shown).toContain('seed 3');
  });

  it('formats progress as a table for terminals and as a line for logs', () => {
    const progress = {
      phase: 'Load',
      done: 0.5,
      demandAt: 0,
      pops: [
        { name: 'us-east', up: true, requests: 10, hits: 5, mirrored: 2, mirroredBytes: 2e6, speculative: 1 },
        { name: 'asia', up: false, requests: 0, hits: 0, mirrored: 0, mirroredBytes: 0, speculative: 0 },
      ],
      originBytes: 3e6,
    };
    const lines = frame(progress);
    expect(lines[0]).toContain('[===============               ]');
    expect(lines).toHaveLength(5);
    expect(lines[3]).toContain('asia down');
    expect(line(progress)).toBe('Load: 50 %, 10 requests, 50.0 % hits, 2 mirrored, origin 3.0 MB');
  });
});
