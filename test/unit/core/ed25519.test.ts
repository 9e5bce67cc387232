import { generateKeyPairSync, sign as opensslSign, randomBytes } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { sign, verify } from '../../../protocol/core/ed25519.ts';

describe('Ed25519', () => {
  const { privateKey } = generateKeyPairSync('ed25519');
  const publicKey = rawPublicKey(privateKey);
  const message = Buffer.from('message');

  it.each([0, 1, 100_000])('signs %i bytes exactly as OpenSSL does', (length) => {
    const bytes = randomBytes(length);
    const expected = new Uint8Array(opensslSign(null, bytes, privateKey));
    expect(sign(bytes, privateKey)).toEqual(expected);
    expect(verify(bytes, expected, publicKey)).toBe(true);
  });

  it('rejects another message, and signatures or keys of the wrong length', () => {
    const signature = sign(message, privateKey);
    expect(verify(message.subarray(1), signature, publicKey)).toBe(false);
    expect(verify(message, signature.subarray(1), publicKey)).toBe(false);
    expect(verify(message, Uint8Array.of(...signature, 0), publicKey)).toBe(false);
    expect(verify(message, signature, publicKey.subarray(1))).toBe(false);
  });

  it('rejects the neutral element as a key, for which one signature fits every message', () => {
    const neutral = Uint8Array.of(1, ...new Uint8Array(31));
    expect(verify(message, Uint8Array.of(...neutral, ...new Uint8Array(32)), neutral)).toBe(false);
  });

  it('refuses to sign with another kind of key', () => {
    expect(() => sign(message, generateKeyPairSync('x25519').privateKey)).toThrow('Ed25519');
  });
});
