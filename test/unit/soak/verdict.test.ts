import { describe, expect, it, onTestFinished } from 'vitest';
import { scratch } from '../../e2e/daemon.ts';
import { causeOf, type Disruption, type Failure } from '../../soak/causes.ts';
import { Journal } from '../../soak/journal.ts';
import { faultOf } from '../../soak/response-check.ts';
import type { PopSample, Sample } from '../../soak/sampler.ts';
import { bodyOf } from '../../soak/site.ts';
import { judge, type Run } from '../../soak/verdict.ts';

describe('Soak test', () => {
  it.each([
    [undefined, 200, '"3"', bodyOf(7, 3)],
    ['stale response', 200, '"1"', bodyOf(7, 1)],
    ['wrong body', 200, '"3"', bodyOf(7, 1)],
    ['status 304', 304, '"2"', Buffer.alloc(0)],
  ])('finds the fault %s', (fault, status, etag, body) => {
    expect(faultOf({ id: 7, oldest: 2, kind: 'plain' }, status, etag, body)).toBe(fault);
  });

  it('attributes a failure only to a disruption that can cause it there and then', () => {
    const crash: Disruption = { kind: 'crash', pop: 1, from: 10, to: 20 };
    const failure: Failure = { source: 'client', kind: 'no response', pop: 1, since: 15 };
    expect(causeOf(failure, [crash])).toBe('crash');
    expect(causeOf(failure, [{ ...crash, kind: 'drain' }])).toBeUndefined();
    for (const change of [{ pop: 2 }, { since: 21 }, { kind: 'stale response' }])
      expect(causeOf({ ...failure, ...change }, [crash])).toBeUndefined();
  });

  it('accepts a missing blob only at a PoP that has crashed, and a damaged one never', () => {
    const crash: Disruption = { kind: 'crash', pop: 1, from: 10, to: 20 };
    const lost: Failure = { source: 'metric', kind: 'blobs_lost CONTENT_MISSING', pop: 1, since: 200 };
    expect(causeOf(lost, [crash])).toBeDefined();
    expect(causeOf(lost, [{ ...crash, kind: 'restart' }])).toBeUndefined();
    for (const change of [{ pop: 0 }, { kind: 'blobs_lost CONTENT_MISMATCH' }])
      expect(causeOf({ ...lost, ...change }, [crash])).toBeUndefined();
  });

  it('accepts ORIGIN_CHANGED once at each PoP, soon after a sliced file was replaced', () => {
    const journal = new Journal(scratch(onTestFinished));
    const unexplainedAfter = (pop: number, since: number, times = 1) => {
      journal.fail({ source: 'metric', kind: 'pull_failures ORIGIN_CHANGED', pop, since }, times);
      return journal.failures.find(({ cause }) => !cause)?.count;
    };
    const [small, sliced] = [7, 199];
    journal.replacements.add(small, 10);
    expect(unexplainedAfter(0, 15)).toBe(1);
    journal.replacements.add(sliced, 20);
    expect([unexplainedAfter(0, 25), unexplainedAfter(1, 25)]).toEqual([1, 1]);
    expect([unexplainedAfter(0, 30), unexplainedAfter(2, 700), unexplainedAfter(3, 30, 2)]).toEqual([
      2, 3, 5,
    ]);
  });

  it.each(['chunk_failures TRANSFER_UNREACHABLE', 'pull_failures CONTENT_PROVENANCE'])(
    'accepts %s only while a PoP is lost',
    (kind) => {
      const partition: Disruption = { kind: 'partition', pop: 2, from: 10, to: 20 };
      const failure: Failure = { source: 'metric', kind, pop: 2, since: 15 };
      expect(causeOf(failure, [partition])).toBe('partition');
      expect(causeOf({ ...failure, since: 60, load: 9 }, [partition])).toBeUndefined();
    },
  );

  it.each<[string[], (minute: number) => Partial<PopSample & Sample>]>([
    [[], (minute) => ({ heap: Math.min(100, 10 * minute), resident: 300 + minute })],
    [['Heap is flat'], (minute) => ({ heap: 100 + minute / 3 })],
    [['Memory stays within its limit'], (minute) => ({ resident: minute === 59 ? 513 : 300 })],
    [['Hit ratio is steady'], (minute) => ({ hits: 90 - minute / 3 })],
    [[], (minute) => (minute === 1 ? { responses: 10, hits: 9 } : {})],
    [['Rate is steady'], (minute) => (minute === 10 ? { responses: 60, hits: 54 } : {})],
    [[], (minute) => (minute === 10 ? { responses: 50, controlResponses: 30 } : {})],
    [['Rate is steady'], (minute) => (minute === 10 ? { responses: 30, controlResponses: 30 } : {})],
    [[], (minute) => (minute === 10 ? { controlResponses: 100 } : {})],
    [['Rate is steady'], (minute) => (minute > 50 ? { controlResponses: 0 } : {})],
    [['All PoPs keep deciding'], (minute) => ({ height: Math.min(50, minute) })],
    [['Storage stays within its budget'], (minute) => ({ stored: 10 + minute })],
  ])('fails the checks %j', (failed, change) => {
    expect(failedChecks(60, change)).toEqual(failed);
  });

  it.each([
    { kind: 'restart', responses: 65, failed: [] },
    { kind: 'restart', responses: 60, failed: ['Rate is steady'] },
    { kind: 'partition', responses: 65, failed: ['Rate is steady'] },
  ] as const)(
    'demands no rate of a PoP while it restarts: $kind, $responses',
    ({ kind, responses, failed }) => {
      const change = (minute: number) => (minute === 10 ? { responses, hits: 0.9 * responses } : {});
      expect(failedChecks(60, change, [{ kind, pop: 1, from: 550, to: 580 }])).toEqual(failed);
    },
  );

  it.each<[boolean, (minute: number) => number]>([
    [true, (minute) => Math.min(90, 50 + 10 * minute)],
    [true, (minute) => (minute < 10 ? 90 : 70)],
    [false, (minute) => 90 - minute],
  ])('judges the hit ratio of a short run until the first expiry: %s', (isSteady, hitsOf) => {
    const failed = failedChecks(12, (minute) => ({ hits: hitsOf(minute) }));
    expect(!failed.includes('Hit ratio is steady')).toBe(isSteady);
  });
});

function failedChecks(
  minutes: number,
  change: (minute: number) => Partial<PopSample & Sample>,
  disruptions: Run['disruptions'] = [],
): string[] {
  const samples = Array.from({ length: minutes }, (_, minute) => {
    const pop = { heap: 100, resident: 300, stored: 10, height: minute, ...change(minute) };
    const usual = {
      at: 60 * minute,
      seconds: 60,
      responses: 100,
      controlResponses: 50,
      hits: 90,
      pops: Array(4).fill(pop),
    };
    return { ...usual, ...change(minute) } as Sample;
  });
  const run = { seconds: 60 * minutes, isComplete: true, purges: 1, samples, disruptions, failures: [] };
  return judge(run)
    .checks.filter(({ result }) => result !== 'passed')
    .map(({ name }) => name);
}
