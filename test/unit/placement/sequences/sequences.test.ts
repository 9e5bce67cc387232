import { describe, expect, it } from 'vitest';
import type { SiteId } from '../../../../protocol/core/ids.ts';
import { NO_STRETCH, RequestSequences } from '../../../../protocol/placement/sequences/sequences.ts';
import { AHEAD, STEPS_MAX } from '../../../../protocol/placement/sequences/store.ts';

const [SITE, OTHER_SITE] = ['repository', 'shop'] as [SiteId, SiteId];
const range = (from: number, length: number): number[] => Array.from({ length }, (_, index) => from + index);
const JOB = range(0, 600);

/** A PoP whose queries and pulls take no time. */
class Pop {
  readonly stored = new Set<number>();
  readonly unused = new Set<number>();
  readonly sequences: RequestSequences<number, Pop>;
  questions = 0;
  now = 0;

  constructor(...peers: Pop[]) {
    this.sequences = new RequestSequences({
      has: (file) => this.stored.has(file),
      holders: (file) => peers.filter(({ stored }) => stored.has(file)),
    });
  }

  /** Returns the number of misses. */
  visit(files: readonly number[], client = 1, site = SITE): number {
    return files.filter((file) => {
      const isMiss = !this.stored.has(file);
      this.stored.add(file);
      const step = { site, client, file, isCold: this.unused.delete(file) || isMiss };
      const { likely, questions } = this.sequences.requested([step], this.now);
      this.questions += questions.length;
      for (const one of questions)
        likely.push(
          ...this.sequences.answered(one, one.peer.sequences.stretchAfter(site, one.recent), this.now),
        );
      for (const copy of likely) for (const set of [this.stored, this.unused]) set.add(copy.file);
      return isMiss;
    }).length;
  }
}

function popAfter(...jobs: (readonly number[])[]): Pop {
  const pop = new Pop();
  for (const [client, job] of jobs.entries()) pop.visit(job, client);
  return pop;
}

describe('Request sequences', () => {
  it.each([
    ['in the same order', JOB],
    ['with parallel requests', JOB.map((file) => file ^ 3)],
    ['without some files', JOB.filter((file) => file % 7 > 0)],
  ])('lead a client that repeats a visit %s', (_, job) => {
    const pop = new Pop(popAfter(JOB));
    expect(pop.visit(job)).toBeLessThan(30);
    expect(pop.questions).toBeLessThan(7);
  });

  it('lead two builds from one network', () => {
    const pop = new Pop(popAfter(JOB, range(1_000, 600)));
    expect(pop.visit(JOB.flatMap((file) => [file, 1_000 + file]))).toBeLessThan(60);
  });

  it('lead through a visit that is longer than a sequence', () => {
    const job = range(0, 5_000);
    expect(new Pop(popAfter(job)).visit(job)).toBeLessThan(50);
  });

  it('ask one holder after the other, because some have the file but no sequence', () => {
    const nearer = range(0, 8).map(() => new Pop());
    for (const { stored } of nearer) for (const file of JOB) stored.add(file);
    expect(new Pop(...nearer, popAfter(JOB)).visit(JOB)).toBeLessThan(30);
  });

  it('follow their own sequence after a pause and an eviction', () => {
    const pop = popAfter(JOB);
    pop.stored.clear();
    pop.now = 61;
    expect(pop.visit(JOB, 0)).toBeLessThan(30);
  });

  it.each([8, 30, 400])(
    'waste no more than they have foreseen if a client leaves after %i files',
    (length) => {
      const pop = new Pop(popAfter(JOB));
      pop.visit(JOB.slice(0, length));
      expect(pop.unused.size).toBeLessThanOrEqual(Math.min(AHEAD, length - 8));
    },
  );

  it('replicate nothing and stop querying where visits only begin alike', () => {
    const jobs = range(0, 100).map((job) => range(100 * job, 50));
    const pop = new Pop(popAfter(...jobs));
    for (const [client, job] of jobs.entries()) pop.visit(job.slice(0, 4), client);
    expect(pop.unused.size).toBe(0);
    expect(pop.questions).toBe(16);
  });

  it('look at nothing for ordinary hits', () => {
    const sequences = new RequestSequences<number, never>({
      has: () => expect.unreachable(),
      holders: () => expect.unreachable(),
    });
    for (const client of [1, 2])
      for (const file of JOB) sequences.requested([{ site: SITE, client, file, isCold: false }], 0);
    expect(sequences.stretchAfter(SITE, [0, 1, 2]).files).toContain(200);
  });

  it('tell nothing for another site, for a single file, or of what a peer has sent', () => {
    const first = popAfter(JOB);
    const second = new Pop(first);
    second.visit(range(0, 10));
    expect(first.sequences.stretchAfter(OTHER_SITE, [0, 1, 2])).toBe(NO_STRETCH);
    expect(first.sequences.stretchAfter(SITE, [700, 701, 2])).toBe(NO_STRETCH);
    expect(second.sequences.stretchAfter(SITE, [0, 1, 2])).toBe(NO_STRETCH);
  });

  it('forget the oldest of the busiest site', () => {
    const pop = popAfter(JOB);
    pop.visit(range(1_000, STEPS_MAX), 1, OTHER_SITE);
    expect(pop.sequences.stretchAfter(OTHER_SITE, range(1_000, 3))).toBe(NO_STRETCH);
    expect(pop.sequences.stretchAfter(OTHER_SITE, range(STEPS_MAX, 3)).hasMore).toBe(true);
    expect(pop.sequences.stretchAfter(SITE, range(0, 3)).hasMore).toBe(true);
  });
});
