import { describe, expect, it } from 'vitest';
import type { ActorContext, MailboxPolicy } from '../../../actors/kernel/actor.ts';
import { subscribe } from '../../../actors/kernel/gossip.ts';
import { MachineShell } from '../../../actors/kernel/machine.ts';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import { CONSENSUS_TOPIC } from '../../../protocol/consensus/agreement/messages.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { type GossipReceiver, typedGossip } from '../../../protocol/core/ports/gossip.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';

type Effect = { type: 'note'; text: string } | { type: 'write'; done: Promise<Input> };
/** An input contains the effects that the machine returns for it. */
type Input = { type: 'input'; effects(): Effect[] | Promise<Effect[]> };
type Message = Input | { type: 'block'; until: Promise<void> };

const note = (text: string): Effect => ({ type: 'note', text });
const input = (...effects: Effect[]): Input => ({ type: 'input', effects: () => effects });
const crash: Input = {
  type: 'input',
  effects: () => {
    throw new Error('bug');
  },
};

async function start(mailbox: MailboxPolicy = { capacity: 8, overflow: 'refuse' }) {
  const clock = new StepClock();
  const system = new ActorSystem({
    clock,
    log: silentLog,
    metrics: new CountingMetrics(),
    yieldTurn: settled,
  });
  const notes: string[] = [];
  const first = Promise.withResolvers<ActorContext<Message>>();
  const actor = system.run(
    system.reference<Message>('machine', mailbox),
    (context: ActorContext<Message>) => {
      first.resolve(context);
      const shell = new MachineShell<Input, Effect>(context, {
        step: ({ effects }) => effects(),
        perform: { note: ({ text }) => void notes.push(text), write: ({ done }) => done },
      });
      return {
        receive: (message) => (message.type === 'block' ? message.until : shell.step(message)),
        stop: () => shell.settled('write'),
        release: () => void notes.push('released'),
      };
    },
  );
  await system.start(
    system.group('root', 'one-for-one', { restarts: 3, withinMs: 1_000 }, [actor]),
    () => undefined,
  );
  const tell = async (message: Message) => {
    actor.tell(message);
    await settled();
  };
  /** Keeps the actor busy until the returned function is called. */
  const block = async () => {
    const { promise: until, resolve } = Promise.withResolvers<void>();
    await tell({ type: 'block', until });
    return () => {
      resolve();
      return settled();
    };
  };
  /** Starts a write, and returns a function that finishes it. */
  const write = async () => {
    const { promise: done, resolve } = Promise.withResolvers<Input>();
    await tell(input({ type: 'write', done }));
    return () => {
      resolve(input(note('written')));
      return settled();
    };
  };
  return { system, clock, notes, tell, block, write, context: await first.promise };
}

describe('MachineShell', () => {
  it('performs effects in order while an earlier one is in progress', async () => {
    const { notes, tell, write } = await start();
    const finish = await write();
    await tell(input(note('a'), note('b')));
    await finish();
    expect(notes).toEqual(['a', 'b', 'written']);
  });

  it.each([
    ['refuse', ['a', 'written']],
    ['drop-oldest', ['written', 'c']],
  ] as const)('queues the outcome of an effect in a full %s mailbox', async (overflow, expected) => {
    const { notes, tell, block, write } = await start({ capacity: 1, overflow });
    const finish = await write();
    const unblock = await block();
    await tell(input(note('a')));
    await finish();
    await tell(input(note('b')));
    await tell(input(note('c')));
    expect(notes).toEqual([]);
    await unblock();
    expect(notes).toEqual(expected);
  });

  it('passes inputs to a remote machine without waiting for earlier effects', async () => {
    const { notes, tell } = await start();
    const replies: (() => void)[] = [];
    for (const text of ['a', 'b'])
      await tell({
        type: 'input',
        effects: () => new Promise((resolve) => replies.push(() => resolve([note(text)]))),
      });
    expect(replies).toHaveLength(2);
    for (const reply of replies) reply();
    await settled();
    expect(notes).toEqual(['a', 'b']);
  });

  it.each<[string, Input['effects']]>([
    ['a step throws', crash.effects],
    ['a remote step rejects', () => Promise.reject(new Error('bug'))],
    ['an effect rejects', () => [{ type: 'write', done: Promise.reject(new Error('bug')) }]],
  ])('releases and restarts the actor when %s', async (_when, effects) => {
    const { notes, tell } = await start();
    await tell({ type: 'input', effects });
    await tell(input(note('restarted')));
    expect(notes).toEqual(['released', 'restarted']);
  });

  it('discards the outcomes of effects that began before a restart', async () => {
    const { notes, tell, block, write } = await start();
    const [finishEarly, finishLate] = [await write(), await write()];
    const unblock = await block();
    await tell(crash);
    await finishEarly();
    await unblock();
    await finishLate();
    expect(notes).toEqual(['released']);
  });

  it('lets a stopping actor wait for its writes', async () => {
    const { system, notes, write } = await start();
    const finish = await write();
    const stopped = system.stop(1_000);
    await settled();
    expect(notes).toEqual([]);
    await finish();
    await stopped;
    expect(notes).toEqual(['released']);
  });
});

describe('ActorContext', () => {
  it('delivers a scheduled message although the mailbox overflows', async () => {
    const { context, clock, notes, tell, block } = await start({ capacity: 1, overflow: 'drop-oldest' });
    context.schedule(10, input(note('timer')));
    const unblock = await block();
    await clock.advance(10);
    for (const text of ['a', 'b']) await tell(input(note(text)));
    await unblock();
    expect(notes).toEqual(['timer', 'b']);
  });
});

describe('subscribe', () => {
  function gossipTo(context: ActorContext<Message>, receive: GossipReceiver<Uint8Array>) {
    let deliver: GossipReceiver<Uint8Array>;
    const gossip = typedGossip({
      publish: async () => undefined,
      subscribe: (_topic, receiver) => {
        deliver = receiver;
      },
    });
    subscribe(context, gossip, CONSENSUS_TOPIC, receive);
    return () => deliver('peer' as PopId, Uint8Array.of(1));
  }

  it('ignores gossip while the mailbox is full or the actor has stopped', async () => {
    const { system, context, block } = await start({ capacity: 1, overflow: 'refuse' });
    const send = gossipTo(context, () => ({ verdict: 'accept' }));
    const unblock = await block();
    const queued = send();
    expect(await send()).toEqual({ verdict: 'ignore', code: 'MAILBOX_FULL' });
    await unblock();
    expect(await queued).toEqual({ verdict: 'accept' });
    await system.stop(1_000);
    expect(await send()).toEqual({ verdict: 'ignore', code: 'ACTOR_STOPPED' });
  });

  it('keeps the actor running when its receiver throws', async () => {
    const { context, notes } = await start();
    const send = gossipTo(context, () => {
      throw new Error('bug');
    });
    await expect(send()).rejects.toThrow('bug');
    await settled();
    expect(notes).toEqual([]);
  });
});
