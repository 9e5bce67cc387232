import { describe, expect, it } from 'vitest';
import type { Permit } from '../../../node/http/admission/quotas.ts';
import { ProxiedStreams } from '../../../node/http/cache/proxied-streams.ts';
import { Cancellation } from '../../../node/http/messages/cancellation.ts';
import { OpenFiles } from '../../../node/platform/open-files.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

/** Lets one network open streams, and then makes files short. Two more networks use up the overdraft. */
function start(count: number, filesOfEach = 2, overdrawing = ['first', 'second']) {
  const [clock, metrics, cut] = [new StepClock(), new CountingMetrics(), [] as string[]];
  let used = 0;
  const files = new OpenFiles(metrics, { limit: () => 32, used: () => used });
  const streams = new ProxiedStreams({ clock, metrics, files });
  const open = (network: string, name = network, held = 2) => {
    const permit = { network, signal: new Cancellation(), abandon: () => void cut.push(name) };
    return streams.open('events', permit as Partial<Permit> as Permit, held);
  };
  const held = Array.from({ length: count }, (_, at) => open('large', `large ${at}`, filesOfEach));
  used = 20;
  for (const network of overdrawing) open(network);
  return { clock, cut, open, held, metrics };
}

describe('When open files are short for streams', () => {
  it('the network with the most loses its quietest ones, until another has as many', async () => {
    const { clock, cut, open, held } = start(4);
    await clock.advance(2_000);
    held[0]?.count('in', 1);
    expect(() => open('large')).toThrow('open files');
    open('small');
    open('small');
    expect(() => open('small')).toThrow('open files');
    expect(cut).toEqual(['large 1', 'large 2']);
  });

  it('a busy one is cut only for a network that will have less than half as many', () => {
    const { cut, open } = start(4);
    open('small');
    expect(() => open('small')).toThrow('open files');
    expect(cut).toEqual(['large 0']);
  });

  it.each([0, 4])('they take half of a reserve more, beside %i older ones', (older) => {
    const { cut, open, metrics } = start(older, 2, []);
    const first = open('large');
    open('large');
    expect(metrics.counts.get('limit_rejected_total process.files')).toBeUndefined();
    expect(() => open('large')).toThrow('open files');
    first.close();
    open('large');
    expect(cut).toEqual([]);
  });

  it('two are cut if each frees only one file', () => {
    const { cut, open } = start(8, 1);
    open('small');
    expect(cut).toHaveLength(2);
  });
});
