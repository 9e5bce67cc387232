import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { NOTICES_PROTOCOL } from '../../../../protocol/purge/notices/messages.ts';
import { unverifiedOf } from '../../../../protocol/purge/notices/notice.ts';
import {
  keyOf,
  popOf,
  prefix,
  purgeAt,
  purgesOf,
  resource,
  tag,
  url,
} from '../../../unit/purge/invalidation/pops.ts';
import { createOperator, startPop, type TestPop, until } from '../../p2p/network/cluster.ts';
import { openPop, type Pop, withDirectory } from './pop.ts';

const page = resource('a.example/page', ['news']);
const image = resource('a.example/img/logo.png');

/** PoPs with real networks; each can be taken down and brought back on its directory. */
class Testbed {
  /** Number of purges in each step in which a PoP applied some. */
  readonly steps: number[] = [];
  readonly #operator = createOperator();
  readonly #directory: string;
  readonly #networks = new Map<number, TestPop>();
  readonly #pops = new Map<number, Pop>();
  readonly #roster: PopId[];

  constructor(directory: string, size: number) {
    this.#directory = directory;
    this.#roster = Array.from({ length: size }, (_, n) => popOf(n));
  }

  async up(n: number): Promise<Pop> {
    const bootstrap = [...this.#networks.values()].flatMap((network) => network.addresses().slice(0, 1));
    const network = await startPop(this.#operator, { privateKey: keyOf(n), bootstrap });
    this.#networks.set(n, network);
    const pop = await openPop(n, {
      directory: join(this.#directory, String(n)),
      metrics: network.metrics,
      network: () => network,
      roster: () => this.#roster,
      cutOff: 'revalidate',
      applied: ({ length }) => this.steps.push(length),
    });
    this.#pops.set(n, pop);
    return pop;
  }

  async down(n: number): Promise<void> {
    await this.#networks.get(n)?.close();
    await this.#pops.get(n)?.close();
    this.#networks.delete(n);
    this.#pops.delete(n);
  }

  networkOf(n: number): TestPop {
    return this.#networks.get(n)!;
  }

  async end(): Promise<void> {
    for (const n of [...this.#pops.keys()]) await this.down(n);
  }

  async connected(count: number): Promise<void> {
    await until('all connected', () =>
      [...this.#networks.values()].every(({ peers }) => peers.connected().length === count - 1),
    );
  }
}

describe('Invalidation over a real network', () => {
  it('applies a large batch of purges in small steps, whether it is pushed or fetched', async () => {
    await withDirectory(async (directory) => {
      const bed = new Testbed(directory, 3);
      try {
        const [first] = [await bed.up(0), await bed.up(1)];
        await bed.connected(2);
        const issuer = purgesOf(1);
        const purges = Array.from({ length: 100 }, (_, n) => purgeAt(issuer, url(`a.example/${n}`)));
        const push = { type: 'push', notices: purges.map(unverifiedOf) } as const;
        const reply = await bed
          .networkOf(1)
          .streams.call(first.self, NOTICES_PROTOCOL, push, { deadlineMs: 60_000 });
        expect(reply).toEqual({ type: 'push', acknowledged: purges.map(({ id }) => id) });
        await bed.down(1);
        const late = await bed.up(2);
        await until('it has reconciled', () => late.notices.reconciled);
        expect(late.purges.size).toBe(100);
        expect(Math.max(...bed.steps)).toBe(24);
      } finally {
        await bed.end();
      }
    });
  });

  it('spreads purges, versions and holders, also to a PoP that was down', async () => {
    await withDirectory(async (directory) => {
      const bed = new Testbed(directory, 3);
      const [a, b] = [await bed.up(0), await bed.up(1)];
      let c = await bed.up(2);
      try {
        await bed.connected(3);
        await until('all reconciled', () => [a, b, c].every(({ notices }) => notices.reconciled));
        for (const pop of [a, b, c]) {
          await pop.fetched(page, 'old');
          await pop.fetched(image, 'picture');
        }
        expect([a, b, c].map((pop) => pop.validity(page))).toEqual(['valid', 'valid', 'valid']);
        await until('holders known', () => a.replicas.holders(page.key16, [b.self, c.self]).length === 2);

        const before = b.begin(page);
        const result = await a.purge(url(page.key));
        expect(result).toMatchObject({ issuer: a.self, missing: [] });
        expect([...result.acknowledged.keys()].sort()).toEqual([b.self, c.self].sort());
        expect([a, b, c].map((pop) => pop.validity(page))).toEqual(['absent', 'absent', 'absent']);
        expect(await b.fetched(page, 'old', before)).toBeUndefined();
        expect(b.validity(page)).toBe('absent');
        expect([a, b, c].map((pop) => pop.validity(image))).toEqual(['valid', 'valid', 'valid']);

        // PoP c misses a purge by surrogate key and a new version.
        for (const pop of [a, b, c]) await pop.fetched(page, 'new');
        await bed.down(2);
        await bed.connected(2);
        const away = await b.purge(tag('news'));
        expect([...away.acknowledged.keys()]).toContain(a.self);
        expect(away.missing).toEqual([popOf(2)]);
        await a.fetched(image, 'another picture');
        c = await bed.up(2);
        // Before it has reconciled, nothing that could have been purged is served as valid.
        expect(c.notices.reconciled || c.validity(image) !== 'valid').toBe(true);
        await until('c has caught up', () => c.notices.reconciled && c.validity(page) === 'absent');
        await until('c knows of the new version', () => c.validity(image) === 'stale');
        await until('b knows of the new version', () => b.validity(image) === 'stale');
        expect(a.validity(image)).toBe('valid');

        // A replica from a peer is accepted only if its purge fence covers the purges that this PoP knows.
        const fresh = (await a.fetched(page, 'newest'))!;
        await c.blobs.put(Buffer.from('newest'));
        expect(await c.replicas.adopt({ ...fresh, fence: new Map() })).toBeUndefined();
        expect(await c.replicas.adopt(fresh)).toBeDefined();
        expect(c.validity(page)).toBe('valid');
        await c.purge(prefix('a.example/'), { soft: true });
        expect([a, c].map((pop) => pop.validity(page))).toEqual(['stale', 'stale']);
      } finally {
        await bed.end();
      }
    });
  });

  it('revalidates while a PoP has no peers', async () => {
    await withDirectory(async (directory) => {
      const bed = new Testbed(directory, 2);
      const a = await bed.up(0);
      await bed.up(1);
      try {
        await bed.connected(2);
        await until('reconciled', () => a.notices.reconciled);
        await a.fetched(page, 'body');
        expect(a.validity(page)).toBe('valid');
        await bed.down(1);
        await until('partitioned', () => a.validity(page) === 'stale');
        await bed.up(1);
        await until('reconciled again', () => a.validity(page) === 'valid');
      } finally {
        await bed.end();
      }
    });
  });
});
