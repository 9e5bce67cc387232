import { beforeEach, describe, expect, it } from 'vitest';
import type { ActorRef, ActorReply, CreateBehavior, MailboxPolicy } from '../../../actors/kernel/actor.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';

type Message =
  | { type: 'add'; n: number }
  | { type: 'read'; reply: ActorReply<number> }
  | { type: 'crash' }
  | { type: 'wait'; until: Promise<void> }
  | { type: 'silent'; reply: ActorReply<number> };

interface ActorSpec<M> {
  readonly name: string;
  readonly mailbox: MailboxPolicy;
  readonly create: CreateBehavior<M>;
}

let clock: StepClock;
let metrics: CountingMetrics;
let system: ActorSystem;
let starts: string[];
let stops: string[];

beforeEach(() => {
  clock = new StepClock();
  metrics = new CountingMetrics();
  starts = [];
  stops = [];
  system = new ActorSystem({ clock, log: silentLog, metrics, yieldTurn: settled });
});

const actor = <M>({ name, mailbox, create }: ActorSpec<M>): ActorRef<M> =>
  system.run(system.reference<M>(name, mailbox), create);

/** An actor that keeps a sum, fails on demand and reports its life cycle. */
function summing(
  name: string,
  capacity = 8,
  overflow: 'refuse' | 'drop-oldest' = 'refuse',
): ActorSpec<Message> {
  return {
    name,
    mailbox: { capacity, overflow },
    create: () => {
      starts.push(name);
      let sum = 0;
      return {
        receive(message) {
          switch (message.type) {
            case 'add':
              sum += message.n;
              return;
            case 'read':
              message.reply.ok(sum);
              return;
            case 'crash':
              throw new Error('asked to crash');
            case 'wait':
              return message.until;
            case 'silent':
              return;
          }
        },
        stop: () => {
          stops.push(name);
        },
      };
    },
  };
}

const read = (ref: ActorRef<Message>) => ref.ask<number>((reply) => ({ type: 'read', reply }), 1_000);
const generous = { restarts: 3, withinMs: 10_000 };

describe('Actor', () => {
  it('handles messages in order, including those sent before it started', async () => {
    const a = actor(summing('a'));
    a.tell({ type: 'add', n: 1 });
    await system.start(system.group('root', 'one-for-one', generous, [a]), () => undefined);
    a.tell({ type: 'add', n: 2 });
    expect(await read(a)).toBe(3);
  });

  it('refuses commands when its mailbox is full', async () => {
    const a = actor(summing('a', 2));
    expect(a.tell({ type: 'add', n: 1 })).toBe(true);
    expect(a.tell({ type: 'add', n: 1 })).toBe(true);
    expect(a.tell({ type: 'add', n: 1 })).toBe(false);
    await expect(read(a)).rejects.toMatchObject({ code: 'MAILBOX_FULL' });
    expect(metrics.counts.get('mailbox_overflow_total a')).toBe(2);
  });

  it('drops the oldest message of a full drop-oldest mailbox', async () => {
    const a = actor(summing('a', 3, 'drop-oldest'));
    for (const n of [1, 10, 100]) a.tell({ type: 'add', n });
    const sum = read(a);
    await system.start(system.group('root', 'one-for-one', generous, [a]), () => undefined);
    expect(await sum).toBe(110);
  });

  it('fails an ask that has no reply by the deadline', async () => {
    const a = actor(summing('a'));
    await system.start(system.group('root', 'one-for-one', generous, [a]), () => undefined);
    const asked = a.ask<number>((reply) => ({ type: 'silent', reply }), 500);
    const failed = expect(asked).rejects.toMatchObject({ code: 'ASK_TIMEOUT' });
    await clock.advance(500);
    await failed;
  });

  it('finishes the current message and refuses queued ones when it stops', async () => {
    const a = actor(summing('a'));
    await system.start(system.group('root', 'one-for-one', generous, [a]), () => undefined);
    let release: () => void = () => undefined;
    a.tell({ type: 'wait', until: new Promise((resolve) => (release = resolve)) });
    await settled();
    const waiting = expect(read(a)).rejects.toMatchObject({ code: 'ACTOR_STOPPED' });
    const stopped = system.stop(1_000);
    release();
    await stopped;
    await waiting;
    expect(stops).toEqual(['a']);
    expect(a.tell({ type: 'add', n: 1 })).toBe(false);
    expect(metrics.counts.get('dead_letters_total a')).toBe(2);
  });

  it('does not delay the shutdown beyond the stop deadline', async () => {
    const a = actor(summing('a'));
    await system.start(system.group('root', 'one-for-one', generous, [a]), () => undefined);
    a.tell({ type: 'wait', until: new Promise(() => undefined) });
    await settled();
    const stopped = system.stop(1_000);
    await clock.advance(1_000);
    await stopped;
    expect(stops).toEqual([]);
  });
});

describe('Supervisor', () => {
  it('restarts only the failed actor, with fresh state and the same mailbox', async () => {
    const a = actor(summing('a'));
    const b = actor(summing('b'));
    await system.start(system.group('root', 'one-for-one', generous, [a, b]), () => undefined);
    a.tell({ type: 'add', n: 5 });
    a.tell({ type: 'crash' });
    a.tell({ type: 'add', n: 7 });
    b.tell({ type: 'add', n: 1 });
    expect(await read(a)).toBe(7);
    expect(await read(b)).toBe(1);
    expect(starts).toEqual(['a', 'b', 'a']);
  });

  it('restarts the failed actor and all later ones under rest-for-one', async () => {
    const [a, b, c] = ['a', 'b', 'c'].map((name) => actor(summing(name)));
    await system.start(system.group('root', 'rest-for-one', generous, [a!, b!, c!]), () => undefined);
    b!.tell({ type: 'crash' });
    await clock.advance(10);
    expect(starts).toEqual(['a', 'b', 'c', 'b', 'c']);
    expect(stops).toEqual(['c']);
  });

  it('escalates to the root when each level has reached its restart limit', async () => {
    const a = actor(summing('a'));
    const inner = system.group('inner', 'one-for-one', { restarts: 1, withinMs: 10_000 }, [a]);
    let escalated: PresageError | undefined;
    await system.start(
      system.group('root', 'one-for-one', { restarts: 1, withinMs: 10_000 }, [inner]),
      (error) => {
        escalated = error;
      },
    );
    for (let n = 0; n < 3; n += 1) {
      a.tell({ type: 'crash' });
      await clock.advance(10);
    }
    expect(escalated).toBeUndefined();
    a.tell({ type: 'crash' });
    await clock.advance(10);
    expect(escalated).toMatchObject({ code: 'ACTOR_FAILED' });
  });

  it('forgets old failures', async () => {
    const a = actor(summing('a'));
    let escalated = false;
    await system.start(system.group('root', 'one-for-one', { restarts: 1, withinMs: 1_000 }, [a]), () => {
      escalated = true;
    });
    for (let n = 0; n < 4; n += 1) {
      a.tell({ type: 'crash' });
      await clock.advance(1_500);
    }
    expect(escalated).toBe(false);
    expect(starts).toHaveLength(5);
  });

  it('stops the started actors if a later one fails to start', async () => {
    const a = actor(summing('a'));
    const bad = actor<Message>({
      name: 'bad',
      mailbox: { capacity: 1, overflow: 'refuse' },
      create: () => {
        throw new PresageError('STORE_LOCKED');
      },
    });
    await expect(
      system.start(system.group('root', 'one-for-one', generous, [a, bad]), () => undefined),
    ).rejects.toMatchObject({ code: 'STORE_LOCKED' });
    expect(stops).toEqual(['a']);
  });

  it('cancels the timers of an actor that fails or stops', async () => {
    const ticks: number[] = [];
    let run = 0;
    const timed = actor<'tick' | 'crash'>({
      name: 'timed',
      mailbox: { capacity: 8, overflow: 'refuse' },
      create: (context) => {
        const own = ++run;
        context.every(100, 'tick');
        return {
          receive(message) {
            if (message === 'crash') throw new Error('asked to crash');
            ticks.push(own);
          },
        };
      },
    });
    await system.start(system.group('root', 'one-for-one', generous, [timed]), () => undefined);
    await clock.advance(250);
    timed.tell('crash');
    await clock.advance(250);
    expect(ticks).toEqual([1, 1, 2, 2]);
    await system.stop(100);
    await clock.advance(500);
    expect(ticks).toHaveLength(4);
  });
});
