import { describe, expect, it } from 'vitest';
import { presetProblems } from '../../../node/cluster/outdated-presets.ts';
import { presetNames } from '../../../node/cluster/presets.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { ruleOf } from '../../../node/http/cache/stored-response.ts';
import { cachePolicyOf } from '../../../node/http/semantics/cache-policy.ts';
import type { Charter, Site } from '../../../protocol/cluster/charter/charter.ts';
import { featureRows, withFeatures } from '../../../protocol/cluster/charter/features.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';

const DAY_MS = 86_400_000;
const siteWith = (keys: object) =>
  readSite({ id: 'www', hosts: ['h'], origin: 'http://o', ...keys }) as unknown as Site;

function judge(site: Site, path: string, headers: Record<string, string>, status = 200) {
  const rule = ruleOf(site, effectiveRulesOf(site, 'h', path), `h${path}`, undefined);
  return cachePolicyOf({ status, headers: Object.entries({ etag: '"1"', ...headers }) }, rule, 0);
}

describe.each(presetNames())('The preset %s', (preset) => {
  const site = siteWith({ preset });
  /** One path for each pattern of each rule. */
  const paths = site
    .preset!.rules.flatMap(({ path = ['/a'] }) => path)
    .map((pattern) => pattern.replace(/^!/, '').replace(/^\*/, '/a').replaceAll('*', '1'));

  it.each([
    [{ 'cache-control': 'max-age=2' }, 2_000],
    [{ 'cache-control': 's-maxage=2, max-age=9999999' }, 2_000],
    [{ 'cache-control': 'max-age=0' }, 0],
    [{ 'cache-control': 'no-cache' }, 0],
    [{ expires: '0' }, 0],
  ])('lengthens no lifetime of %j', (headers, ms) => {
    for (const status of [200, 301, 404])
      expect(paths.filter((path) => judge(site, path, headers, status).lifetimeMs > ms)).toEqual([]);
  });

  it.each(['private', 'no-store'])('stores nothing with %s', (control) => {
    expect(paths.filter((path) => !judge(site, path, { 'cache-control': control }).refusal)).toEqual([]);
  });

  it.each([false, true])(
    'survives the charter (trial: %s), and needs no newer release than before',
    (shadow) => {
      const charter = { sites: [siteWith({ preset, trial: shadow })] } as unknown as Charter;
      const rows = featureRows(charter);
      const [read] = withFeatures({ ...charter, sites: [{ id: 'www' } as Site] }, rows).sites;
      expect(read?.preset ?? read?.trial?.preset).toEqual(site.preset);
      expect([...presetProblems([read!])]).toEqual([]);
      const late = rows
        .map(([name]) => name)
        .filter((name) => /stripCookies|keepRemoved|staleIfError/.test(name));
      expect(late).toEqual({ vod: ['rules.stripCookies'], nextjs: ['rules.keepRemoved'] }[preset] ?? []);
    },
  );
});

it.each([
  [{ preset: 'go' }, '/m/@v/v1.2.3-lts.info', 'max-age=60', 60_000],
  [{ preset: 'go' }, '/m/@v/list', 'max-age=600', 30_000],
  [{ preset: 'pypi' }, '/simple/a/', 'no-cache', 0],
  [{ preset: 'nextjs' }, '/logo.png', 'public, max-age=0', 0],
  [{ preset: 'apt' }, `/by-hash/SHA256/${'a'.repeat(64)}`, 'max-age=60', 30 * DAY_MS],
  [{ preset: 'apt' }, `/by-hash/MD5Sum/${'a'.repeat(32)}`, 'max-age=60', 60_000],
  [{ preset: 'apt', ignore: ['lifetime'] }, '/pool/a.deb', 'max-age=60', 30 * DAY_MS],
])('With %j, %s with %s is stored for %i ms', (keys, path, control, lifetimeMs) => {
  expect(judge(siteWith(keys), path, { 'cache-control': control })).toMatchObject({
    lifetimeMs,
    refusal: undefined,
  });
});
