import { describe, expect, it } from 'vitest';
import { type Condition, problemsOf, upcomingOf } from '../../../node/monitor/findings.ts';
import { Members } from '../../../node/monitor/members.ts';
import type { PopState } from '../../../node/monitor/pops.ts';
import { clusterProblems, headlineOf } from '../../../node/monitor/problems.ts';
import { risingResources } from '../../../node/monitor/resources.ts';
import type { Key16, PopId } from '../../../protocol/ids.ts';
import { figuresOf, type PopReport, REPORT_TOPIC } from '../../../protocol/monitoring/messages.ts';
import { encode } from '../../../protocol/wire/codec.ts';

const DAY = 86_400_000;
const WELL: Condition = {
  name: 'a',
  now: 0,
  ready: true,
  lacks: [],
  freeBytes: 1e12,
  growth: 0,
  certificates: [],
  downSites: [],
};

const report = (condition: Partial<Condition> = {}, since = 0): PopReport => ({
  version: '1',
  startedAt: 0,
  rates: figuresOf(() => 0.5),
  load: 0,
  diskBytes: 0,
  diskBudget: 1,
  freeBytes: null,
  nearestMs: null,
  copiedBytes: 0,
  usedBytes: 0,
  awaited: [],
  upcoming: [],
  bursts: [],
  transfers: [],
  problems: problemsOf({ ...WELL, ...condition }).map((problem) => ({ ...problem, since })),
});
const pop = (name: string, state: Partial<PopState> = {}): PopState => ({
  id: name as PopId,
  name,
  region: 'eu',
  state: 'up',
  isUp: true,
  since: 0,
  isIndirect: false,
  drain: undefined,
  certificateExpires: null,
  fallback: { name: 'a', extraMs: 9 },
  ...state,
});
const lost = (name: string) => pop(name, { state: 'lost', isUp: false });
const problems = (...pops: PopState[]) => clusterProblems(pops, 'a', 0);

describe('Problems of the cluster', () => {
  it('have one row for a PoP that cannot follow, however many PoPs report it', () => {
    const reporting = {
      report: report({ lacks: ['c cannot follow the cluster, because of this: upgrade it'] }),
    };
    const rows = problems(
      pop('a', reporting),
      pop('b', reporting),
      pop('c', { incompatibility: 'it is old' }),
    );
    expect(rows).toMatchObject([
      {
        pops: ['c'],
        what: 'c cannot follow the cluster',
        effect: expect.stringContaining('because it is old'),
      },
    ]);
  });

  it('share a row if several PoPs have them, since the earliest', () => {
    const down = (name: string, since: number) =>
      pop(name, { report: report({ downSites: ['www'] }, since) });
    expect(problems(down('a', 7), down('b', 5), pop('c'))).toMatchObject([
      { what: 'a and b: the origin of www does not respond', since: 5 },
    ]);
  });

  it('show a missing quorum as the effect of a lost PoP', () => {
    const degraded = pop('a', { report: report({ lacks: ['the cluster has decided nothing: see peers'] }) });
    expect(problems(degraded)).toMatchObject([{ severity: 'warning', remedy: 'See peers.' }]);
    expect(problems(degraded, lost('b'))).toMatchObject([
      { effect: 'Clients in eu go to a and wait 9 ms longer. Too few PoPs are left to agree on forecasts.' },
    ]);
  });

  it('suspect this PoP if all others seem lost', () => {
    const pops = [pop('a'), lost('b'), lost('c')];
    expect(headlineOf(pops, problems(...pops), 0).problem).toBe('a reaches no other PoP.');
  });

  it('include a full file system and certificates that are about to expire', () => {
    const certificates = [1, 9, 99].map((days) => ({ isTls: true, name: `d${days}`, expiry: days * DAY }));
    const condition = { ...WELL, certificates, freeBytes: 3_000, growth: 1_000 / DAY };
    expect(problemsOf(condition).map(({ what }) => what)).toEqual([
      'the file system is full',
      'the TLS certificate of d1 expires within two days',
    ]);
    expect(upcomingOf(condition).map(({ at }) => at / DAY)).toEqual([1, 3, 9]);
  });
});

describe('Members', () => {
  it('counts a PoP without a connection as up while its reports arrive', () => {
    const id = 'far' as PopId;
    const changes: unknown[] = [];
    const members = new Members((_, member) => changes.push(member && [member.isUp, member.since]));
    const update = (now: number, known = [id]) => members.update(new Set(known), new Set(), now, 10);
    update(0);
    members.reported(id, report(), 18);
    for (const now of [15, 20, 25]) update(now);
    members.reported(id, report(), 40);
    update(30);
    update(35, []);
    expect(changes).toEqual([[false, 20], [true, 30], undefined]);
  });
});

describe('Reports', () => {
  const decode = (change: object) => REPORT_TOPIC.message.decode(encode({ ...report(), ...change }));

  it('may contain fields of a newer version', () => expect(decode({ future: 1 })).toEqual(report()));

  it.each([
    { rates: figuresOf(() => Number.NaN) },
    { rates: figuresOf(() => Number.POSITIVE_INFINITY) },
    { startedAt: 9e15 },
    { bursts: [{ key16: '"><', at: 0, count: 1 }] },
    { upcoming: Array(11).fill({ at: 0, what: '', detail: '' }) },
  ])('are rejected with hostile values (%#)', (change) => expect(() => decode(change)).toThrow(/report/));
});

describe('Rising resources', () => {
  it('share a row if they are segments of one stream', () => {
    const keys = ['h/live/1.ts', 'h/live/2.ts', 'h/live/a.mp4', 'h/other/1.ts'] as Key16[];
    const bursts = keys.map((key16, at) => ({ key16, at, count: 9 }));
    const signs = { pops: [pop('a', { report: { ...report(), bursts } })], trends: [], announcements: [] };
    expect(risingResources(signs, 0, String)).toEqual([
      { key16: 'h/other/1.ts', siblings: 0 },
      { key16: 'h/live/a.mp4', siblings: 0 },
      { key16: 'h/live/2.ts', siblings: 1 },
    ]);
  });
});
