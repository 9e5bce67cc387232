import { describe, expect, it } from 'vitest';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { HEAD_BYTES, isWellFormed, SLICE_BYTES, sliceKey, sliceOf } from '../../../protocol/core/slices.ts';

const file = {
  key: 'a.example/film?x=1' as ResourceKey,
  size: 2 * SLICE_BYTES,
  validator: '"a#1.2"',
  coding: 'gzip',
  variant: 'origin\n-\n',
};
const key = sliceKey({ file, index: 1 });

describe('Slices from peers', () => {
  it('reads the version from the key', () => {
    expect(sliceOf(key)).toEqual({ file, index: 1 });
  });

  it.each([
    ['beyond the end', sliceKey({ file, index: 2 })],
    ['with a second spelling', key.replace('#1', '#01')],
    ['with a header in its validator', sliceKey({ file: { ...file, validator: '"a"\r\nx: y' }, index: 0 })],
    ['of another slice', sliceKey({ file: { ...file, key }, index: 0 })],
  ])('rejects a key %s', (_, wrong) => {
    expect(sliceOf(wrong)).toBeUndefined();
  });

  it('rejects a slice of another length, and a partial response that is no head', () => {
    const slice = { key, variant: '', status: 200, headers: [], size: SLICE_BYTES };
    const head = (range: string) => ({
      ...slice,
      key: file.key,
      status: 206,
      size: HEAD_BYTES,
      headers: Object.entries({ etag: '"1"', 'content-range': `bytes ${range}/${file.size}` }),
    });
    expect([slice, { ...slice, size: 1 }, head('0-32767'), head('1-32768')].map(isWellFormed)).toEqual([
      true,
      false,
      true,
      false,
    ]);
  });
});
