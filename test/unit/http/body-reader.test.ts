import { expect, it } from 'vitest';
import { BodyChecksum } from '../../../node/http/origins/body-checksum.ts';
import {
  type BodyOffer,
  BodyReader,
  forwardOnly,
  type Sources,
  STALLED,
} from '../../../node/http/origins/body-reader.ts';
import { PresageError } from '../../../protocol/core/errors.ts';

const head = { status: 200, headers: [], receivedAt: 0, readers: () => 'all' as const };

/** Reads a stored body of six bytes, which is lost after two, and then one without a length. */
async function continuedWith(pieces: readonly string[]) {
  async function* lost() {
    yield Buffer.from('ab');
    throw new PresageError('CONTENT_MISSING');
  }
  async function* chunked() {
    for (const piece of pieces) yield Buffer.from(piece);
  }
  const offers = [{ ...head, length: undefined, read: forwardOnly(chunked(), undefined) }];
  const sources = { mayContinue: () => true, next: async () => offers.shift() };
  return textOf({ ...head, length: 6, read: lost }, sources);
}

async function textOf(first: BodyOffer<Buffer>, sources: Sources<Buffer>) {
  let text = '';
  try {
    for await (const piece of new BodyReader(first, { start: 0, end: 6 }, sources, new BodyChecksum()).read())
      text += piece;
    return text;
  } catch {
    return `${text}, cut`;
  }
}

it.each([
  [['abc', 'def'], 'abcdef'],
  [['abcdef'], 'abcdef'],
  [['xbc', 'def'], 'ab, cut'],
  [['abc', 'de'], 'abcde, cut'],
  [['abc', 'def', 'g'], 'abc, cut'],
  [['abc', 'defg'], 'abc, cut'],
])('a body without a length, in the pieces %j, gives the client "%s"', async (pieces, received) => {
  expect(await continuedWith(pieces)).toBe(received);
});

/** Stalls after "ab", and breaks off after "cd". */
async function* slow(start: number) {
  yield Buffer.from(start === 0 ? 'ab' : 'cd');
  throw start === 0 ? STALLED : new PresageError('CONTENT_MISSING');
}

function offerWith(text: string, etag: string): BodyOffer<Buffer> {
  async function* whole() {
    yield Buffer.from(text);
  }
  return { ...head, headers: [['etag', etag]], length: 6, read: forwardOnly(whole(), 6) };
}

it.each([
  ['abcdef', 'abcdef'],
  ['xbcdef', 'abcd, cut'],
  ['abcxef', 'abcd, cut'],
])('after a failed comparison during a stall, a source with "%s" gives "%s"', async (later, received) => {
  const offers = [offerWith('uvwxyz', 'W/"2"'), offerWith(later, 'W/"1"')];
  const sources = { mayContinue: () => true, next: async () => offers.shift() };
  expect(await textOf({ ...offerWith('', 'W/"1"'), read: slow }, sources)).toBe(received);
});

it.each([
  ['is for other readers', () => ({ ...offerWith('uvwxyz', '"2"'), readers: () => 'client' as const }), 2],
  ['has the version in another shape', () => ({ ...offerWith('abcdef', '"1"'), status: 206 }), 2],
  ['is missing in the cache', () => Promise.reject(new PresageError('CONTENT_MISSING')), 2],
  ['is another version', () => offerWith('uvwxyz', '"2"'), 1],
  ['is a failure of the origin', () => Promise.reject(new PresageError('ORIGIN_TIMEOUT')), 1],
])('counts the sources of a stalled body if the first %s', async (_, rival, expected) => {
  async function* stalling(start: number) {
    yield Buffer.from(start === 0 ? 'ab' : 'cdef');
    if (start === 0) throw STALLED;
  }
  let asked = 0;
  const next = async () => (asked++ === 0 ? rival() : offerWith('abcdef', '"1"'));
  const text = await textOf({ ...offerWith('', '"1"'), read: stalling }, { mayContinue: () => true, next });
  expect([text, asked]).toEqual(['abcdef', expected]);
});
