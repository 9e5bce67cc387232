import { describe, expect, it } from 'vitest';
import { Geography } from '../../../../protocol/cluster/charter/geography.ts';
import type { RegionId } from '../../../../protocol/core/ids.ts';

describe('Geography', () => {
  it('locates every network, and no other address, after its trie has grown', () => {
    const addresses = Array.from({ length: 2000 }, (_, i) => `10.${i >> 8}.${i & 255}.0`);
    const networks = addresses.map((address) => ({ cidr: `${address}/24`, region: 'eu' as RegionId }));
    const geography = new Geography({ networks, countries: {}, defaultRegion: 'world' as RegionId });
    const outside = Array.from({ length: 256 }, (_, i) => `${i}.200.0.1`);
    expect(outside.filter((address) => geography.locateText(address).region !== 'world')).toEqual([]);
    expect(addresses.filter((address) => geography.locateText(address).region !== 'eu')).toEqual([]);
  });
});
