import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { PurgeDelivery } from '../../node/admin/rpc/results/delivery.ts';
import type { Journal } from './journal.ts';
import { POPS, type Pops } from './pops.ts';
import { FOLDERS, HOST, pathOf, popularId, RESOURCES, type Site, TAGS } from './site.ts';

const PAUSE_MS = 2_000;

/** Changes resources at the origin, purges them, and records which versions each PoP may no longer serve. */
export class Purges {
  count = 0;
  /** Durations of purges that all PoPs acknowledged, ms. The sampler empties the list. */
  readonly durations: number[] = [];
  readonly #site: Site;
  readonly #pops: Pops;
  readonly #journal: Journal;
  /** Oldest allowed version, by PoP and resource. */
  readonly #oldest = POPS.map(() => new Uint32Array(RESOURCES));

  constructor(site: Site, pops: Pops, journal: Journal) {
    this.#site = site;
    this.#pops = pops;
    this.#journal = journal;
  }

  oldestAllowed(pop: number, id: number): number {
    return this.#oldest[pop]?.[id] ?? 0;
  }

  /** Returns a function that applies the purges so far to all PoPs, including those that missed them. */
  checkpoint(): () => void {
    const purged = this.#site.versions.map((_, id) =>
      Math.max(...POPS.map((pop) => this.oldestAllowed(pop, id))),
    );
    return () => {
      for (const oldest of this.#oldest)
        oldest.set(oldest.map((version, id) => Math.max(version, purged[id] ?? 0)));
    };
  }

  async run(): Promise<never> {
    for (;;) {
      await sleep(PAUSE_MS);
      const [pop, since] = [randomInt(POPS.length), this.#journal.now()];
      if (!this.#pops.isRunning(pop)) continue;
      await this.#purge(pop, since).catch((error) =>
        this.#journal.fail({ source: 'operator', kind: 'purge failed', pop, since, detail: String(error) }),
      );
    }
  }

  async #purge(issuer: number, since: number): Promise<void> {
    const { versions } = this.#site;
    const { scope, step, id } = drawScope();
    const ids = [...versions.keys()].filter((other) => other % step === id % step);
    for (const each of ids) {
      versions[each] = (versions[each] ?? 0) + 1;
      this.#journal.replacements.add(each, since);
    }
    const params = { ...scope, soft: randomInt(4) === 0, wait: true, timeoutMs: 45_000 };
    const daemon = this.#pops.at(issuer);
    const { acknowledged, missing, tookMs } = await daemon.rpc<PurgeDelivery>('purge', params);
    const names = acknowledged.map(({ name }) => name);
    for (const [pop, oldest] of this.#oldest.entries()) {
      if (names.includes(`pop${pop}`)) for (const each of ids) oldest[each] = versions[each] ?? 0;
      else {
        // An issuer that shuts down stops waiting.
        const absent = this.#pops.isRunning(issuer) ? pop : issuer;
        const detail = JSON.stringify(missing);
        this.#journal.fail({
          source: 'operator',
          kind: 'purge not acknowledged',
          pop: absent,
          since,
          detail,
        });
      }
    }
    this.count += 1;
    if (names.length === POPS.length) this.durations.push(tookMs);
    this.#journal.append('events', {
      kind: 'purge',
      from: since,
      issuer,
      ...params,
      acknowledged: names,
      tookMs,
    });
  }
}

/** Draws a purge that matches a popular resource, and every `step`-th one before and after it. */
function drawScope(): { scope: object; id: number; step: number } {
  const id = popularId();
  const draw = randomInt(4);
  if (draw === 0) return { id, step: TAGS, scope: { tag: `tag-${id % TAGS}` } };
  if (draw === 1) return { id, step: FOLDERS, scope: { prefix: `https://${HOST}/${id % FOLDERS}/` } };
  return { id, step: RESOURCES, scope: { url: `https://${HOST}${pathOf(id)}` } };
}
