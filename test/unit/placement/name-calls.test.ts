import { expect, it } from 'vitest';
import { NameCalls } from '../../../actors/services/names/name-calls.ts';
import type { Key16, PopId } from '../../../protocol/core/ids.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';

const KEYS = Array.from({ length: 40 }, (_, at) => String(at) as Key16);

async function askForAll(reply: (keys: Key16[]) => Promise<string[][]>) {
  const sizes: number[] = [];
  const call = (_pop: PopId, _protocol: unknown, keys: Key16[]) => {
    sizes.push(keys.length);
    return reply(keys);
  };
  const calls = new NameCalls({ call } as Pick<Streams, 'call'>);
  return { sizes, names: await Promise.all(KEYS.map((key16) => calls.ask('peer' as PopId, key16))) };
}

it('asks for the names that had to wait in shared calls', async () => {
  expect(await askForAll(async (keys) => keys.map((key16) => [key16, `host/${key16}`]))).toEqual({
    sizes: [1, 1, 1, 1, 32, 4],
    names: KEYS.map((key16) => `host/${key16}`),
  });
});

it('lets no question wait for a peer that has failed', async () => {
  expect(await askForAll(() => Promise.reject(new Error('lost')))).toEqual({
    sizes: [1, 1, 1, 1],
    names: KEYS.map(() => undefined),
  });
});
