import { describe, expect, it } from 'vitest';
import { CLAIM_MS, Claims } from '../../../protocol/replication/claims.ts';
import { popOf, resource } from '../purge/invalidation/pops.ts';

const [A, B, C] = [popOf(1), popOf(2), popOf(3)];
const claim = { key16: resource('a.example/a').key16, needed: 1, failed: [] };

describe('Claims', () => {
  it('names the first PoP until its claim ends, which only that PoP can delay', () => {
    const claims = new Claims();
    expect(claims.grant(A, claim, 0)).toEqual([A]);
    expect(claims.grant(A, claim, 10)).toEqual([A]);
    expect(claims.grant(B, claim, CLAIM_MS)).toEqual([A]);
    expect(claims.grant(B, claim, CLAIM_MS + 10)).toEqual([B]);
  });

  it('replaces a fetcher that has failed only once', () => {
    const claims = new Claims();
    claims.grant(A, claim, 0);
    for (const pop of [B, C]) expect(claims.grant(pop, { ...claim, failed: [A] }, 1)).toEqual([B]);
  });

  it('names two fetchers for a site that needs them', () => {
    const claims = new Claims();
    expect([A, B, C].map((pop) => claims.grant(pop, { ...claim, needed: 2 }, 0))).toEqual([
      [A],
      [A, B],
      [A, B],
    ]);
  });
});
