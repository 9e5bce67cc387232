import { describe, expect, it } from 'vitest';
import { Hysteresis } from '../../../protocol/routing/health.ts';

const run = (hysteresis: Hysteresis, outcomes: string) =>
  [...outcomes].map((outcome) => (hysteresis.record(outcome === '+') === 'up' ? 'u' : 's')).join('');

describe('Hysteresis', () => {
  it('starts as sick and adopts the result of the first check', () => {
    expect(new Hysteresis().health).toBe('sick');
    expect(run(new Hysteresis(), '+')).toBe('u');
    expect(run(new Hysteresis(), '-')).toBe('s');
  });

  it('changes state after three failures or two successes in a row', () => {
    expect(run(new Hysteresis(), '+--+---+-++')).toBe('uuuuuusssSu'.toLowerCase());
  });
});
