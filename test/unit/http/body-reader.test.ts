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

it.each([
  ['abcdef', 'abcdef'],
  ['xbcdef', 'abcd, cut'],
  ['abcxef', 'abcd, cut'],
])(
  'after a comparison has failed during a stall, a later source with "%s" gives "%s"',
  async (later, received) => {
    async function* slow(start: number) {
      yield Buffer.from(start === 0 ? 'ab' : 'cd');
      throw start === 0 ? STALLED : new PresageError('CONTENT_MISSING');
    }
    async function* whole(text: string) {
      yield Buffer.from(text);
    }
    const offers = ['uvwxyz', later].map((text) => ({
      ...head,
      length: 6,
      read: forwardOnly(whole(text), 6),
    }));
    const sources = { mayContinue: () => true, next: async () => offers.shift() };
    expect(await textOf({ ...head, length: 6, read: slow }, sources)).toBe(received);
  },
);
