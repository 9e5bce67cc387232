import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { charterFromTable } from '../../../../node/cluster/charter-toml.ts';
import type { Genesis } from '../../../../protocol/cluster/membership/genesis.ts';
import { newBindings } from '../../../../protocol/sites/secret-bindings.ts';

const { privateKey } = generateKeyPairSync('ed25519');
const AUTH = { kind: 'header', name: 'x-key', secret: 'shop' };
const SITE = {
  id: 'shop',
  hosts: ['shop.test'],
  origin: 'https://origin.test',
  originHost: 'shop.test',
  originAuth: AUTH,
};
const OTHER = 'https://other.test';
const charterOf = (...sites: object[]) =>
  charterFromTable({ regions: ['eu'], sites }, 'test', '0'.repeat(64) as Genesis, privateKey);
const added = (change: object) => newBindings(charterOf(SITE), charterOf({ ...SITE, ...change }));
const rule = (settings: object) => ({ rules: [{ path: ['/x'], ...settings }] });

describe('The bindings of secrets', () => {
  it.each([
    ['another origin', { origin: OTHER }],
    ['a fallback origin', { origin: [SITE.origin, OTHER] }],
    ['the origin without TLS', { origin: 'http://origin.test' }],
    ['a rule with another origin', rule({ origin: OTHER, originAuth: AUTH })],
    ['another virtual host', rule({ originHost: 'other.test' })],
    ['another name in the certificate', rule({ originTls: { name: 'other.test' } })],
    ['a header that the origin may echo', rule({ originAuth: { name: 'x-request-id' } })],
    ['another secret', rule({ originAuth: { secret: 'bank' } })],
  ])('grow with %s', (_, change) => expect(added(change)).not.toEqual([]));

  it.each([
    ['a new lifetime', rule({ lifetime: '1h' })],
    ['a new id', { id: 'store' }],
    ['an origin that gets no secret', rule({ origin: OTHER })],
  ])('stay with %s', (_, change) => expect(added(change)).toEqual([]));

  it('grow if originHost no longer covers all paths', () => {
    const { originHost, ...rest } = SITE;
    expect(newBindings(charterOf(SITE), charterOf({ ...rest, ...rule({ originHost }) }))).toEqual([
      expect.stringContaining('without originHost'),
    ]);
  });

  it('include rules in shadow mode', () => {
    const before = charterOf(SITE);
    const trial = { rules: [{ name: 'x', origin: OTHER, originAuth: AUTH }], positions: [0] };
    expect(newBindings(before, { ...before, sites: [{ ...before.sites[0]!, trial }] })[0]).toContain(OTHER);
  });
});
