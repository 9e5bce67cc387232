import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { cancelPreload, showPreload, startPreload } from '../world/releases.ts';
import { FILES, HOST, ServedCluster } from './world.ts';

let cluster: ServedCluster;
beforeEach(async () => {
  cluster = await new ServedCluster().start();
});
afterEach(() => cluster.stop());

const start = async (files = FILES, keepMs?: number) =>
  (await cluster.finish(startPreload(cluster.pops[0], files, keepMs))).id;
const show = (id: string, pop = cluster.pops[0]) => cluster.finish(showPreload(pop, id));
const statesOf = async (id: string, pop = cluster.pops[0]) =>
  (await show(id, pop)).pops.map(({ state }) => state);
const keptBytes = (id: string) =>
  cluster.pops.map((pop) => pop.running?.store.replicas.catalogue.kept.bytesOf(`${id}/files`));
const BYTES = FILES.reduce((sum, { size = 0 }) => sum + size, 0);
const ALL_CONFIRMED = ['confirmed', 'confirmed', 'confirmed'];

describe('A release', () => {
  it('brings each file to all PoPs with one request to the origin, and keeps it until its end', async () => {
    const id = await start(FILES, 30_000);
    await cluster.pass(10_000);
    expect(await statesOf(id)).toEqual(ALL_CONFIRMED);
    expect([cluster.origin.served, keptBytes(id)]).toEqual([FILES.length, [BYTES, BYTES, BYTES]]);
    await cluster.pass(21_000);
    expect([(await show(id)).state, keptBytes(id)]).toEqual(['ended', [0, 0, 0]]);
  });

  it.each([8, 87_600])(
    'lasts its length if the clock was %i hours ahead, and can be repeated',
    async (hours) => {
      for (const skewMs of [hours * 3_600_000, 0]) {
        cluster.pops[0].skewMs = skewMs;
        const id = await start(FILES, 60_000);
        cluster.pops[0].skewMs = 0;
        await cluster.pass(50_000);
        expect([await statesOf(id), keptBytes(id)]).toEqual([ALL_CONFIRMED, [BYTES, BYTES, BYTES]]);
        await cluster.pass(15_000);
        expect([(await show(id)).state, keptBytes(id)]).toEqual(['ended', [0, 0, 0]]);
      }
    },
  );

  it('fails on all PoPs if a file has a wrong hash, and keeps the other files', async () => {
    const wrong = { ...FILES[0]!, hash: '0'.repeat(64) };
    const id = await start([wrong, ...FILES.slice(1)]);
    await cluster.pass(10_000);
    const { state, problems, pops } = await show(id);
    expect(state).toBe('failed');
    expect(problems).toEqual([
      { url: wrong.url, reason: 'wrong-hash', detail: FILES[0]!.hash, pops: ['pop-0', 'pop-1', 'pop-2'] },
    ]);
    expect(pops.map(({ bytes }) => BYTES - bytes)).toEqual([wrong.size, wrong.size, wrong.size]);
  });

  it('waits for a PoP that is down, which then gets all from a peer, even without the issuer', async () => {
    const [issuer, peer, late] = cluster.pops;
    late.crash();
    await cluster.pass(30_000);
    const id = await start();
    await cluster.pass(10_000);
    expect((await show(id)).state).toBe('copying');
    expect(await statesOf(id)).toEqual(['confirmed', 'confirmed', 'unreachable']);
    await cluster.finish(issuer.stop());
    await cluster.start([late], 30_000);
    expect((await statesOf(id, peer)).slice(1)).toEqual(['confirmed', 'confirmed']);
    expect(cluster.origin.served).toBe(FILES.length);
  });

  it('is cancelled on a PoP that was down at the time', async () => {
    const [issuer, , late] = cluster.pops;
    const id = await start();
    await cluster.pass(10_000);
    late.crash();
    await cluster.finish(cancelPreload(issuer, id));
    await cluster.start([late]);
    expect(keptBytes(id)).toEqual([0, 0, 0]);
  });

  it('fetches a purged file again', async () => {
    const id = await start();
    await cluster.pass(10_000);
    const { store, sites, actors } = cluster.pops[1].running!;
    const scope = { kind: 'url', key: `${HOST}/v1/3.bin` as ResourceKey } as const;
    const bodies = store.purges.purgesFor(sites.ofHost(HOST)!.id, scope, false);
    const request = { kind: store.purges.name, bodies, wait: true };
    await cluster.finish(actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 9_000));
    await cluster.pass(15_000);
    expect([await statesOf(id), cluster.origin.served]).toEqual([ALL_CONFIRMED, FILES.length + 1]);
  });
});

describe('The actor for releases', () => {
  it('completes a release after it has failed on all PoPs while they copied', async () => {
    const id = await start();
    await cluster.pass(10_000, () => cluster.origin.served >= FILES.length / 2);
    for (const pop of cluster.pops) cluster.fail(pop, 'releases');
    await cluster.pass(15_000);
    expect(cluster.pops.map(({ metrics }) => metrics.sum('actor_restarts_total'))).toEqual([1, 1, 1]);
    expect(await statesOf(id)).toEqual(ALL_CONFIRMED);
    // The failure cancels the downloads in progress, which are then repeated.
    expect(cluster.origin.served).toBeLessThan(2 * FILES.length);
  });

  it('keeps the files through a failure, and answers the command that waited behind it', async () => {
    const id = await start();
    await cluster.pass(10_000);
    cluster.origin.down = true;
    cluster.fail(cluster.pops[0], 'releases');
    expect((await show(id)).id).toBe(id);
    expect(keptBytes(id)).toEqual([BYTES, BYTES, BYTES]);
    await cluster.pass(2_000);
    expect(await statesOf(id)).toEqual(ALL_CONFIRMED);
  });

  it('does not leave a command waiting during which it has failed', async () => {
    const [pop] = cluster.pops;
    const collected = pop.running!.releases.collect('0123456789ab');
    cluster.fail(pop, 'releases');
    await expect(cluster.finish(collected)).rejects.toMatchObject({ code: 'ACTOR_STOPPED' });
  });

  it('refuses a command while its disk fails, and does not fail itself', async () => {
    const [pop] = cluster.pops;
    pop.diskFails = true;
    await expect(start()).rejects.toMatchObject({ code: 'STORE_IO' });
    expect(
      pop.log.lines.filter((line) => line.includes('actor failed') && line.includes('releases')),
    ).toEqual([]);
  });

  it('refuses commands while its mailbox is full', async () => {
    const { actors, releases: preloads } = cluster.pops[0].running!;
    while (actors.releases.tell({ type: 'recheck' }));
    await expect(preloads.cancel('0123456789ab')).rejects.toMatchObject({ code: 'MAILBOX_FULL' });
  });
});
