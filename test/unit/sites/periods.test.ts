import { describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { SITE_PERIODS } from '../../../node/storage/site-periods.ts';
import { canarySites } from '../../../protocol/admin/canary/canary-sites.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { type SiteHistory, SitePeriods, type Stamped } from '../../../protocol/sites/periods.ts';

const MINUTE_MS = 60_000;
const from = (...names: string[]) => ({ origin: names.map((name) => `http://${name}.test`) });

/** Each version of the site takes effect a minute after the one before. This PoP misses an undefined one. */
function periodsOf(...versions: (object | undefined)[]): SitePeriods {
  const saved = new Map<SiteId, SiteHistory>();
  for (const [at, keys] of versions.entries()) {
    const { secret = '', ...site } = readSite({ id: 'www', hosts: ['www'], ...from('a'), ...keys });
    const now = { real: at * MINUTE_MS, demand: at * MINUTE_MS };
    const sites = keys ? [{ ...site, secret: Buffer.from(secret), accessKeys: [] }] : [];
    for (const [id, history] of new SitePeriods(saved).follow(sites, at, now))
      saved.set(id, SITE_PERIODS.decode(SITE_PERIODS.encode(history)));
  }
  return new SitePeriods(saved);
}

const fetched = (minute: number, target = '/', pulled?: number) =>
  ({
    site: 'www',
    key: `www${target}`,
    requestedAt: minute * MINUTE_MS,
    provenance: pulled && { acceptedAt: pulled * MINUTE_MS },
  }) as Stamped;
const setAside = (periods: SitePeriods) =>
  [0.5, 1.5, 2.5].map((minute) => periods.isSetAside(fetched(minute)));

describe('The periods of a site', () => {
  it('set aside the responses of other origins, until these return', () => {
    expect(setAside(periodsOf({}, from('b')))).toEqual([true, false, false]);
    expect(setAside(periodsOf({}, from('b'), {}))).toEqual([false, true, false]);
    expect(setAside(periodsOf({}, from('a', 'b'), from('b')))).toEqual([false, false, false]);
  });

  it.each([
    ['ac bc ac', [false, true, false]],
    ['a ba a', [false, true, false]],
    ['a ab b a', [false, false, true]],
    ['a ab a', [false, false, false]],
    ['ab b ab', [false, false, false]],
    ['ab b ba a', [false, false, false]],
    [[...'bcdefghijklmnopqrstu'].map((spare) => `a${spare}`).join(' '), [false, false, false]],
  ])('tell a mistake from a move in the lists %s', (lists, expected) => {
    expect(setAside(periodsOf(...lists.split(' ').map((list) => from(...list))))).toEqual(expected);
  });

  it("take back what the origin has sent without knowing the client's address", () => {
    for (const keys of [{ clientAddress: false }, { clientAddress: 'passed' }, { ownAddress: false }]) {
      expect(setAside(periodsOf({}, keys))).toEqual([false, false, false]);
      expect(setAside(periodsOf({}, keys, {}))).toEqual([false, true, false]);
      expect(periodsOf({}, keys, {}).isSetAside(fetched(1.5, '/', 2.01))).toBe(true);
    }
    const rules = ['/a', '/b'].map((path) => ({ path: [path], clientAddress: false, key: { query: [] } }));
    const periods = periodsOf({ rules }, { rules: rules.slice(1) });
    expect(['/', '/a', '/b'].map((path) => periods.isSetAside(fetched(0.5, path)))).toEqual([
      false,
      true,
      false,
    ]);
  });

  it('bring nothing back for a host that another site has served meanwhile', () => {
    const all = { hosts: ['*'] };
    for (const [own, other] of [
      [{}, {}],
      [all, {}],
      [{}, all],
      [all, all],
    ])
      expect(setAside(periodsOf(own, { ...other, id: 'heir' }, own))).toEqual([true, true, false]);
    for (const own of [{}, all])
      expect(setAside(periodsOf(own, { id: 'shop', hosts: ['shop'] }, own))).toEqual([false, false, false]);
  });

  it('bring nothing back that purges could not reach, or whose period is forgotten', () => {
    expect(periodsOf({}, { secret: 'ab'.repeat(32) }, {}).isSetAside(fetched(0.5))).toBe(true);
    expect(setAside(periodsOf(...Array.from({ length: 41 }, (_, at) => from('ab'[at % 2]!))))).toEqual([
      true,
      true,
      true,
    ]);
  });

  it("judge a peer's replica by its arrival, unless the peer may have had another charter", () => {
    const periods = periodsOf({}, from('b'));
    expect([0.7, 1.01, 1.5].map((pulled) => periods.isSetAside(fetched(0.5, '/', pulled)))).toEqual([
      true,
      true,
      false,
    ]);
  });

  it('name the keys that a URL has had since its fetch', () => {
    const periods = periodsOf({}, { key: { query: ['page'] } }, {});
    expect(periods.aliasesOf(fetched(0.5, '/?x=1&page=2'))).toEqual(['www/?page=2']);
    expect(periods.aliasesOf(fetched(0.5, '/?page=2'))).toEqual([]);
    expect(periods.aliasesOf(fetched(2.5, '/?x=1'))).toEqual([]);
    expect(periodsOf({}, undefined, {}).aliasesOf(fetched(0.5, '/?x=1&page=2'))).toEqual([
      'www/',
      'www/?x=1',
      'www/?page=2',
      'www/?page=2&x=1',
    ]);
  });
});

it("A canary that hides the client's address stores its responses apart", () => {
  const site = {
    ...readSite({ id: 'www', hosts: ['www'], ...from('a') }),
    secret: Buffer.alloc(32),
    accessKeys: [],
  };
  const hashUnder = (keys: object) =>
    effectiveRulesOfKey(canarySites([site], [{ ...site, ...keys }], 'run')[0]!, 'www/').configHash;
  expect(hashUnder({ warm: false })).toBe('');
  expect(hashUnder({ clientAddress: false })).not.toBe('');
});
