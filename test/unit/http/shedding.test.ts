import { describe, expect, it } from 'vitest';
import { toShed } from '../../../node/http/listeners/shedding.ts';

const ALLOWED_BYTES = 200;

/** A network with connections of 10 bytes each. */
const network = (name: string, count: number, hasWrite = false) =>
  Array.from({ length: count }, (_, at) => ({ name: `${name} ${at}`, bytes: 10, hasWrite }));
const shed = (networks: ReturnType<typeof network>[], exhaustedBytes: number, criticalBytes = -1) =>
  toShed(networks, { exhaustedBytes, criticalBytes }, ALLOWED_BYTES).map(({ name }) => name);
const browsers = (count: number, hasWrite = false) =>
  Array.from({ length: count }, (_, at) => network(`${hasWrite ? 'buyer' : 'browser'}${at}`, 1, hasWrite));

describe('toShed', () => {
  it('closes only as much as is lacking, from the newest connections of the network that holds most', () => {
    expect(shed([...browsers(30), network('large', 20), network('largest', 50)], 25)).toEqual([
      'largest 49',
      'largest 48',
      'largest 47',
    ]);
  });

  it('leaves a crowd alone while memory is only exhausted', () => {
    expect(shed([...browsers(300), network('office', 10)], 1e6)).toEqual([]);
  });

  it('closes the reads of a network before its writes', () => {
    expect(shed([[...network('read', 11), ...network('write', 11, true)]], 1e6)).toEqual([
      'read 10',
      'read 9',
    ]);
  });

  it('closes the writes of a large network before the reads of small ones', () => {
    expect(shed([...browsers(30), network('flood', 12, true)], 1e6, 20)).toEqual(['flood 11', 'flood 10']);
  });

  it('closes reads of a crowd once memory is critical, and spares its writes', () => {
    const names = shed([...browsers(30), ...browsers(30, true)], 1e6, 300);
    expect(names.map((name) => name.replace(/\d.*/, ''))).toEqual(Array(30).fill('browser'));
  });

  it('keeps a few connections however much is lacking', () => {
    expect(shed(browsers(20), 1e6, 1e6)).toHaveLength(4);
  });
});
