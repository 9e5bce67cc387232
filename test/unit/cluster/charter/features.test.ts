import { generateKeyPairSync, hash } from 'node:crypto';
import { unpack } from 'msgpackr';
import { describe, expect, it } from 'vitest';
import { charterFromToml } from '../../../../node/cluster/charter-toml.ts';
import { encodeCharter, openCharter } from '../../../../protocol/cluster/charter/document.ts';
import { featuresOf } from '../../../../protocol/cluster/charter/features.ts';
import { issueTerms } from '../../../../protocol/cluster/charter/terms.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';

const operator = generateKeyPairSync('ed25519').privateKey;
const operatorKey = rawPublicKey(operator);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });

const site = (id: string, keys = '') =>
  `[[sites]]\nid = "${id}"\nhosts = ["${id}.example"]\norigin = "http://o"\n${keys}\n`;
const charterWith = (keys: string) =>
  charterFromToml(`version = 1\nregions = ["eu"]\n${site('a')}${site('b', keys)}`, 'test', genesis, operator);
const signed = (keys: string) => encodeCharter(charterWith(keys), genesis, operator);
const documentOf = (encoded: Uint8Array): Uint8Array => unpack(encoded)[1];

/** Signs any fields as a document, as another release would, and opens the result. */
function open(fields: unknown[]) {
  const body = encode(fields);
  const terms = { version: 1, hash: hash('sha256', body), epochMs: 30_000, committee: 13 };
  return openCharter(encode([issueTerms(terms, genesis, operator), body]), operatorKey, genesis);
}
const plain = documentOf(signed(''));

describe('Features of the charter', () => {
  it('leave a charter that states only their defaults in format 4, with the same bytes', () => {
    expect(unpack(plain)[0]).toBe(4);
    expect([...documentOf(signed('clientAddress = true\nshareCookies = false'))]).toEqual([...plain]);
  });

  it.each(['auto', 'home', 'off'])('are not needed for the shield %s', (shield) => {
    const encoded = signed(`allow = ["fra1"]\nshield = "${shield}"`);
    const document = unpack(documentOf(encoded));
    const read = openCharter(encoded, operatorKey, genesis).charter.sites[1];
    expect([document[0], read?.allow, read?.shield]).toEqual([4, ['fra1'], shield]);
    expect(document[12][1][10], 'an older release reads home or off').toBe(shield === 'off' ? 1 : 0);
  });

  it.each([
    ['clientAddress = false', ['sites.clientAddress']],
    ['clientAddress = "passed"', ['sites.rules', 'rules.clientAddress', 'rules.clientAddress.passed']],
    ['shareCookies = true', ['sites.shareCookies']],
    ['shareCookies = true\nclientAddress = false', ['sites.clientAddress', 'sites.shareCookies']],
  ])('survive signing in format 5: %s', (keys, names) => {
    const encoded = signed(keys);
    const { charter } = openCharter(encoded, operatorKey, genesis);
    expect(unpack(documentOf(encoded))[0]).toBe(5);
    expect(charter).toEqual(charterWith(keys));
    expect(featuresOf(charter)).toEqual(names);
  });

  it('are named by a release that does not know them', () => {
    expect(() => open([5, plain, [['sites.teleport', encode([])]]])).toThrow(
      expect.objectContaining({
        code: 'CHARTER_TOO_NEW',
        message: expect.stringContaining('sites.teleport'),
      }),
    );
    expect(() => open([6, 'anything'])).toThrow(expect.objectContaining({ code: 'CHARTER_TOO_NEW' }));
  });

  const cookies = (...sites: unknown[]) => ['sites.shareCookies', encode(sites)];
  it.each([
    ['an unknown site', [cookies(['c', true])]],
    ['a site twice', [cookies(['a', true], ['a', false])]],
    ['a feature twice', [cookies(['a', true]), cookies(['b', true])]],
    ['a value of the wrong type', [cookies(['a', 'yes'])]],
  ])('are refused with %s', (_, features) => {
    expect(() => open([5, plain, features])).toThrow(expect.objectContaining({ code: 'CHARTER_INVALID' }));
  });
});
