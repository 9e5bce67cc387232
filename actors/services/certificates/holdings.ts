import {
  isAsWanted,
  type OpenOrder,
  type SiteCertificate,
  type Wanted,
  wantedBy,
  widened,
} from '../../../protocol/certificates/certificate.ts';
import type { OrderFailure } from '../../../protocol/certificates/schedule.ts';
import { covers } from '../../../protocol/cluster/charter/acme.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import { OwnAudience } from '../../../protocol/sites/audience.ts';

export const FORMER_MAX = 8;

/** What a PoP stores about the certificate of a site. */
export interface Holding {
  readonly current: SiteCertificate | undefined;
  /** Replaced certificates, newest first. They must be revoked if their key is exposed before they expire. */
  readonly former: readonly SiteCertificate[];
  readonly failure: OrderFailure | undefined;
  readonly open: OpenOrder | undefined;
}

type HoldingTable = Pick<Table<Holding>, 'entries' | 'batch'>;

const NOTHING: Holding = { current: undefined, former: [], failure: undefined, open: undefined };

/**
 * The automatic certificates that this PoP must have, and those that it has. Only the renewer changes them. The
 * listeners read them directly, also while it restarts.
 */
export class Holdings {
  readonly #name: string;
  readonly #table: HoldingTable;
  readonly #log: Log;
  readonly #held = new Map<SiteId, Holding>();
  readonly #unsaved = new Set<SiteId>();
  readonly #listeners = new Set<() => void>();
  #wanted: ReadonlyMap<SiteId, Wanted> = new Map();
  #saving = Promise.resolve();

  private constructor(name: string, table: HoldingTable, log: Log) {
    this.#name = name;
    this.#table = table;
    this.#log = log;
  }

  /** @param name name of this PoP */
  static async open(name: string, table: HoldingTable, log: Log): Promise<Holdings> {
    const holdings = new Holdings(name, table, log);
    for await (const [site, holding] of table.entries()) holdings.#held.set(site as SiteId, holding);
    return holdings;
  }

  get wanted(): ReadonlyMap<SiteId, Wanted> {
    return this.#wanted;
  }

  of(site: SiteId): Holding {
    return this.#held.get(site) ?? NOTHING;
  }

  /** Returns the order that this PoP must complete before it places another. */
  openOrder(site: SiteId): OpenOrder | undefined {
    const { open } = this.of(site);
    const wanted = this.#wanted.get(site);
    return open && wanted && isAsWanted(open, wanted) ? open : undefined;
  }

  /** Returns the certificates for the listeners. Each serves only names of its own site, whatever else it has. */
  served(): Pick<SiteCertificate, 'certificate' | 'key' | 'names'>[] {
    return [...this.#wanted.values()].flatMap(({ site, names: wanted }) => {
      const { current } = this.of(site);
      const names = wanted.filter((name) => covers(current?.names ?? [], name));
      return current && names.length > 0
        ? [{ certificate: current.certificate, key: current.key, names }]
        : [];
    });
  }

  /** Calls `listener` whenever `wanted` or `served` may have changed. Returns a function that removes it. */
  watch(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Applies a charter or a revocation. Deletes the keys of sites that no longer allow this PoP. */
  follow(charter: Charter, revocations: number): void {
    const wasIdle = this.#wanted.size === 0;
    this.#wanted = wantedBy(this.#name, charter, revocations);
    const audience = new OwnAudience(this.#name);
    for (const site of charter.sites) {
      const holding = this.#held.get(site.id);
      if (!holding) continue;
      const wanted = this.#wanted.get(site.id);
      if (!audience.allowsSelf(site)) this.#change(site.id, NOTHING);
      else if (wanted) {
        const { current, former, failure } = holding;
        this.#change(site.id, {
          current: current && widened(current, wanted),
          former: former.map((one) => widened(one, wanted)),
          failure: failure?.subject === wanted.subject ? failure : undefined,
        });
      }
    }
    if (!wasIdle || this.#wanted.size > 0) this.#notify();
  }

  /** Deletes expired certificates that are not in use. That of a removed site stays until then, in case it returns. */
  expire(now: number): void {
    const isValid = (one: SiteCertificate | undefined) => one !== undefined && one.notAfter > now;
    for (const [site, { current, former }] of this.#held) {
      const isNeeded = this.#wanted.has(site) || isValid(current);
      this.#change(site, isNeeded ? { former: former.filter(isValid) } : NOTHING);
    }
  }

  /** Follows a clock that has stepped by `stepMs` to `now`. The pause after a failed order keeps its length. */
  followClock(now: number, stepMs: number): void {
    const past = <T extends { readonly orderedAt: number }>(order: T | undefined) =>
      order && order.orderedAt > now ? { ...order, orderedAt: Math.floor(now) } : order;
    for (const [site, { current, open, failure }] of stepMs < 0 ? this.#held : [])
      this.#change(site, {
        current: past(current),
        open: past(open),
        failure: failure && { ...failure, retryAt: Math.max(0, Math.floor(failure.retryAt + stepMs)) },
      });
    this.#notify();
  }

  /** Serves a certificate from now on. */
  install(wanted: Wanted, certificate: SiteCertificate): void {
    const { current, former, open } = this.of(wanted.site);
    const replaced = [...(current ? [current] : []), ...former].filter(({ id }) => id !== certificate.id);
    this.#change(wanted.site, {
      current: widened(certificate, wanted),
      former: replaced.slice(0, FORMER_MAX),
      failure: undefined,
      // Keep an open order that is newer than this certificate: a peer may bring the very one that it is to replace.
      open: open && open.key !== certificate.key && open.orderedAt > certificate.orderedAt ? open : undefined,
    });
    this.#notify();
  }

  setFailure(site: SiteId, failure: OrderFailure | undefined): void {
    this.#change(site, { failure });
  }

  setOpen(site: SiteId, open: OpenOrder | undefined): void {
    this.#change(site, { open });
  }

  forgetFormer(site: SiteId, { id }: SiteCertificate): void {
    this.#change(site, { former: this.of(site).former.filter((one) => one.id !== id) });
  }

  /** Writes all changes to disk. If that fails, they stay in effect, and the next call tries again. */
  save(): Promise<void> {
    this.#saving = this.#saving.then(async () => {
      const sites = [...this.#unsaved];
      if (sites.length === 0) return;
      this.#unsaved.clear();
      const writes = sites.map((key) => {
        const value = this.#held.get(key);
        return value ? { type: 'put' as const, key, value } : { type: 'del' as const, key };
      });
      try {
        await this.#table.batch(writes, { sync: true });
      } catch (error) {
        for (const site of sites) this.#unsaved.add(site);
        this.#log.warn('certificates could not be stored', { code: codeOf(error) });
      }
    });
    return this.#saving;
  }

  #change(site: SiteId, change: Partial<Holding>): void {
    const before = this.of(site);
    const after = { ...before, ...change };
    if (isSame(before, after)) return;
    if (isSame(after, NOTHING)) this.#held.delete(site);
    else this.#held.set(site, after);
    this.#unsaved.add(site);
    void this.save();
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }
}

const isSame = (one: Holding, other: Holding): boolean =>
  one.current === other.current &&
  one.open === other.open &&
  one.failure === other.failure &&
  one.former.length === other.former.length &&
  one.former.every((certificate, at) => certificate === other.former[at]);
