import { describe, expect, it } from 'vitest';
import type { Key16, PopId, RegionId, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import { encode } from '../../../protocol/core/wire/codec.ts';
import { familyOf, PUBLICATION_PROTOCOL } from '../../../protocol/demand/publication.ts';
import { DemandWindow, type Observation } from '../../../protocol/demand/window.ts';
import { Families, NEW_S, type NewFile } from '../../../protocol/placement/families.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';

const HOUR_MS = 3_600_000;
const SITE = 'www' as SiteId;
const INDEX = 'www/feed' as ResourceKey;
const FAMILY = familyOf(INDEX, new Uint8Array(32));
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;

const request = (n: number, at: number, region = 'eu'): Observation => ({
  key16: key(n),
  site: SITE,
  region: region as RegionId,
  bytes: 1_000,
  size: 1_000,
  clientPrefix: n,
  at,
  shareable: true,
});

const fileOf = (n: number, at: number, predecessor?: number): NewFile => ({
  key16: key(n),
  key: `www/${n}` as ResourceKey,
  site: SITE,
  index: INDEX,
  family: FAMILY,
  at: at / 1_000,
  size: 1_000,
  predecessor: predecessor === undefined ? undefined : key(predecessor),
  fields: [],
});

/** One PoP, whose replicas arrive at once. Its methods return the numbers of the new files that it replicates. */
class Pop {
  readonly #stored = new Set<Key16>();
  readonly utility: ReplicaUtility;
  now = Date.UTC(2026, 0, 5);
  areCopiesFailing = false;

  constructor(budgetBytes = 1e9) {
    const store = { budgetBytes, has: (key16: Key16) => this.#stored.has(key16), random: () => undefined };
    this.utility = new ReplicaUtility('self' as PopId, store, new PeerHoldings(), 1_000);
  }

  publish(n: number, predecessor?: number): number[] {
    this.utility.families.add(fileOf(n, this.now, predecessor));
    return this.#copy(this.utility.published('added', this.now));
  }

  /** Lets an hour pass, and then sets the agreed forecast of the family, requests per hour. */
  hour(forecast = 0): number[] {
    this.now += HOUR_MS;
    return this.#copy(
      this.utility.expect(
        [{ key16: FAMILY, site: SITE, size: 0, rate: forecast / 3_600 }],
        7_200_000,
        this.now,
      ),
    );
  }

  /** Publishes files that nobody requests, until they are old. */
  ignore(files: number, forecast = 0): void {
    for (let n = 0; n < files; n += 1) this.publish(100 + n);
    for (let hours = 0; hours <= NEW_S / 3_600; hours += 1) this.hour(forecast);
  }

  #copy(requests: ReturnType<ReplicaUtility['published']>): number[] {
    for (const { key16, size } of requests) {
      if (this.areCopiesFailing) this.utility.notReplicated(key16);
      else {
        this.#stored.add(key16);
        this.utility.copied(key16, size, this.now);
      }
    }
    return requests.filter(({ kind }) => kind === 'published').map(({ key16 }) => Number.parseInt(key16, 16));
  }
}

describe('A new file', () => {
  it('of a family without history is replicated at once', () => {
    expect(new Pop().publish(1)).toEqual([1]);
  });

  it('of a family that nobody wanted here waits until the forecast expects requests', () => {
    const pop = new Pop();
    pop.ignore(30);
    expect([pop.publish(1), pop.hour(), pop.hour(2)]).toEqual([[], [], [1]]);
  });

  it('is not replicated for a forecast that has been wrong', () => {
    const pop = new Pop();
    pop.ignore(30, 2);
    pop.hour(0.2);
    expect([pop.publish(1), pop.hour(0.2)]).toEqual([[], []]);
    expect(pop.utility.families.explain(key(1))?.accuracy).toBeLessThan(0.1);
  });

  it('is replicated if clients here request its predecessor', () => {
    const pop = new Pop();
    pop.ignore(30);
    pop.utility.request([{ ...request(7, pop.now), count: 5 }]);
    expect([pop.publish(1, 7), pop.publish(2, 8)]).toEqual([[1], []]);
  });

  it('is replicated in off-peak hours if its family has demand at other times of the day', () => {
    const pop = new Pop();
    pop.ignore(30);
    for (let hours = 0; hours < 12; hours += 1) pop.hour(2);
    pop.hour();
    expect(pop.publish(1)).toEqual([]);
    pop.utility.setOffPeak(true);
    expect(pop.hour()).toEqual([1]);
  });

  it('has utility until its first request, although it has no counts', () => {
    const pop = new Pop();
    pop.publish(1);
    pop.hour(10);
    expect(pop.utility.explain(key(1), pop.now)?.requestsPerHour).toBeGreaterThan(10);
  });

  it('that cannot be fetched is tried four times', () => {
    const pop = new Pop();
    pop.areCopiesFailing = true;
    const orders = [pop.publish(1), ...Array.from({ length: 10 }, () => pop.hour(5))];
    expect(orders.flat()).toHaveLength(4);
  });

  it('takes at most a fifth of the storage with the unused others, until these are old', () => {
    const pop = new Pop(10_000);
    expect([1, 2, 3].flatMap((n) => pop.publish(n))).toEqual([1, 2]);
    pop.ignore(0);
    expect(pop.publish(4)).toEqual([4]);
  });
});

describe('Families', () => {
  it('counts the requests for all new files of an index as one series', () => {
    const families = new Families();
    for (const n of [1, 2]) families.add(fileOf(n, 0));
    const window = new DemandWindow('pop' as PopId, 0, 1);
    for (const seen of [request(1, 0), request(2, 0), request(2, 0, 'us'), request(3, 0)])
      window.observe(seen);
    const capacities = {
      storageBudgetMiB: 1,
      storageFreeMiB: 1,
      fillKiBps: 1,
      load: 0,
      state: 'up',
    } as const;
    const { resources } = families.counted(window.close(1_000, capacities));
    expect(resources).toHaveLength(4);
    expect(resources.at(-1)).toMatchObject({
      key16: FAMILY,
      regions: [
        { region: 'eu', count: 2 },
        { region: 'us', count: 1 },
      ],
    });
  });

  it('continues after a restart, also with files that were added after the last save', () => {
    const files = [1, 2, 3].map((n) => fileOf(n, 1_000 * n));
    const before = new Families();
    for (const file of files.slice(0, 2)) before.add(file);
    before.requested(key(1), 5);
    const after = new Families();
    after.restore(files, before.save());
    expect(after.records()).toMatchObject([{ index: INDEX, files: 3, requested: 1 }]);
    expect(after.estimate('all', 6, () => 0).map(({ file }) => file.key16)).toEqual([key(2), key(3)]);
    const damaged = new Families();
    damaged.restore(files, { at: 'yesterday' });
    expect(damaged.records()).toMatchObject([{ files: 3, requested: 0 }]);
  });
});

describe('A listing', () => {
  const { request: codec } = PUBLICATION_PROTOCOL;

  it('loses the hints that a peer would refuse', () => {
    const fields = [['accept', '*/*'] as const, ['cookie', 'a=b'] as const];
    const predecessor = 'x'.repeat(5_000) as ResourceKey;
    const sent = codec.encode([{ index: INDEX, key: INDEX, at: 1, size: -1.5, predecessor, fields }]);
    expect(codec.decode(sent)).toEqual([{ index: INDEX, key: INDEX, at: 1, size: 0, fields: [fields[0]] }]);
  });

  it('with a field that identifies a client is refused', () => {
    expect(() => codec.decode(encode([[INDEX, INDEX, 1, 0, null, [['cookie', 'a=b']]]]))).toThrow(
      /publication/,
    );
  });
});
