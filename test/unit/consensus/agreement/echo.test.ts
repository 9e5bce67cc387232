import { describe, expect, it } from 'vitest';
import { blocksOf, CompactEchoes } from '../../../../protocol/consensus/agreement/compact-echo.ts';
import { digestOf } from '../../../../protocol/consensus/agreement/header.ts';
import {
  decodeConsensus,
  encodeConsensus,
  type SlotDigest,
} from '../../../../protocol/consensus/agreement/messages.ts';

const SIZE = 150;
const id = (slot: number, version = 0) => digestOf(Uint8Array.of(slot & 255, version));
const pairs = (slots: readonly number[]): SlotDigest[] => slots.map((slot) => [slot, id(slot)]);
const every = Array.from({ length: SIZE }, (_, slot) => slot);

describe('A compact ECHO', () => {
  it('takes under 150 bytes where the plain form takes over 5,000', () => {
    const compact = encodeConsensus({ kind: 'compact-echo', height: 7, blocks: blocksOf(7, pairs(every)) });
    const plain = encodeConsensus({ kind: 'echo', height: 7, echoes: pairs(every) });
    expect(compact.length).toBeLessThan(150);
    expect(plain.length).toBeGreaterThan(5_000);
    expect(decodeConsensus(compact)).toMatchObject({ kind: 'compact-echo', height: 7 });
  });

  it('expands for a receiver with the same proposals, in any slot order', () => {
    const blocks = new CompactEchoes(7, SIZE, (slot) => id(slot));
    const slots = [140, 3, 70, 64, 1];
    const opened = blocks.receive(9, blocksOf(7, pairs(slots)));
    expect(opened.every(([sender]) => sender === 9)).toBe(true);
    expect(opened.flatMap(([, echoes]) => echoes).sort(([a], [b]) => a - b)).toEqual(
      pairs([1, 3, 64, 70, 140]),
    );
  });

  it('waits for missing proposals', () => {
    const known = new Map([[1, id(1)]]);
    const blocks = new CompactEchoes(7, SIZE, (slot) => known.get(slot));
    expect(blocks.receive(9, blocksOf(7, pairs([1, 2])))).toEqual([]);
    known.set(5, id(5));
    expect(blocks.proposed(5)).toEqual([]);
    known.set(2, id(2));
    expect(blocks.proposed(2)).toEqual([[9, pairs([1, 2])]]);
    expect(blocks.proposed(2), 'counted once').toEqual([]);
  });

  it('ignores a block with a different proposal or height', () => {
    const blocks = new CompactEchoes(7, SIZE, (slot) => id(slot, slot === 2 ? 1 : 0));
    expect(blocks.receive(9, blocksOf(7, pairs([1, 2, 64])))).toEqual([[9, pairs([64])]]);
    expect(blocks.receive(9, blocksOf(8, pairs([64])))).toEqual([]);
  });

  it('limits the waiting blocks per sender and drops slots out of range', () => {
    const known = new Map<number, string>();
    const blocks = new CompactEchoes(7, 70, (slot) => known.get(slot));
    for (let slot = 0; slot < 20; slot += 1) blocks.receive(9, blocksOf(7, pairs([slot, 40])));
    blocks.receive(9, blocksOf(7, pairs([69, 71])));
    for (let slot = 0; slot < 70; slot += 1) known.set(slot, id(slot));
    expect(blocks.proposed(40)).toHaveLength(8);
    expect(blocks.proposed(69)).toEqual([]);
  });
});
