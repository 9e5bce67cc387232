import { request } from 'undici';
import { describe, expect, it } from 'vitest';
import { standaloneNetwork } from '../../../../node/cluster/standalone.ts';
import { Edge } from '../../../../node/http/edge.ts';
import { createOrigin } from '../../../../node/http/origins/client.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import type { RegionId } from '../../../../protocol/core/ids.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { FetchTimes } from '../../../../protocol/placement/fetch-times.ts';
import type { PurgeScope } from '../../../../protocol/purge/invalidation/scopes.ts';
import { listenOn } from '../../../support/listen.ts';
import { ampleMachine } from '../../../support/memory.ts';
import { virtualMarkers } from '../../../support/virtual-markers.ts';
import { prefix, SITE, secretOf, tag, url } from '../../../unit/purge/invalidation/pops.ts';
import { type Handler, startOrigin } from '../../http/origin.ts';
import { realClock, recorder, until } from '../../p2p/network/cluster.ts';
import { openPop, type Pop, quiet, withDirectory } from './pop.ts';

interface Bench {
  readonly pop: Pop;
  get(path: string): Promise<string>;
}

/** Runs a test with a real edge and replica store in front of a scripted origin. */
async function withEdge(handler: Handler, run: (bench: Bench) => Promise<void>): Promise<void> {
  await withDirectory(async (directory) => {
    const scripted = await startOrigin(handler);
    const metrics = recorder();
    const pop = await openPop(1, { directory, metrics, network: standaloneNetwork, alone: true });
    const demand = { speed: 1, now: () => Date.now(), at: (real: number) => real };
    const origin = createOrigin({}, { clock: realClock, log: quiet, metrics });
    const site: Site = {
      id: SITE,
      hosts: ['*'],
      origin: scripted.url,
      secret: secretOf(SITE)!,
      allow: ['*'],
      normalise: { dropParameters: [], sortParameters: false, ignoreQuery: false },
      private: false,
      shield: 'off',
      prefetch: true,
      cutOff: 'serve-stale',
    };
    const edge = new Edge(
      { name: 'pop-1', maxObjectBytes: 1_000_000, staleIfErrorSeconds: 3600 },
      {
        ...ampleMachine(),
        random: seededRandom(1),
        index: pop.replicas,
        blobs: pop.blobs,
        origin,
        demand,
        clock: realClock,
        log: quiet,
        metrics,
        site: () => site,
        markers: virtualMarkers(),
        fetchTimes: new FetchTimes(),
        observe: () => undefined,
        prefetch: () => undefined,
        regionOf: () => 'home' as RegionId,
      },
    );
    const { port } = await listenOn(edge);
    const headers = { host: 'a.example' };
    try {
      await run({
        pop,
        get: async (path) =>
          (await request(`http://127.0.0.1:${port}${path}`, { headers, headersTimeout: 60_000 })).body.text(),
      });
    } finally {
      await edge.close();
      await origin.close();
      await pop.close();
      await scripted.close();
    }
  });
}

const SCOPES: readonly [name: string, scope: PurgeScope, hits: boolean][] = [
  ['URL', url('a.example/page'), true],
  ['tag', tag('news'), true],
  ['prefix', prefix('a.example/pa'), true],
  ['another URL', url('a.example/other'), false],
];

describe('A purge during an origin request', () => {
  it.each(SCOPES)(
    'prevents request collapsing only if it matches (purge by %s)',
    async (_name, scope, hits) => {
      let asked = 0;
      const held: (() => void)[] = [];
      const handler: Handler = (_request, response) => {
        asked += 1;
        const body = `version ${asked}`;
        response.writeHead(200, {
          'cache-control': 'max-age=60',
          'surrogate-key': 'news',
          'content-length': body.length,
        });
        response.write(body.slice(0, 4));
        const finish = () => response.end(body.slice(4));
        // Stall the first response until the test releases it.
        if (asked === 1) held.push(finish);
        else finish();
      };
      await withEdge(handler, async ({ pop, get }) => {
        const first = get('/page');
        await until('the origin was asked', () => held.length === 1);
        await pop.purge(scope);
        const second = get('/page');
        if (hits) expect(await second).toBe('version 2');
        held[0]?.();
        expect(await first).toBe('version 1');
        expect(await second).toBe(hits ? 'version 2' : 'version 1');
        expect(await get('/page')).toBe(hits ? 'version 2' : 'version 1');
        expect(asked).toBe(hits ? 2 : 1);
      });
    },
  );

  it('gives the response only to earlier clients if a purge by surrogate key precedes its headers', async () => {
    let asked = 0;
    const held: (() => void)[] = [];
    const handler: Handler = (_request, response) => {
      asked += 1;
      const body = `version ${asked}`;
      const answer = () => {
        response.writeHead(200, { 'cache-control': 'max-age=60', 'surrogate-key': 'news' });
        response.end(body);
      };
      if (asked === 1) held.push(answer);
      else answer();
    };
    await withEdge(handler, async ({ pop, get }) => {
      const first = get('/page');
      await until('the origin was asked', () => held.length === 1);
      await pop.purge(tag('news'), { soft: true });
      const second = get('/page');
      held[0]?.();
      expect([await first, await second]).toEqual(['version 1', 'version 2']);
      expect(asked).toBe(2);
    });
  });

  it('prevents serving the purged response stale on error', async () => {
    for (const purge of [false, true]) {
      let whole = 0;
      const failing: (() => void)[] = [];
      const handler: Handler = (incoming, response) => {
        const finish = (status: number, body: string) => {
          response.writeHead(status, { 'cache-control': 'max-age=0, stale-if-error=600', etag: '"1"' });
          response.end(body);
        };
        if (incoming.headers['if-none-match'] === undefined) finish(200, `whole ${++whole}`);
        else failing.push(() => finish(503, 'failed'));
      };
      await withEdge(handler, async ({ pop, get }) => {
        expect(await get('/page')).toBe('whole 1');
        await until('it is stored', () => pop.replicas.catalogue.inventory.size === 1);
        const second = get('/page');
        await until('the origin was asked', () => failing.length === 1);
        if (purge) await pop.purge(url('a.example/page'));
        failing[0]?.();
        expect(await second).toBe(purge ? 'failed' : 'whole 1');
      });
    }
  });
});
