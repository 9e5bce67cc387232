import { describe, expect, it } from 'vitest';
import { previewCharter } from '../../../node/cluster/standalone.ts';
import { loadConfig } from '../../../node/config/config.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { Geography } from '../../../protocol/cluster/charter/geography.ts';
import type { Key16, RegionId, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { labelOfKey16 } from '../../../protocol/sites/label.ts';
import { resourceHosts } from '../../../protocol/sites/resources.ts';
import { Sites } from '../../../protocol/sites/sites.ts';

const standalone = previewCharter(loadConfig({ flags: { origin: 'http://o.example' } }));
const [fallback] = standalone.sites;

describe('Sites', () => {
  const named = { ...fallback!, id: 'named' as SiteId, hosts: ['www.example', 'img.example'] };
  const sites = new Sites({ sites: [named, fallback!] });

  it('finds a site by key, id or host, ignoring port and case', () => {
    expect(sites.ofHost('WWW.example:8080')?.id).toBe('named');
    expect(sites.ofHost('[::1]:80')?.id).toBe('default');
    expect(sites.ofKey('img.example/a?b' as ResourceKey)?.id).toBe('named');
    expect(sites.ofKey('other.example' as ResourceKey)?.id).toBe('default');
    expect(sites.ofId('named' as SiteId)).toBe(named);
  });

  it('returns undefined for an unknown host without a wildcard site', () => {
    expect(new Sites({ sites: [named] }).ofHost('other.example')).toBeUndefined();
    expect(new Sites({ sites: [] }).ofHost('')).toBeUndefined();
  });
});

describe('A new charter', () => {
  const at = (id: string, host: string, zone: string): Site => ({
    ...fallback!,
    id: id as SiteId,
    hosts: [host],
    zone,
  });
  const before = {
    ...standalone,
    sites: [at('a', 'a.example', 'a.test'), at('gone', 'gone.example', 'gone.test')],
  };
  const after = {
    ...standalone,
    sites: [at('a', 'b.example', 'a.test'), at('new', 'new.example', 'new.test')],
  };

  it('replaces all sites', () => {
    const sites = new Sites(before);
    sites.replace(after);
    expect(
      ['a.example', 'b.example', 'new.example', 'gone.example'].map((host) => sites.ofHost(host)?.id),
    ).toEqual([undefined, 'a', 'new', undefined]);
    expect(sites.ofId('gone' as SiteId)).toBeUndefined();
    sites.replace(standalone);
    expect(sites.ofHost('gone.example')?.id).toBe('default');
  });

  it('maps resource names to hosts by the new zones', () => {
    let charter = before;
    const hostOf = resourceHosts(() => charter, { get: () => undefined });
    const label = labelOfKey16('00112233445566778899aabbccddeeff' as Key16);
    expect(hostOf(`${label}.r.gone.test`)).toBe('gone.example');
    charter = after;
    expect(hostOf(`${label}.r.gone.test`)).toBeUndefined();
    expect(hostOf(`${label}.r.new.test`)).toBe('new.example');
    expect(hostOf(`${label}.r.a.test`)).toBe('b.example');
  });

  it('locates clients by the new networks', () => {
    const network = (region: string) => ({
      ...standalone,
      regions: [region as RegionId],
      defaultRegion: 'local' as RegionId,
      networks: [{ cidr: '192.0.2.0/24', region: region as RegionId }],
    });
    const geography = new Geography(network('eu'), () => ({ country: 'US', prefixLength: 8 }));
    expect(geography.locateText('192.0.2.9')).toMatchObject({ region: 'eu', by: 'network' });
    geography.replace({ ...network('us'), countries: { US: 'us' as RegionId } });
    expect(geography.locateText('192.0.2.9')).toMatchObject({ region: 'us', by: 'network' });
    expect(geography.locate(Uint8Array.of(198, 51, 100, 1))).toMatchObject({ region: 'us', by: 'country' });
  });
});
