import * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { type Measured, measuredProblems, upcomingOf } from '../../../../node/admin/monitor/measurements.ts';
import { MonitoredPops, savedMember } from '../../../../node/admin/monitor/members.ts';
import type { MonitoredPopState } from '../../../../node/admin/monitor/pops.ts';
import { clusterProblems, headlineOf } from '../../../../node/admin/monitor/problems.ts';
import { reportedProblems } from '../../../../node/admin/monitor/reporter.ts';
import { risingResources } from '../../../../node/admin/monitor/resources.ts';
import { checkDaemon, type DaemonReport } from '../../../../node/cli/doctor/daemon.ts';
import type { Config } from '../../../../node/config/config.ts';
import { hiddenOutages } from '../../../../node/daemon/outages.ts';
import { VERSION } from '../../../../node/platform/version.ts';
import { figuresOf, type PopReport, REPORT_TOPIC } from '../../../../protocol/admin/monitoring/messages.ts';
import type { Key16, PopId, SiteId } from '../../../../protocol/core/ids.ts';
import { versionsOf } from '../../../../protocol/core/ports/versions.ts';
import { lacksOf, PROBLEM_CODES, type Problem, problem } from '../../../../protocol/core/problems.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';

const DAY = 86_400_000;
const WELL: Measured = { freeBytes: 1e12, certificates: [], downSites: [] };
const NO_QUORUM = problem('NO_QUORUM', 'the cluster has decided nothing for three epochs', 'see peers');
const LEFT_BEHIND = problem(
  'PEER_LEFT_BEHIND',
  'c cannot follow the cluster, because of this',
  'upgrade it',
  'c',
);

const report = (found: Iterable<Problem> = [], now = 0, previous: PopReport['problems'] = []): PopReport => ({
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
  problems: reportedProblems({ problems: [...found], ready: true, now }, previous),
});
const pop = (name: string, state: Partial<MonitoredPopState> = {}): MonitoredPopState => ({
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
const problems = (...pops: MonitoredPopState[]) => clusterProblems(pops, 'a', 0);

describe('Problems of the cluster', () => {
  it('begin with a dead origin, even while a PoP is lost', () => {
    const down = report([problem('ORIGIN_DOWN', 'the origin of www does not respond', 'check it', 'www')]);
    const pops = [pop('a', { report: down }), pop('b', { report: down }), lost('c')];
    expect(headlineOf(pops, problems(...pops), 0).problem).toBe(
      'a and b: the origin of www does not respond.',
    );
  });

  it('have one row for a PoP that cannot follow, however many PoPs report it', () => {
    const reporting = { report: report([LEFT_BEHIND]) };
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
      pop(name, { report: report(measuredProblems({ ...WELL, downSites: ['www'] }, 0), since) });
    expect(problems(down('a', 7), down('b', 5), pop('c'))).toMatchObject([
      { what: 'a and b: the origin of www does not respond', since: 5 },
    ]);
  });

  it('include an origin whose errors are hidden by expired responses', () => {
    const outage = {
      site: 'www' as SiteId,
      since: 0,
      reason: 'status 503',
      requests: 9,
      answered: 9,
      stale: 9,
    };
    const pops = [pop('a', { report: report(hiddenOutages([outage], [], DAY)) })];
    expect(headlineOf(pops, problems(...pops), 0)).toMatchObject({
      problem: 'a: the origin of www fails with status 503, so clients get expired responses.',
      effect: '',
    });
    expect(hiddenOutages([outage], ['www'], DAY)).toEqual([]);
    expect(hiddenOutages([{ ...outage, stale: 0 }], [], DAY)).toEqual([]);
  });

  it('name the clock of a PoP that reaches no other', () => {
    const pops = [
      pop('a', { report: report([problem('CLOCK_WRONG', 'the clock is off', null)]) }),
      lost('b'),
      lost('c'),
    ];
    expect(headlineOf(pops, problems(...pops), 0).problem).toBe(
      'a reaches no other PoP, and the clock is off.',
    );
  });

  it('show a missing quorum as the effect of a lost PoP', () => {
    const degraded = pop('a', { report: report([NO_QUORUM]) });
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
    const measured = { ...WELL, certificates, freeBytes: 3_000 };
    expect([...measuredProblems(measured, 0)].map(({ what }) => what)).toEqual([
      'the file system is full',
      'the TLS certificate of d1 expires within two days',
    ]);
    expect(upcomingOf(measured, { name: 'a', now: 0 }, 1_000 / DAY).map(({ at }) => at / DAY)).toEqual([
      1, 3, 9,
    ]);
  });
});

describe('Rewording a problem', () => {
  const reword = (one: Problem, what: string): Problem => ({ ...one, what, remedy: 'first: wait' });

  describe.each(versionsOf(REPORT_TOPIC))('in $id', ({ message }) => {
    /** Returns the rows without the reported sentences: in a healthy cluster, with a lost PoP, and with an old one. */
    const rowsFor = (one: Problem) =>
      [pop('c'), lost('c'), pop('c', { incompatibility: 'it is old' })].map((third) => {
        const received = { report: message.decode(message.encode(report([one]))) };
        const rows = problems(pop('a', received), pop('b', received), third);
        return rows.map(({ severity, pops, effect }) => ({ severity, pops, effect }));
      });

    it.each(PROBLEM_CODES)('changes no row of the dashboard for %s', (code) => {
      const usual =
        [NO_QUORUM, LEFT_BEHIND].find((one) => one.code === code) ?? problem(code, 'trouble', null);
      for (const what of ['x: y', 'the file "no peer is connected" says that c has decided nothing'])
        expect(rowsFor(reword(usual, what))).toEqual(rowsFor(usual));
    });

    it('still lets the loss of a PoP explain it', () => {
      const explained = PROBLEM_CODES.filter((code) => rowsFor(problem(code, 'x', null))[1]?.length === 1);
      expect(explained).toEqual([
        'NO_PEER',
        'PURGES_AWAITED',
        'PURGES_UNRECONCILED',
        'NO_QUORUM',
        'PEER_UNREACHABLE',
      ]);
    });
  });

  it('keeps its start, which another subject does not inherit', () => {
    const skipped = (name: string) => problem('PEER_SKIPPED', `${name} is slow`, null, name);
    const first = report([skipped('pop-1')], 5);
    const next = report([reword(skipped('pop-1'), 'it fails'), skipped('pop-2')], 9, first.problems);
    expect(next.problems.map(({ since }) => since)).toEqual([5, 9]);
  });

  it('changes no finding of `doctor` but its sentences', () => {
    const reworded = [
      reword(LEFT_BEHIND, 'c is old'),
      reword(NO_QUORUM, 'note: a cannot follow the cluster'),
    ];
    const status = { name: 'a', version: VERSION, ready: true, problems: reworded };
    expect(checkDaemon({ status } as DaemonReport, {} as Config).slice(1)).toEqual([
      { status: 'warning', message: 'note: a cannot follow the cluster', remedy: 'first: wait' },
    ]);
  });
});

describe('Problems', () => {
  it('keep their lines in `lacks`', () => {
    const lacks = lacksOf([
      problem('FILE_SYSTEM_FULL', 'the file system is full', 'free it'),
      problem('FRONT_FAILING', 'the front fails (PURGE: 403)', 'check it'),
      problem('ZONE_FILE', 'zone file a: line 2: ignored', null),
    ]);
    expect(lacks).toEqual(['the front fails (PURGE, 403): check it', 'zone file a: line 2: ignored']);
  });
});

describe('Members', () => {
  it('counts a PoP without a connection as up while its reports arrive', () => {
    const id = 'far' as PopId;
    const changes: unknown[] = [];
    const members = new MonitoredPops((_, member) => changes.push(member && [member.isUp, member.since]));
    const update = (now: number, known = [id]) => members.update(new Set(known), new Set(), now, 10);
    update(0);
    members.reported(id, report(), 12, 2);
    for (const now of [15, 20, 25]) update(now);
    members.reported(id, report(), 34, 2);
    update(30);
    update(35, []);
    expect(changes).toEqual([[false, 20], [true, 30], undefined]);
  });

  it('loses no report that another one follows within a round', () => {
    const id = 'far' as PopId;
    const members = new MonitoredPops(() => undefined);
    members.update(new Set([id]), new Set(), 0, 10);
    for (const savedHits of [4, 0])
      members.reported(id, { ...report(), rates: { ...report().rates, savedHits } }, 4, 2);
    const taken = [1, 2, 10].map((now) => members.takeRates(now).get(id)?.savedHits);
    expect(taken).toEqual([2, 0, undefined]);
  });
});

describe('Reports', () => {
  const decode = (change: object) => REPORT_TOPIC.message.decode(encode({ ...report(), ...change }));

  it('may contain fields of a newer version', () => expect(decode({ future: 1 })).toEqual(report()));

  it('may contain problems of a newer version', () => {
    const [known] = report([NO_QUORUM]).problems;
    expect(decode({ problems: [{ ...known, code: 'constructor' }] }).problems).toEqual([
      { ...known, code: 'OTHER' },
    ]);
  });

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

it('A report has room for each kind of problem, and counts what it leaves out', () => {
  const origins = Array.from({ length: 100 }, (_, at) => problem('ORIGIN_DOWN', 'origin', null, `s${at}`));
  const reported = reportedProblems(
    { problems: [...origins, problem('DISK_SLOW', 'disk', null)], ready: true, now: 0 },
    [],
  );
  expect(reported.slice(-3).map(({ what }) => what)).toEqual(['origin', 'disk', '92 more problems']);
});

it('dates an outage that began while this PoP was down from the last time that it saw the other', () => {
  const id = 'sin1' as PopId;
  const [known, nobody] = [new Set([id]), new Set<PopId>()];
  const before = new MonitoredPops(() => undefined);
  before.update(known, known, 1_000, 15_000);
  const after = new MonitoredPops(() => undefined);
  after.add(id, v.parse(savedMember, before.all.get(id)), 46_000);
  after.update(known, nobody, 46_000, 15_000);
  after.update(known, known, 53_000, 15_000);
  expect(after.all.get(id)?.lastOutage).toEqual({ from: 1_000, to: 53_000, isAtMost: true });
});
