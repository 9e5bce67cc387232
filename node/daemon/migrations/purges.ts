import { firstRows, NOTICES } from '../../../actors/invalidation/notice-store.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { type Purge1, readPurgeRow1 } from '../../../protocol/core/legacy/purge-row.ts';
import type { PurgeFence, Replica, Validity } from '../../../protocol/core/replica.ts';
import { type Purge, purgedLength } from '../../../protocol/purge/invalidation/purge.ts';
import { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import { SiteScopes } from '../../../protocol/purge/invalidation/scopes.ts';
import { noticeSigner, signNotice } from '../../../protocol/purge/notices/notice.ts';
import { type Migration, rawTable } from './migration.ts';

/**
 * The purges of the first release. Their signatures are not valid for notices, so each PoP signs its own again, and
 * learns those of the others from them. The numbers stay the same, and so the fences of stored responses stay true.
 */
export class OldPurges {
  readonly #migration: Migration;
  readonly #keys: readonly string[];
  readonly #isDamaged: boolean;
  readonly #own: readonly Purge1[];
  readonly #all: PurgeSet;
  /** The purges that may not act on this store afterwards: those of other PoPs, and those that `fenceOf` covers. */
  readonly #forgotten: PurgeSet;
  /** For each site, the number of the last purge that is widened to all of it. */
  readonly #widened = new Map<string, number>();

  private constructor(migration: Migration, keys: readonly string[], purges: Purge1[], isDamaged: boolean) {
    const { identity, sites } = migration;
    const create = (): PurgeSet =>
      new PurgeSet({ self: identity.self, secretOf: (id) => sites.ofId(id)?.secret });
    this.#migration = migration;
    this.#keys = keys;
    this.#isDamaged = isDamaged;
    this.#own = purges.filter(({ issuer }) => issuer === identity.self);
    this.#all = create();
    this.#forgotten = create();
    for (const { seq, body } of this.#own) {
      const { site } = body.target;
      if (!fits(body)) this.#widened.set(site, Math.max(seq, this.#widened.get(site) ?? 0));
    }
    for (const purge of purges) {
      this.#all.apply(purge);
      if (purge.issuer !== identity.self || this.#widened.has(purge.body.target.site))
        this.#forgotten.apply(purge);
    }
  }

  /** Returns undefined if there are no purges, or if they are migrated already. */
  static async read(migration: Migration): Promise<OldPurges | undefined> {
    const keys: string[] = [];
    const purges: Purge1[] = [];
    let stated = { count: 0, sum: 0n };
    for await (const [key, bytes] of rawTable(migration.database, 'notices').entries()) {
      const row = attempt(() => readPurgeRow1(bytes));
      if (!row && attempt(() => NOTICES.decode(bytes))) return undefined;
      keys.push(key);
      if (row?.kind === 'purge') purges.push(row);
      else if (row) stated = row;
    }
    if (keys.length === 0) return undefined;
    const sum = purges.reduce((sum, { id }) => sum ^ BigInt(`0x${id}`), 0n);
    return new OldPurges(migration, keys, purges, stated.count !== purges.length || stated.sum !== sum);
  }

  /** Returns `stale` only if no migrated purge will mark the replica as stale. */
  validity(replica: Replica): Validity {
    if (this.#all.covers(replica.fence, replica) === 'gone') return 'gone';
    return this.#forgotten.size === 0 ? 'valid' : this.#forgotten.covers(replica.fence, replica);
  }

  /** Returns a fence that covers the widened purges, because `validity` has applied the exact ones. */
  fenceOf(replica: Replica): PurgeFence {
    const { fence } = replica;
    const { self } = this.#migration.identity;
    const site = this.#widened.size > 0 ? this.#all.handle(replica).site : undefined;
    const seq = site && this.#widened.get(site.site);
    return seq ? new Map(fence).set(self, Math.max(seq, fence.get(self) ?? 0)) : fence;
  }

  /** Replaces all old rows by this PoP's purges, in one atomic write. */
  async migrate(): Promise<void> {
    const { identity, sites, database, log } = this.#migration;
    const widened = sites.all.flatMap(({ secret }) => {
      const target = new SiteScopes(secret).target({ kind: 'prefix', prefix: '' });
      const seq = this.#widened.get(target.site);
      return seq === undefined ? [] : [{ issuer: identity.self, seq, body: { target, soft: true } }];
    });
    const sign = noticeSigner(identity.privateKey);
    const notices = [...this.#own.filter(({ body }) => fits(body)), ...widened].map((purge) =>
      signNotice(purge, this.#all, sign),
    );
    const removals = this.#keys.map((key) => ({ type: 'del', key }) as const);
    await database
      .table(NOTICES)
      .batch([...removals, ...firstRows(notices, this.#isDamaged)], { sync: true });
    log.info('the purges of this PoP are signed again', { purges: notices.length });
  }
}

/** A notice cannot state every length of a prefix, and a hash cannot be shortened. */
const fits = ({ target: { length } }: Purge): boolean => length === purgedLength(length);
