import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { openGrant, recipientKeyOf, signGrant } from '../../../../protocol/cluster/joining/grant.ts';
import { issueToken, openToken } from '../../../../protocol/cluster/joining/invitation.ts';
import { type JoinCall, JoinRelay } from '../../../../protocol/cluster/joining/relay.ts';
import { signRequest, verifyRequest } from '../../../../protocol/cluster/joining/request.ts';
import { signEnvelope } from '../../../../protocol/cluster/membership/envelope.ts';
import { popIdOf, rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';

const EXPIRY = 3_600_000;
const newKey = () => generateKeyPairSync('ed25519').privateKey;
const operatorOf = (key = newKey(), generation = 1) => ({
  key,
  cluster: { operatorKey: rawPublicKey(key), name: 'cdn', generation },
});
const operator = operatorOf();
const issue = (by = operator) =>
  issueToken({ expiry: EXPIRY, bootstrap: ['/ip4/192.0.2.1/tcp/7400'], founding: false }, newKey(), by);
const token = openToken(issue());
const key = newKey();
const requestOf = (own = newKey(), used = token) => signRequest({ name: 'fra1' }, own, used);
const withCode = (code: string) => expect.objectContaining({ code });

describe('Token', () => {
  it('survives line breaks, but not a changed or missing character', () => {
    const text = issue();
    expect(openToken(text.replace(/.{80}/g, '$&\n')).invitation.expiry).toBe(EXPIRY);
    expect(() => openToken(text.slice(0, -2))).toThrow(withCode('JOIN_TOKEN'));
    for (const at of [30, 120, 180, text.length - 10]) {
      const changed = `${text.slice(0, at)}${text[at] === 'A' ? 'B' : 'A'}${text.slice(at + 1)}`;
      expect(() => openToken(changed)).toThrow(withCode('JOIN_TOKEN'));
    }
  });
});

describe('Join request', () => {
  it("contains neither the PoP's private key nor the token's", () => {
    for (const secret of [key, token.key]) {
      expect(Buffer.from(requestOf(key)).includes(secret.export({ format: 'jwk' }).d!, 'base64url')).toBe(
        false,
      );
    }
  });

  it('is refused after the expiry, and with a token of another operator or generation', () => {
    expect(verifyRequest(requestOf(key), token.trust, EXPIRY - 1).pop).toBe(popIdOf(key));
    expect(() => verifyRequest(requestOf(key), token.trust, EXPIRY)).toThrow(withCode('JOIN_TOKEN'));
    for (const other of [operatorOf(), operatorOf(operator.key, 2)]) {
      expect(() => verifyRequest(requestOf(key, openToken(issue(other))), token.trust, 0)).toThrow(
        withCode('JOIN_TOKEN'),
      );
    }
  });

  it('cannot be created by a relay that has seen the invitation', () => {
    const forged = requestOf(newKey(), { ...token, key: newKey() });
    expect(() => verifyRequest(forged, token.trust, 0)).toThrow(withCode('JOIN_REQUEST'));
  });

  it('cannot be created by a thief of the token for the id of another machine', () => {
    const thief = newKey();
    const kind = (name: string) =>
      ({ domain: `presage/${name}/1`, maxBytes: 4096, code: 'INTERNAL' }) as const;
    const claim = (pop: string) => {
      const body = encode([token.signed, pop, recipientKeyOf(thief), 'fra1', null, null, [80, 0, 53]]);
      const signed = signEnvelope(
        kind('join-proof'),
        signEnvelope(kind('join-request'), body, thief),
        token.key,
      );
      return verifyRequest(signed, token.trust, 0);
    };
    expect(claim(popIdOf(thief)).pop).toBe(popIdOf(thief));
    expect(() => claim(popIdOf(key))).toThrow(withCode('JOIN_REQUEST'));
  });
});

describe('Grant', () => {
  const secret = new TextEncoder().encode('secret of a site');
  const grant = {
    certificate: Uint8Array.of(1),
    charter: secret,
    founders: Uint8Array.of(2),
    revocations: undefined,
  };
  const signedBy = (signer = operator.key) =>
    signGrant(grant, verifyRequest(requestOf(key), token.trust, 0), {
      operator: signer,
      ephemeral: generateKeyPairSync('x25519').privateKey,
    });

  it('can be read only with the key of the approved machine', () => {
    expect(openGrant(signedBy(), key, token)).toEqual(grant);
    expect(Buffer.from(signedBy()).includes(Buffer.from(secret))).toBe(false);
    expect(() => openGrant(signedBy(), newKey(), token)).toThrow(withCode('JOIN_REQUEST'));
  });

  it('is refused if it is forged, or replayed for a later token', () => {
    expect(() => openGrant(signedBy(newKey()), key, token)).toThrow(withCode('JOIN_REQUEST'));
    expect(() => openGrant(signedBy(), key, openToken(issue()))).toThrow(withCode('JOIN_REQUEST'));
  });
});

describe('JoinRelay', () => {
  function start() {
    const relay = new JoinRelay(token.trust);
    const as =
      (from: typeof key) =>
      (call: JoinCall, now = 0) =>
        relay.receive(popIdOf(from), encode(call), now);
    return { anyone: as(newKey()), owner: as(operator.key) };
  }

  it('lets only the operator list requests and store grants', () => {
    const { anyone } = start();
    expect(() => anyone(['list'])).toThrow(withCode('WIRE_SCHEMA'));
    expect(() => anyone(['grant', requestOf(), Uint8Array.of(1)])).toThrow(withCode('WIRE_TOO_MANY'));
  });

  it('confines a flood to the stolen token, and keeps the earlier requests', () => {
    const { anyone, owner } = start();
    for (const own of [key, key, newKey(), newKey(), newKey()]) anyone(['submit', requestOf(own)]);
    expect(() => anyone(['submit', requestOf()])).toThrow(withCode('JOIN_TOKEN'));
    expect(anyone(['submit', requestOf(key)])).toEqual(['stored']);
    expect(anyone(['submit', requestOf(newKey(), openToken(issue()))])).toEqual(['stored']);
    expect(owner(['list'])[1]).toHaveLength(5);
    expect(owner(['list'], 30_000)[1]).toHaveLength(0);
  });

  it('keeps a grant for its machine until the token expires, and refuses all others', () => {
    const { anyone, owner } = start();
    owner(['grant', requestOf(key), Uint8Array.of(7)]);
    for (const now of [0, EXPIRY - 1])
      expect(anyone(['submit', requestOf(key)], now)).toEqual(['granted', Uint8Array.of(7)]);
    expect(() => anyone(['submit', requestOf()])).toThrow(withCode('JOIN_TOKEN'));
  });
});
