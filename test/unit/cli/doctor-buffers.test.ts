import { expect, it } from 'vitest';
import { checkBuffers } from '../../../node/cli/doctor/buffers.ts';

const MIB = 2 ** 20;
const peers = (ms: number) => [
  { name: 'self', roundTripMs: null },
  { name: 'syd1', roundTripMs: ms },
  { name: 'ams1', roundTripMs: 8 },
];

it('names buffers that are enough for the farthest peer', () => {
  const [finding] = checkBuffers(peers(200), 50 * MIB, [6 * MIB, 4 * MIB]);
  expect(finding?.message).toMatch(/10 MiB\/s .* syd1$/);
  const advised = Number(/(\d+)'$/.exec(finding?.remedy ?? '')?.[1]);
  expect(checkBuffers(peers(200), 100 * MIB, [advised, advised])).toEqual([]);
});

it('says nothing about near peers, or on a system that does not tell', () => {
  expect(checkBuffers(peers(30), 50 * MIB, [6 * MIB, 4 * MIB])).toEqual([]);
  expect(checkBuffers(peers(200), 50 * MIB, undefined)).toEqual([]);
});
