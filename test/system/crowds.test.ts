import { describe, expect, it } from 'vitest';
import { nginx, presage } from '../bench/crowds/contenders.ts';
import { type Crowd, type Group, KB } from '../bench/crowds/crowd.ts';
import { NAMED } from '../bench/crowds/named.ts';
import { play } from '../bench/crowds/play.ts';
import { judge, summarize } from '../bench/crowds/verdict.ts';
import { hasLoopbackNetwork } from '../support/system.ts';

/** Only a PoP that hangs reaches this. */
const LIMIT_SECONDS = 400;

/** Changes the first group of a crowd. */
const changed = ({ groups: [first, ...others], ...crowd }: Crowd, change: Partial<Group>): Crowd => ({
  ...crowd,
  groups: [{ ...(first as Group), ...change }, ...others],
});

describe.runIf(hasLoopbackNetwork())('A PoP with default settings', () => {
  // These need so few fetches that no machine makes one wait for ten seconds.
  it.each([
    ['slow browsers that load stored pictures', NAMED.pictures],
    ['browsers that want the same scripts after a deploy', changed(NAMED.deploy, { fileBytes: 2 * KB })],
    ['a visitor beside slow downloads with little memory', changed(NAMED.downloads, { fileBytes: 400 * KB })],
  ])('serves %s', async (_, crowd) => {
    expect(summarize((await play(crowd, presage(), LIMIT_SECONDS)).failures)).toBe('');
  });

  // A slow machine may refuse some of these, but only after their wait.
  it.each([
    ['a build farm', NAMED['build-farm']],
    ['a campus at one address', NAMED.campus],
    ['slow browsers whose pictures are private', NAMED['personal-pictures']],
  ])('refuses %s nothing without a reason', async (_, crowd) => {
    const played = await play(crowd, presage(), LIMIT_SECONDS);
    const verdict = judge(crowd, played);
    expect(verdict, summarize(played.failures)).toMatchObject({
      faults: 0,
      exhausted: 0,
      exceedsMemory: false,
    });
    expect(verdict.waited).toBeLessThan(played.requests);
  });
});

it.runIf(hasLoopbackNetwork())('The search for refusals finds no fault in nginx', async () => {
  const crowd = changed(NAMED.pictures, { clients: 3, requests: 10 });
  expect(await play(crowd, nginx, LIMIT_SECONDS)).toMatchObject({ requests: 30, failures: [] });
});
