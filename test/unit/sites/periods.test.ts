import { describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { SitePeriods, type Stamped } from '../../../protocol/sites/periods.ts';

const MINUTE_MS = 60_000;
const from = (...names: string[]) => ({ origin: names.map((name) => `http://${name}.test`) });

/** Each version of the site takes effect a minute after the one before. This PoP misses an undefined one. */
function periodsOf(...versions: (object | undefined)[]): SitePeriods {
  const periods = new SitePeriods();
  for (const [at, keys] of versions.entries()) {
    const { secret = '', ...site } = readSite({ id: 'www', hosts: ['www'], ...from('a'), ...keys });
    const now = { real: at * MINUTE_MS, demand: at * MINUTE_MS };
    if (keys) periods.follow([{ ...site, secret: Buffer.from(secret), accessKeys: [] }], at, now);
  }
  return periods;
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
