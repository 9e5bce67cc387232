import { afterEach, describe, expect, it, vi } from 'vitest';
import { checkToken, issueToken } from '../../../../node/http/transfer/token.ts';
import type { BlobHash } from '../../../../protocol/core/ids.ts';

const [SECRET, OWNER] = [new Uint8Array(32).fill(1), 'ab'.repeat(32)];
const CONTENT = 'cd'.repeat(32) as BlobHash;
const refused = expect.objectContaining({ code: 'TRANSFER_TOKEN' });

afterEach(() => void vi.useRealTimers());

describe('checkToken', () => {
  it('accepts a token only for its owner, blob and secret', () => {
    const token = issueToken(SECRET, OWNER, CONTENT);
    expect(() => checkToken(SECRET, OWNER, CONTENT, token)).not.toThrow();
    expect(() => checkToken(SECRET, 'ba'.repeat(32), CONTENT, token)).toThrow(refused);
    expect(() => checkToken(SECRET, OWNER, 'dc'.repeat(32) as BlobHash, token)).toThrow(refused);
    expect(() => checkToken(new Uint8Array(32), OWNER, CONTENT, token)).toThrow(refused);
  });

  it('rejects a modified or truncated token', () => {
    const token = issueToken(SECRET, OWNER, CONTENT);
    for (let at = 0; at < token.length; at += 1) {
      const changed = `${token.slice(0, at)}${token[at] === 'A' ? 'B' : 'A'}${token.slice(at + 1)}`;
      expect(() => checkToken(SECRET, OWNER, CONTENT, changed)).toThrow(refused);
      expect(() => checkToken(SECRET, OWNER, CONTENT, token.slice(0, at))).toThrow(refused);
    }
  });

  it('rejects a token after a minute', () => {
    vi.useFakeTimers({ toFake: ['hrtime'] });
    const token = issueToken(SECRET, OWNER, CONTENT);
    vi.advanceTimersByTime(59_000);
    expect(() => checkToken(SECRET, OWNER, CONTENT, token)).not.toThrow();
    vi.advanceTimersByTime(3_000);
    expect(() => checkToken(SECRET, OWNER, CONTENT, token)).toThrow(refused);
  });
});
