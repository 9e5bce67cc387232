import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { durationIn, time } from '../../../node/cli/daemon-options.ts';

describe('Options of commands', () => {
  it('durations accept units, and plain numbers in the unit of the parameter', () => {
    expect(['5s', '250'].map(durationIn(1))).toEqual([5_000, 250]);
    expect(['2m', '60'].map(durationIn(1_000))).toEqual([120, 60]);
  });

  it('times may be relative, ISO 8601, or Unix time in s or ms', () => {
    const now = Date.parse('2026-12-01T20:00:00Z');
    const clock = vi.spyOn(Date, 'now').mockReturnValue(now);
    onTestFinished(() => clock.mockRestore());
    expect(['+2h', '-90s'].map(time)).toEqual([now + 7_200_000, now - 90_000]);
    for (const text of ['now', '2026-12-01T21:00+01:00', `${now}`, `${now / 1000}`])
      expect(time(text)).toBe(now);
  });

  it.each(['2', '+2', '2h', '2026-02-30T12:00Z', '01/02/2026', ''])('"%s" is not a time', (text) => {
    expect(() => time(text)).toThrow('expected a time');
  });
});
