import { createHash, generateKeyPairSync } from 'node:crypto';
import { unpack } from 'msgpackr';
import { describe, expect, it } from 'vitest';
import { prefetchUnsetOf } from '../../../../node/admin/rpc/results/prefetch.ts';
import { charterFromToml } from '../../../../node/cluster/charter-toml.ts';
import type { Charter } from '../../../../protocol/cluster/charter/charter.ts';
import { encodeCharter, openCharter } from '../../../../protocol/cluster/charter/document.ts';
import { issueTerms, openTerms } from '../../../../protocol/cluster/charter/terms.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';

const operator = generateKeyPairSync('ed25519').privateKey;
const operatorKey = rawPublicKey(operator);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });
const read = (toml: string): Charter => charterFromToml(toml, 'test', genesis, operator);
const through = (charter: Charter): Charter =>
  openCharter(encodeCharter(charter, genesis, operator), operatorKey, genesis).charter;
const code = (act: () => unknown): string => {
  try {
    act();
    return 'none';
  } catch (error) {
    return `${(error as { code: string }).code}: ${(error as Error).message}`;
  }
};

const FULL = `
version = 4
epoch = "10s"
horizon = "2h"
regions = ["eu", "us"]
defaultRegion = "us"
[distances.eu]
us = 90
fra1 = 3
[countries]
DE = "eu"
US = "us"
[[networks]]
cidr = "2001:db8::/32"
region = "eu"
[[sites]]
id = "shop"
hosts = ["shop.example.net", "www.example.net"]
origin = "https://origin.example.net/base"
originHost = "shop.internal"
originPrice = "1s"
secret = "${'ab'.repeat(32)}"
allow = ["fra1"]
httpsRedirect = true
private = true
prefetch = true
ownAddress = "192.0.2.7"
shield = "off"
cutOff = "revalidate"
zone = "cdn.example.net"
normalise = { dropParameters = ["utm_*"], sortParameters = true, ignoreQuery = false }
[[sites]]
id = "rest"
hosts = ["*"]
origin = "http://origin.example.net"
`;

describe('Charter document', () => {
  it('preserves all TOML settings through signing and verification', () => {
    const charter = read(FULL);
    expect(charter).toMatchObject({
      version: 4,
      cluster: 'test',
      epochMs: 10_000,
      horizonMs: 7_200_000,
      committee: 13,
      defaultRegion: 'us',
      distances: { eu: { us: 90, fra1: 3 } },
    });
    expect(charter.sites[0]).toMatchObject({
      originPrice: 1_000,
      httpsRedirect: true,
      private: true,
      shield: 'off',
      prefetch: true,
      cutOff: 'revalidate',
      allow: ['fra1'],
    });
    expect(charter.sites[1]).toMatchObject({
      private: false,
      shield: 'auto',
      cutOff: 'serve-stale',
      allow: ['*'],
    });
    expect(through(charter)).toEqual(charter);
  });
  it('tells a stated `prefetch` from an absent one, which `status` names', () => {
    expect(prefetchUnsetOf(through(read(FULL)).sites)).toEqual(['rest']);
    expect(through(read(`${FULL}prefetch = false`)).sites[1]?.prefetch).toBe(false);
  });
  it('refuses an `ownAddress` that is no address', () => {
    expect(code(() => read(`${FULL}ownAddress = "10.0.0.0/8"`))).toMatch(
      /ownAddress = "10.0.0.0\/8": expected an IP/,
    );
  });
  it('derives a stable, distinct secret for each site without one', () => {
    const site = (id: string) =>
      `version = 1\nregions = ["eu"]\n[[sites]]\nid = "${id}"\nhosts = ["*"]\norigin = "http://o"`;
    const secret = (id: string) => Buffer.from(read(site(id)).sites[0]!.secret).toString('hex');
    expect(secret('a')).toBe(secret('a'));
    expect(secret('a')).not.toBe(secret('b'));
    expect(secret('a')).toHaveLength(64);
  });
  it.each([
    ['a key that does not exist', 'version = 1\nregions = ["eu"]\nsomething = 1', 'something'],
    ['version 0', 'version = 0\nregions = ["eu"]', 'version'],
    ['a region that is not listed', 'version = 1\nregions = ["eu"]\n[countries]\nDE = "us"', 'us'],
    ['invalid TOML', 'version = = 1', ''],
    ['an epoch that is not a duration', 'version = 1\nregions = ["eu"]\nepoch = "soon"', 'epoch'],
    ['a committee that is not an integer', 'version = 1\nregions = ["eu"]\ncommittee = 1.5', 'committee'],
    ['an epoch that is too short', 'version = 1\nregions = ["eu"]\nepoch = "1ms"', ''],
    [
      'an origin that is not a URL',
      'version = 1\nregions = ["eu"]\n[[sites]]\nid = "a"\nhosts = ["*"]\norigin = "x"',
      'origin',
    ],
    [
      'the same host in two sites',
      'version = 1\nregions = ["eu"]\n[[sites]]\nid = "a"\nhosts = ["*"]\norigin = "http://x"\n[[sites]]\nid = "b"\nhosts = ["*"]\norigin = "http://x"',
      '*',
    ],
    [
      'a host in capitals',
      'version = 1\nregions = ["eu"]\n[[sites]]\nid = "a"\nhosts = ["A.example"]\norigin = "http://x"',
      '',
    ],
  ])('rejects a charter with %s', (_what, toml, named) => {
    const outcome = code(() => encodeCharter(read(toml), genesis, operator));
    expect(outcome).toMatch(/^CHARTER_INVALID: /);
    expect(outcome).toContain(named);
  });
  it('rejects a charter of another operator or cluster', () => {
    const document = encodeCharter(read(FULL), genesis, operator);
    const foreign = rawPublicKey(generateKeyPairSync('ed25519').privateKey);
    expect(code(() => openCharter(document, foreign, genesis))).toMatch(/^CHARTER_INVALID/);
    const other = genesisOf({ operatorKey, name: 'other', generation: 1 });
    expect(code(() => openCharter(document, operatorKey, other))).toMatch(/^CHARTER_INVALID/);
  });
  it('binds the document to terms that can be verified separately', () => {
    const signed = (toml: string) =>
      openCharter(encodeCharter(read(toml), genesis, operator), operatorKey, genesis);
    const one = signed(`committee = 0${FULL}`);
    expect(openTerms(one.signedTerms, operatorKey, genesis)).toEqual(one.terms);
    expect(one.terms).toMatchObject({ version: 4, epochMs: 10_000, committee: 0 });
    const other = signed(FULL);
    expect(other.terms.hash).not.toBe(one.terms.hash);
    const [, document] = unpack(other.encoded) as [Uint8Array, Uint8Array];
    const mixed = encode([one.signedTerms, document]);
    expect(code(() => openCharter(mixed, operatorKey, genesis))).toMatch(/^CHARTER_INVALID/);
    // These terms have a valid signature and hash, but contradict the document.
    const hash = createHash('sha256').update(document).digest('hex');
    const crooked = issueTerms({ ...other.terms, hash, epochMs: 1_000 }, genesis, operator);
    expect(code(() => openCharter(encode([crooked, document]), operatorKey, genesis))).toMatch(
      /^CHARTER_INVALID/,
    );
  });
  it('prevents prototype pollution through names', () => {
    const charter = { ...read(FULL), distances: JSON.parse('{"eu":{"__proto__":5,"constructor":6}}') };
    const back = through(charter);
    expect(Object.getPrototypeOf(back.distances)).toBe(Object.prototype);
    expect(Object.hasOwn(back.distances.eu ?? {}, '__proto__')).toBe(true);
  });
});
