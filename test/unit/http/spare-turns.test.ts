import { expect, it } from 'vitest';
import { SpareTurns } from '../../../node/http/admission/spare-turns.ts';

const MIB = 1024 * 1024;

/** Returns spare turns whose event loop the test turns by hand. */
function loop(isAlone = true) {
  let now = 0;
  let next = Promise.withResolvers<void>();
  const clock = { now: () => now, monotonic: () => now, after: () => () => undefined };
  const turns = new SpareTurns(
    clock,
    () => next.promise,
    () => isAlone,
  );
  const gone: string[] = [];
  return {
    turns,
    wait: (name: string, bytes = MIB) => void turns.wait(bytes)?.then(() => gone.push(name)),
    /** Returns the pieces that go at the end of a turn. */
    async turn(ms: number) {
      const ended = next;
      now += ms;
      next = Promise.withResolvers();
      ended.resolve();
      await new Promise(setImmediate);
      return gone.splice(0);
    },
  };
}

it('lets one piece go in each spare turn, and none in a busy one', async () => {
  const { wait, turn } = loop();
  for (const name of ['a', 'b', 'c']) wait(name);
  expect(await turn(0.1)).toEqual(['a']);
  expect(await turn(20)).toEqual([]);
  wait('a');
  expect([await turn(0.1), await turn(0.1), await turn(0.1)]).toEqual([['b'], ['c'], ['a']]);
  wait('d');
  expect(await turn(0.1)).toEqual(['d']);
});

it('holds nothing back once the PoP has peers', () => {
  const { turns } = loop(false);
  expect(turns.wait(MIB)).toBeUndefined();
});

it('keeps 4 Mbit/s for each body if no turn is spare', async () => {
  const { wait, turn } = loop();
  wait('long');
  wait('other');
  wait('short', 50_000);
  expect(await turn(99)).toEqual([]);
  expect(await turn(2)).toEqual(['short']);
  expect(await turn(1_900)).toEqual([]);
  expect(await turn(100)).toEqual(['long', 'other']);
});
