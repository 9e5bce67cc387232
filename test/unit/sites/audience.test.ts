import { describe, expect, it } from 'vitest';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { charterOf } from '../../sim/cluster/operator.ts';
import { audienceOf } from '../../support/audience.ts';

const SITE = 'files' as SiteId;
const CONNECTED = ['inside', 'outside', 'drained', 'revoked'] as PopId[];
const LISTED = ['inside', 'drained', 'revoked'];

const audienceWith = (allow: string[]) =>
  audienceOf('self', {
    sites: new Sites(charterOf(30_000, 1, { allow })),
    peers: { connected: () => CONNECTED },
    nameOf: (pop) => (pop === 'revoked' ? undefined : pop),
    isAvoided: (pop) => pop === 'drained',
  });

describe('Audience', () => {
  it.each([
    [LISTED, ['inside', 'drained']],
    [['*'], ['inside', 'outside', 'drained']],
  ])('with allow = %j includes drained PoPs, but none without a valid certificate', (allow, expected) => {
    expect(CONNECTED.filter((pop) => audienceWith(allow).allows(SITE, pop))).toEqual(expected);
  });

  it('allows no PoP an unknown site', () => {
    expect(audienceWith(['*']).peers('unknown' as SiteId)).toEqual([]);
  });

  it('gives new work only to allowed peers that are not drained', () => {
    expect(audienceWith(LISTED).peers(SITE)).toEqual(['inside']);
  });
});
