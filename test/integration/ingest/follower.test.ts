import { appendFileSync, copyFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { LogFollower } from '../../../node/ingest/logs/follower.ts';
import { scratch } from '../../e2e/daemon.ts';
import { StepClock } from '../../support/step-clock.ts';

async function follow() {
  const directory = scratch(onTestFinished);
  const path = join(directory, 'hits.log');
  const seen: string[] = [];
  const start = () => {
    const deps = {
      clock: new StepClock(),
      line: (text: string) => seen.push(text),
      gap: () => seen.push('gap'),
    };
    const started = new LogFollower(path, join(directory, 'state'), deps);
    onTestFinished(() => started.close());
    return started;
  };
  writeFileSync(path, 'before the first run\n');
  const follower = start();
  await follower.poll();
  return { path, seen, follower, start };
}

describe('LogFollower', () => {
  it('reads 10,000 lines per poll exactly once, across rotations and crashes', async () => {
    let { path, seen, follower, start } = await follow();
    const written: string[] = [];
    const append = (file: string) => {
      const lines = Array.from({ length: 5_000 }, (_, at) => `${written.length + at}`.padStart(80, '0'));
      written.push(...lines);
      appendFileSync(file, `${lines.join('\n')}\n`);
    };
    for (let round = 0; round < 4; round++) {
      renameSync(path, `${path}.${round}`);
      append(`${path}.${round}`);
      append(path);
      if (round % 2) follower = start();
      await follower.poll();
    }
    expect(seen.join() === written.join()).toBe(true);
  });

  it('waits for the end of a line, and gets past one that is too long', async () => {
    const { path, seen, follower } = await follow();
    for (const text of ['ha', 'lf\n', `${'x'.repeat(100_000)}\nlast\n`]) {
      appendFileSync(path, text);
      await follower.poll();
    }
    expect([seen[0], seen.at(-1)]).toEqual(['half', 'last']);
  });

  it('finds unread lines in the copy of a truncated log that has grown again', async () => {
    const { path, seen, follower } = await follow();
    appendFileSync(path, 'unread\n');
    copyFileSync(path, `${path}.1`);
    writeFileSync(path, 'a line that is longer than the old file\n');
    await follower.poll();
    expect(seen).toEqual(['gap', 'a line that is longer than the old file', 'unread']);
  });

  it('reports a file that was removed while it did not run', async () => {
    const { path, seen, start } = await follow();
    rmSync(path);
    writeFileSync(path, 'new\n');
    await start().poll();
    expect(seen).toEqual(['gap', 'new']);
  });
});
