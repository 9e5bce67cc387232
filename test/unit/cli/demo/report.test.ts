import { PassThrough } from 'node:stream';
import { describe, expect, it } from 'vitest';
import type { ClientResult } from '../../../../node/cli/demo/cluster/clients.ts';
import type { Load } from '../../../../node/cli/demo/load/load.ts';
import { replayedCost } from '../../../../node/cli/demo/report/comparison.ts';
import { promises } from '../../../../node/cli/demo/report/promises.ts';
import { type DemoFindings, report } from '../../../../node/cli/demo/report/report.ts';
import { details, summary } from '../../../../node/cli/demo/report/text.ts';
import { View } from '../../../../node/cli/demo/report/view.ts';

const request = (sentAt: number, pop: string, path: string, hit = false): ClientResult => ({
  at: sentAt,
  sentAt,
  doneAt: sentAt + 5,
  firstByteMs: 2,
  region: 0,
  path,
  pop,
  hit,
  status: 200,
  bytes: 100,
  hash: 'h',
  version: 1,
});
const load: Load = {
  name: 'zipf',
  description: 'a load',
  start: 0,
  end: 5_000,
  requests: [],
  files: new Map(),
  skipped: {},
  scenes: [],
};
const mirror = { pop: 'b', path: '/x', source: 'speculative', at: 1_500 } as const;
const purge = {
  kind: 'url',
  target: '/x',
  ms: 80,
  acknowledged: true,
  missing: [],
  asked: 2,
  fresh: 2,
} as const;
const decisions = { heights: 45, sharedHeights: 44, sharedPlans: 40, differing: [] };
const restart = {
  pop: 'b',
  readyMs: 900,
  caughtUpMs: 200,
  caughtUp: true,
  restored: true,
  askedMeanwhile: 50,
  servedMeanwhile: 50,
  askedAfter: 3,
  staleAnswers: 0,
  seriesBefore: 100,
  seriesAfter: 100,
  replicasBefore: 40,
  replicasAfter: 39,
};

const reportOf = (changes: Partial<DemoFindings> = {}) =>
  report({
    load,
    seed: 3,
    speed: 1,
    epochMs: 1_000,
    pops: 3,
    storageBytes: 1_000,
    planning: 'agreed',
    results: [
      request(1_000, 'a', '/x'),
      request(2_000, 'b', '/x', true),
      request(3_000, 'a', '/x', true),
      request(4_000, 'c', '/x'),
    ],
    mirrors: [mirror],
    copies: [{ kind: 'burst', bytes: 300, usedBytes: 100 }],
    fetches: [{ path: '/x', from: 1_001, to: 1_004, bytes: 100 }],
    lateness: { meanMs: 1, mostMs: 2 },
    peerBytes: 400,
    storedBytes: 300,
    epochs: 40,
    realSeconds: 42,
    decisions,
    purges: [purge],
    restart,
    wrongResponses: [],
    crashes: [],
    exits: { a: 0, b: 0, c: 0 },
    ...changes,
  });

describe('report', () => {
  it('computes the documented figures', () => {
    expect(reportOf()).toMatchObject({
      requests: 4,
      pairsRequested: 3,
      mirroredBeforeFirstRequest: 1,
      hitRatio: 0.5,
      reactiveHitRatio: 0.25,
      originBytes: 100,
      peerBytes: 400,
      mirroredBytes: 300,
      unusedMirroredBytes: 200,
      purgeMs: 80,
      epochs: 40,
      decisionsIdentical: true,
      waited: 2,
      waitedForOrigin: 1,
      baselines: {
        reactive: { waited: 3, waitedForOrigin: 3, originBytes: 300 },
        cooperative: { waited: 3, waitedForOrigin: 1, originBytes: 100 },
      },
    });
  });

  it('does not count a copy that arrived after the first request, or was evicted before it', () => {
    const mirrors = [
      { ...mirror, at: 2_500 },
      { ...mirror, pop: 'c' },
    ];
    expect(reportOf({ mirrors }).mirroredBeforeFirstRequest).toBe(0);
  });

  it('credits the forecast only with a hit that is the first request in the cluster for a file of the old log', () => {
    const past = ['/x', '/y', '/unrequested'].map((path) => ({ at: -1, region: 0, client: 0, path }));
    const hits = ['/x', '/y', '/y', '/new'].map((path) => request(9, 'b', path, true));
    const facts = reportOf({ load: { ...load, past }, results: [...hits, request(1, 'a', '/x')] });
    expect(facts.forecast).toEqual({ firstRequests: 2, hits: 1 });
    expect(summary(facts, promises(facts))).toMatch(/1 of the rush hour's 2 first.*BROKEN: a forecast/s);
  });

  it('reports null for an unacknowledged purge, and without decisions to compare', () => {
    expect(reportOf({ purges: [{ ...purge, acknowledged: false }] }).purgeMs).toBeNull();
    expect(reportOf({ decisions: { ...decisions, sharedHeights: 0 } }).decisionsIdentical).toBeNull();
  });
});

describe('replayedCost', () => {
  it('evicts when the storage is full', () => {
    const results = ['/x', '/y', '/x'].map((path, n) => request(1_000 * n, 'a', path));
    expect([100, 200].map((storage) => replayedCost(results, storage, false).waited)).toEqual([3, 2]);
  });

  it('collapses concurrent misses, and fetches a changed file again', () => {
    const results = [
      request(0, 'a', '/x'),
      request(10, 'b', '/x'),
      { ...request(900, 'a', '/x'), version: 2 },
    ];
    expect(replayedCost(results, 1_000, true)).toMatchObject({ waitedForOrigin: 3, originRequests: 2 });
  });
});

describe('summary', () => {
  const shown = (changes: Partial<DemoFindings>) => summary(reportOf(changes), promises(reportOf(changes)));
  const difference = { height: 7, part: 'state', told: { a: ['0'], b: ['1'] } } as const;

  it('fits into twelve lines, and leaves the list of promises to the details', () => {
    expect(shown({}).split('\n').length).toBeLessThanOrEqual(12);
    expect(shown({})).toContain('10 of 10 kept');
    expect(details(reportOf(), promises(reportOf())).match(/^kept: /gm)).toHaveLength(10);
  });

  it('says where Presage was worse', () => {
    const fetches = [{ path: '/x', from: 1_001, to: 1_004, bytes: 150 }];
    expect(shown({ fetches })).toContain('50 % less traffic than with reactive caches, 50 % more than');
  });

  it.each<[string, Partial<DemoFindings>, string]>([
    ['a failed request', { results: [{ ...request(1, 'a', '/x'), status: 0 }] }, 'every request'],
    ['wrong bytes', { wrongResponses: ['/x'] }, 'every request'],
    ['exceeded storage', { storedBytes: 1_001 }, 'the content of every PoP'],
    ['an unacknowledged purge', { purges: [{ ...purge, acknowledged: false }] }, 'every PoP confirmed'],
    ['old content after a purge', { purges: [{ ...purge, fresh: 1 }] }, 'every PoP confirmed'],
    ['old content after a restart', { restart: { ...restart, staleAnswers: 1 } }, 'the killed PoP'],
    ['a lost history', { restart: { ...restart, restored: false } }, 'the killed PoP'],
    ['a crash', { crashes: ['b exited'] }, 'every daemon'],
    ['a bad exit', { exits: { a: 0, b: null } }, 'every daemon'],
    ['no shared height', { decisions: { ...decisions, sharedHeights: 0 } }, 'all PoPs made'],
    ['a difference', { decisions: { ...decisions, differing: [difference] } }, 'all PoPs made'],
    ['unused copies', { copies: [{ kind: 'demand', bytes: 9, usedBytes: 2 }] }, 'unused mirrored'],
    ['no copy', { mirrors: [] }, 'content was mirrored'],
    ['no copy for a burst', { mirrors: [{ ...mirror, source: 'plan' }] }, 'a viral clip'],
    ['many copies on the null load', { load: { ...load, name: 'null' } }, 'little was mirrored'],
  ])('names the promise that is broken by %s', (_what, changes, name) => {
    expect(shown(changes)).toContain(`BROKEN: ${name}`);
  });
});

describe('View', () => {
  it.each([
    [true, /Step\n +█{15}░{15} 50 %$/],
    [false, /^\d:\d\d {2}Step\n$/],
  ])('keeps a bar below the steps only on a terminal (%s)', (isTTY, expected) => {
    const screen = Object.assign(new PassThrough({ encoding: 'utf8' }), { isTTY });
    const view = new View(screen);
    view.progress(0.5);
    view.step('Step');
    expect(screen.read()).toMatch(expected);
  });
});
