import { describe, expect, it } from 'vitest';
import { auditProblems, auditsOf } from '../../../node/admin/rpc/results/audits.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { printProblem } from '../../../protocol/core/problems.ts';
import { fetcherTag } from '../../../protocol/purge/invalidation/scopes.ts';
import { changed, FORGED, type Forge, signedBy, withBody } from '../../sim/cluster/forger.ts';
import { key16In } from '../../sim/cluster/operator.ts';
import { bodyOf } from '../../sim/world/origin.ts';
import {
  CompromisedCluster,
  type CompromisedOptions,
  idOf,
  THIRD,
  TRAITOR,
  VICTIM,
} from './compromised-cluster.ts';

const STRANGER = 9;
const REVALIDATE = ['cache-control', 'no-cache'];
const FROM_PEER = expect.stringContaining('detail=peer');

const falseBody: Forge = (offered) => withBody(offered, 'forged');
const falseField: Forge = (offered) =>
  changed(offered, { headers: [...offered.replica.headers, [FORGED, 'yes']] });
const stampedBy =
  (index: number): Forge =>
  (offered) =>
    changed(falseBody(offered), { version: { ...offered.replica.version, counter: 7, pop: idOf(index) } });

/** Starts a cluster whose first PoP has fetched the resource, and offers forgeries with a valid signature. */
async function lying(
  forge: Forge,
  options?: CompromisedOptions,
  signer = TRAITOR,
): Promise<CompromisedCluster> {
  const cluster = await CompromisedCluster.start(options);
  await cluster.get(TRAITOR);
  cluster.forge = (offered) => signedBy(signer, cluster.charter, forge(offered));
  return cluster;
}

describe('Replicas from a compromised PoP', () => {
  it.each([100, 200_000])('are rejected if they differ from their signature, at %i bytes', async (size) => {
    const cluster = await CompromisedCluster.start({ resource: { size } });
    await cluster.get(TRAITOR);
    cluster.forge = falseField;
    expect((await cluster.get(VICTIM)).headers.has(FORGED)).toBe(false);
    expect(cluster.pops[VICTIM]!.metrics.sum('pull_failures_total', 'CONTENT_PROVENANCE')).toBeGreaterThan(0);
  });

  it.each([
    ['is no member', STRANGER],
    ['is not allowed by the site', THIRD],
  ])('are rejected if the signer %s', async (_what, signer) => {
    // The true body would otherwise come through a parent, and count as pulled.
    const site = { allow: ['pop-0', 'pop-1'], shield: 'off' as const };
    const cluster = await lying(stampedBy(signer), { site }, signer);
    expect((await cluster.get(VICTIM)).body).toBe('v1');
    expect(cluster.pops[VICTIM]!.metrics.sum('pulled_bytes_total')).toBe(0);
  });

  it('are rejected if their version names another PoP as its author', async () => {
    const cluster = await lying(stampedBy(THIRD));
    expect((await cluster.get(VICTIM)).body).toBe('v1');
  });

  it('cannot undo a purge with a fence above the last purge of its issuer', async () => {
    const fence = new Map([[idOf(VICTIM), Number.MAX_SAFE_INTEGER]]);
    const cluster = await lying((offered) => changed(withBody(offered, 'purged'), { fence }));
    await cluster.purge(VICTIM, { kind: 'url', key: cluster.resource.key as ResourceKey });
    await cluster.get(TRAITOR);
    expect((await cluster.get(VICTIM)).body).toBe('v1');
  });

  it('do not become fresh again when their holder states a lower age', async () => {
    const cluster = await CompromisedCluster.start();
    await cluster.get(TRAITOR);
    cluster.forge = (offered) => {
      const old = changed(offered, { receivedAt: offered.replica.receivedAt - 7_200_000 });
      return { ...offered, signature: signedBy(TRAITOR, cluster.charter, old).signature };
    };
    expect((await cluster.get(VICTIM)).cache).toContain('fwd-status=304');
  });

  it('cannot expose the blob of a site that excludes the PoP', async () => {
    const size = 100_000;
    const cluster = await CompromisedCluster.start({ site: { allow: ['pop-1'] }, resource: { size } });
    await cluster.get(VICTIM);
    await cluster.get(TRAITOR, [], cluster.other);
    const content = chunkHashOf(bodyOf(cluster.resource, 1));
    cluster.forge = (offered) =>
      signedBy(TRAITOR, cluster.charter, {
        ...changed(offered, { content, size }),
        chunks: [content],
        body: 'token',
      });
    expect((await cluster.get(VICTIM, [], cluster.other)).body).toBe('v1');
  });
});

describe('A forgery that an honest PoP has revalidated and passed on', () => {
  async function spread(): Promise<CompromisedCluster> {
    const cluster = await lying(falseBody);
    await cluster.get(VICTIM);
    await cluster.settle(cluster.pops[TRAITOR]!.stop());
    expect((await cluster.get(VICTIM, REVALIDATE)).cache).toContain('fwd-status=304');
    expect(await cluster.get(THIRD)).toMatchObject({ body: 'forged', cache: FROM_PEER });
    return cluster;
  }

  it('is replaced before its next use once the forger is revoked, also after a restart', async () => {
    const cluster = await spread();
    const served = cluster.origin.served;
    await cluster.revokeTraitor();
    expect(cluster.origin.served).toBe(served);
    const { peers } = cluster.running(VICTIM).store.replicas.catalogue;
    expect(peers.holders(key16In(cluster.charter, cluster.resource.key)).map(({ pop }) => pop)).not.toContain(
      idOf(THIRD),
    );
    await cluster.settle(cluster.pops[THIRD]!.stop());
    await cluster.settle(cluster.pops[THIRD]!.start());
    for (const pop of [THIRD, VICTIM]) expect((await cluster.get(pop)).body).toBe('v1');
  });

  it('is not served in place of a failing origin once the forger is revoked', async () => {
    const cluster = await spread();
    await cluster.revokeTraitor();
    cluster.origin.down = true;
    expect((await cluster.get(THIRD)).status).toBe(502);
  });

  it('stays if it arrived before the time that the revocation states', async () => {
    const cluster = await spread();
    await cluster.revokeTraitor(Math.floor(cluster.pops[VICTIM]!.now));
    expect((await cluster.get(THIRD)).cache).toContain('hit');
  });

  it('is deleted by a purge of all that the forger has fetched', async () => {
    const cluster = await spread();
    await cluster.purge(THIRD, { kind: 'tag', tag: fetcherTag(idOf(TRAITOR)) });
    for (const pop of [THIRD, VICTIM]) expect((await cluster.get(pop)).body).toBe('v1');
  });
});

describe('The site option verify', () => {
  it.each([
    ['origin', false],
    ['origin', true],
    ['two', false],
  ] as const)('"%s" keeps signed forgeries from clients (Repr-Digest: %s)', async (verify, hasDigest) => {
    for (const forge of [falseBody, falseField]) {
      const cluster = await lying(forge, { site: { verify }, resource: { hasDigest } });
      for (const pop of [THIRD, VICTIM]) {
        const { body, headers } = await cluster.get(pop);
        expect([body, headers.get(FORGED)]).toEqual(['v1', undefined]);
      }
    }
  });

  it('"origin" takes a body from a peer if it matches the Repr-Digest of the origin', async () => {
    const cluster = await CompromisedCluster.start({
      site: { verify: 'origin' },
      resource: { hasDigest: true, size: 200_000 },
    });
    await cluster.get(TRAITOR);
    expect(await cluster.get(VICTIM)).toMatchObject({
      body: 'v1',
      cache: expect.stringContaining('detail=digest'),
    });
    expect((await cluster.get(VICTIM)).cache).toContain('hit');
    expect(cluster.origin.served).toBe(1);
  });

  it('"two" costs the origin two fetches for the whole cluster', async () => {
    const cluster = await CompromisedCluster.start({ site: { verify: 'two' } });
    for (const pop of [TRAITOR, VICTIM]) await cluster.get(pop);
    expect(await cluster.get(THIRD)).toMatchObject({ body: 'v1', cache: FROM_PEER });
    for (const pop of [TRAITOR, VICTIM, THIRD]) expect((await cluster.get(pop)).cache).toContain('hit');
    expect(cluster.origin.served).toBe(2);
  });
});

describe('Audits', () => {
  it('replace a forged replica and name its signer', async () => {
    const cluster = await lying(falseBody, { audit: 1 });
    await cluster.get(VICTIM);
    expect((await cluster.get(VICTIM)).body).toBe('v1');
    const audits = auditsOf(cluster.running(VICTIM).store);
    expect(audits).toMatchObject([{ name: 'pop-0', forged: 1, key: cluster.resource.key }]);
    expect(auditProblems(audits).map(printProblem)).toEqual([expect.stringContaining('--fetched-by pop-0')]);
  });

  it('draw no conclusion from the response to a conditional range request', async () => {
    const cluster = await CompromisedCluster.start({ site: { verify: 'origin' } });
    await cluster.get(TRAITOR);
    const { status } = await cluster.get(VICTIM, ['range', 'bytes=5-9', 'if-none-match', '"v1"']);
    expect([status, auditsOf(cluster.running(VICTIM).store)]).toEqual([304, []]);
    // The peer's replica is still there, and a whole response confirms it.
    await cluster.get(VICTIM);
    expect(auditsOf(cluster.running(VICTIM).store)).toMatchObject([{ name: 'pop-0', same: 1, different: 0 }]);
  });

  it('raise no alarm if the resource has changed at the origin', async () => {
    const cluster = await CompromisedCluster.start({ audit: 1 });
    for (const pop of [TRAITOR, VICTIM]) await cluster.get(pop, [], cluster.other);
    await cluster.get(TRAITOR);
    cluster.resource.version += 1;
    await cluster.get(VICTIM);
    expect(auditsOf(cluster.running(VICTIM).store)).toMatchObject([{ same: 1, different: 1, forged: 0 }]);
  });
});
