import { expect, it } from 'vitest';
import type { ChangeCounters } from '../../../node/http/threads/change-counters.ts';
import { type Kept, ThreadCache } from '../../../node/http/threads/thread-cache.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';

const keyOf = (id: number) => id.toString(16).padStart(8, '0').padEnd(32, '0') as Key16;

it('a scan of the disk does not displace the copies of a thread, but a repeated read does', () => {
  const cache = new ThreadCache(1 << 20, { isCurrent: () => true } as unknown as ChangeCounters);
  const body = new Uint8Array(10_000);
  const read = (id: number) =>
    cache.keepIfRepeated({
      key16: keyOf(id),
      key: '',
      variant: '',
      headers: [],
      encoded: {},
      body,
    } as unknown as Kept);
  for (let id = 1; id <= 1_000; id++) read(id);
  expect([1, 1_000].map((id) => cache.get(keyOf(id)).length)).toEqual([1, 0]);
  read(1_000);
  expect(cache.get(keyOf(1_000))).toHaveLength(1);
});
