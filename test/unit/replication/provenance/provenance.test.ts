import { describe, expect, it } from 'vitest';
import { ReplicaSigner } from '../../../../node/p2p/replication/signer.ts';
import type { SiteId } from '../../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import type { Replica, ReplicaSignature } from '../../../../protocol/core/replica.ts';
import { Audits } from '../../../../protocol/replication/provenance/audits.ts';
import { isSameResponse } from '../../../../protocol/replication/provenance/comparison.ts';
import { BATCH_MAX, SignatureVerifier } from '../../../../protocol/replication/provenance/signature.ts';
import { signedWith } from '../../../support/signatures.ts';
import { CountingMetrics, StepClock, settled } from '../../../support/step-clock.ts';
import { keyOf, popOf, resource, SITE } from '../../purge/invalidation/pops.ts';

const replicaAt = (path: number): Replica => ({
  ...resource(`a.example/${path}`),
  variant: '',
  status: 200,
  headers: [['etag', '"1"']],
  content: chunkHashOf(Buffer.from('a')),
  size: 1,
  requestedAt: 1,
  receivedAt: 2,
  fence: new Map(),
  source: 'client',
  group: 0,
  rules: 0,
  version: { time: 1, counter: 0, pop: popOf(1) },
});

describe('Signatures of replicas', () => {
  it('share one Ed25519 signature per batch', async () => {
    const signer = new ReplicaSigner({
      self: popOf(1),
      privateKey: keyOf(1),
      clock: new StepClock(),
      metrics: new CountingMetrics(),
      yieldTurn: settled,
    });
    const replicas = Array.from({ length: BATCH_MAX + 7 }, (_, at) => replicaAt(at));
    const signatures = await Promise.all(replicas.map((replica) => signer.signatureOf(replica)));
    expect(new Set(signatures.map(({ bytes }) => bytes)).size).toBe(2);
    const verifier = new SignatureVerifier();
    expect(replicas.every((replica, at) => verifier.isValid(replica, signatures[at]!))).toBe(true);
    expect(verifier.isValid(replicas[0]!, signatures[1]!)).toBe(false);
  });

  it.each<Partial<Replica & ReplicaSignature>>([
    { key16: replicaAt(2).key16 },
    { site: 'other' as SiteId },
    { variant: 'origin\n-\n' },
    { status: 404 },
    { headers: [['etag', '"2"']] },
    { content: chunkHashOf(Buffer.from('b')) },
    { size: 2 },
    { tags: ['other'] },
    { fence: new Map([[popOf(1), 1]]) },
    { version: { time: 2, counter: 0, pop: popOf(1) } },
    { receivedAt: 3 },
    { configHash: '0123456789abcdef' },
    { signer: popOf(2) },
    { reliesOn: [popOf(2)] },
    { bytes: new Uint8Array(64) },
  ])('are invalid after the change %o', (change) => {
    const [replica, verifier] = [replicaAt(1), new SignatureVerifier()];
    const signature = signedWith(keyOf(1), replica);
    expect(verifier.isValid(replica, signature)).toBe(true);
    expect(verifier.isValid({ ...replica, ...change }, { ...signature, ...change })).toBe(false);
  });
});

describe('isSameResponse', () => {
  const time = (hour: number) => new Date(hour * 3_600_000).toUTCString();
  const fetchedAt = (hour: number, expires: number): Replica => ({
    ...replicaAt(1),
    receivedAt: hour * 3_600_000,
    headers: [
      ['date', time(hour)],
      ['expires', time(expires)],
      ['x-request-id', String(hour)],
    ],
  });

  it('accepts a fixed or rolling Expires, but no later one', () => {
    expect([5, 6, 500].map((expires) => isSameResponse(fetchedAt(1, 5), fetchedAt(2, expires)))).toEqual([
      true,
      true,
      false,
    ]);
  });
});

describe('Audits', () => {
  const DAY_MS = 86_400_000;
  const selected = (lifetimeMs: number) => {
    const audits = new Audits(0.01, seededRandom(1));
    audits.observeLifetime(SITE, 7 * DAY_MS);
    return Array.from({ length: 10_000 }).filter(() => audits.selects(SITE, lifetimeMs)).length / 10_000;
  };

  it('select the configured share of replicas', () => {
    expect(selected(7 * DAY_MS)).toBeCloseTo(0.01);
  });

  it('select every replica with a longer lifetime than the origin has granted', () => {
    expect(selected(365 * DAY_MS)).toBe(1);
  });
});
