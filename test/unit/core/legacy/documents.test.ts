import { describe, expect, it } from 'vitest';
import { openCharter } from '../../../../protocol/cluster/charter/document.ts';
import { NO_CHARTER } from '../../../../protocol/cluster/charter/terms.ts';
import { genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { isDecidable, verifyRevocations } from '../../../../protocol/cluster/membership/revocation.ts';
import { applyOperations, encodeOperation } from '../../../../protocol/consensus/decision/roster.ts';
// The same charter, as the code of each commit signed it, and a revocation list of 429bf85.
import signed from './documents.json' with { type: 'json' };

const bytes = (base64: string) => new Uint8Array(Buffer.from(base64, 'base64'));
const operatorKey = bytes(signed.operatorKey);
const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });

const SITE = {
  id: 'club',
  hosts: ['club.example'],
  origin: 'http://o',
  originHost: 'inner',
  secret: new Uint8Array(32).fill(1),
  normalise: { dropParameters: ['utm_*'], sortParameters: true, ignoreQuery: false },
  allow: ['fra1'],
  private: true,
  shield: 'off',
  cutOff: 'revalidate',
  zone: 'cdn.example',
  accessKeys: [{ id: '1', secret: new Uint8Array(32).fill(2) }],
};
const HOURS = [{ region: 'eu', timeZone: 'UTC', offPeak: [[0, 360]], peakBudget: 2048, offPeakBudget: null }];

describe('A charter of an older format', () => {
  it.each([
    ['1', '429bf85', {}, []],
    ['2', '4c6f34d', { originPrice: 7 }, HOURS],
    ['2 with prefetch', 'a5e8841', { originPrice: 7, prefetch: false }, HOURS],
    ['3', '456890e', { originPrice: 7, prefetch: false, verify: 'two' }, HOURS],
    ['3 with public keys', '246e710', { originPrice: 7, prefetch: false, verify: 'two' }, HOURS],
  ] as const)('opens whole and keeps its signed bytes: format %s', (_, commit, keys, hours) => {
    const encoded = bytes(signed.charters[commit]);
    const opened = openCharter(encoded, operatorKey, genesis);
    expect(opened.charter).toMatchObject({
      version: 3,
      distances: { eu: { fra1: 3 } },
      countries: { DE: 'eu' },
    });
    expect(opened.charter.sites).toEqual([{ ...SITE, ...keys }]);
    expect(opened.charter.hours).toEqual(hours);
    expect(opened.encoded).toEqual(encoded);
  });
});

describe('A revocation list of 429bf85', () => {
  const revocations = bytes(signed.revocations);

  it('opens whole', () => {
    expect(verifyRevocations(revocations, operatorKey, genesis)).toEqual({
      genesis,
      version: 2,
      revoked: [{ pop: signed.revoked, at: 1000, reason: 'stolen' }],
    });
  });

  it('does not change the decided state, as on a PoP of a4e6b54', () => {
    const before = { members: [], banned: { version: 0, pops: [] }, charter: NO_CHARTER };
    const state = { ...before, height: 1, clock: { at: 0, window: 0, windowMs: 1000 } };
    const trust = { genesis, operatorKey, verify: () => true };
    expect(isDecidable(revocations)).toBe(false);
    expect(applyOperations(state, [encodeOperation({ kind: 'ban', revocations })], trust)).toEqual(before);
  });
});
