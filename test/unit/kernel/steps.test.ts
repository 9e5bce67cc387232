import { describe, expect, it } from 'vitest';
import { Routine, type Steps, wait } from '../../../actors/kernel/steps.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { CountingMetrics, StepClock, silentLog } from '../../support/step-clock.ts';

type Message = 'round' | 'wake' | 'close' | 'crash';

/** Starts an actor whose rounds note their start, wait for `work`, note their end, and recur after a second. */
async function recurring(work: (clock: StepClock) => Promise<unknown>) {
  const clock = new StepClock(0);
  const metrics = new CountingMetrics();
  const system = new ActorSystem({ clock, metrics, log: silentLog, yieldTurn: async () => undefined });
  const seen: string[] = [];
  function* round(): Steps<number> {
    seen.push(`start ${clock.now()}`);
    yield* wait(work(clock));
    seen.push(`end ${clock.now()}`);
    return 1_000;
  }
  const actor = system.reference<Message>('actor', { capacity: 1, overflow: 'refuse' });
  system.run<Message, Message>(actor, (context) => {
    const routine = new Routine<Message>(context, { name: 'the task', message: 'round', round });
    return {
      receive(message) {
        if (message === 'crash') throw new Error('crash');
        routine[message === 'round' ? 'run' : message]();
      },
    };
  });
  await system.start(system.group('root', 'one-for-one', { restarts: 5, withinMs: 1 }, [actor]), () => 0);
  actor.tell('wake');
  await clock.advance(50);
  return { actor, clock, seen, metrics };
}

const slowly = (clock: StepClock) => new Promise<void>((resolve) => clock.after(100, resolve));

describe('A routine', () => {
  it('runs again after its delay, or right after the round in which it was woken', async () => {
    const { actor, clock, seen } = await recurring(slowly);
    actor.tell('wake');
    await clock.advance(1_200);
    expect(seen).toEqual(['start 0', 'end 100', 'start 100', 'end 200', 'start 1200']);
  });

  it.each(['close', 'crash'] as const)('does not continue its round after a %s', async (message) => {
    const { actor, clock, seen } = await recurring(slowly);
    actor.tell(message);
    await clock.advance(5_000);
    expect(seen).toEqual(['start 0']);
  });

  it('tries again a minute after its work has failed, without failing the actor', async () => {
    const { clock, seen, metrics } = await recurring(() => Promise.reject(new PresageError('STORE_IO')));
    await clock.advance(60_000);
    expect([seen, metrics.counts.size]).toEqual([['start 0', 'start 60000'], 0]);
  });
});

describe('A notification', () => {
  it('passes a full mailbox, and reaches the behavior that follows a failure', async () => {
    const { actor, clock, seen } = await recurring(slowly);
    expect([actor.tell('crash'), actor.tell('close')]).toEqual([true, false]);
    actor.notify('wake');
    await clock.advance(100);
    expect(seen).toEqual(['start 0', 'start 50', 'end 150']);
  });
});
