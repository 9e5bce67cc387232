/** Target share of replicated bytes that stay unused. */
const UNUSED = 0.4;
/** Learning rate of trust. */
const STEP = 0.02;
/** Loss of trust per unused eviction while most bytes are evicted unused. By `STEP` alone, it would take hundreds of them. */
const OVER_LIMIT_STEP = 0.1;
const TRUST_MIN = 0.01;
/** Weight of the newest proactive replica in the moving average of sizes. */
const SIZE_STEP = 0.01;
/** Maximum weight of one proactive replica in a trust update, as a multiple of the mean size. */
const SIZE_FACTOR_MAX = 3;
/**
 * Weight of a part, segment or new file in a trust update. It is fixed because their size is unknown when they are ordered, and
 * low because a page orders dozens before the first one is used, and a package up to thousands.
 */
const PART_FACTORS: Partial<Record<ReplicationKind, number>> = {
  parts: 0.25,
  segments: 0.25,
  published: 0.25,
  dependencies: 0.03,
  trails: 0.03,
};

/**
 * Why a PoP replicates: co-requested files (`companions`), demand at other PoPs, an announcement, a peer's report of a
 * burst, the parts of a page, the next segments of a stream, a new file in an index, a purge, because it is new itself,
 * the dependencies of a package, the request sequence of an earlier visit (`trails`), a forecast for a file without
 * recent requests, or clients that it takes over from another PoP.
 */
export const REPLICATION_KINDS = [
  'companions',
  'demand',
  'announcement',
  'burst',
  'parts',
  'segments',
  'published',
  'purge',
  'join',
  'dependencies',
  'trails',
  'forecast',
  'handover',
] as const;
export type ReplicationKind = (typeof REPLICATION_KINDS)[number];
/** Kinds of prefetch, in which content names the files. Each site has its own account for them. */
export type PartKind = Extract<ReplicationKind, 'parts' | 'segments' | 'dependencies'>;
/** Kinds of warming. Their replicas arrive in bulk, long before their use, so trust cannot regulate them. */
export type WarmKind = Extract<ReplicationKind, 'purge' | 'join' | 'handover'>;

/** The kinds that follow from expected demand, and not from content, a single client or an operator. */
export const FORECAST_KINDS: readonly ReplicationKind[] = ['forecast', 'demand', 'published'];

export const isWarming = (kind: ReplicationKind): kind is WarmKind =>
  kind === 'purge' || kind === 'join' || kind === 'handover';

/**
 * The reporter of the files that an announced playlist names. A viewer plays one of many renditions, so the unused ones say
 * nothing about the announcement, and a few films would use up all trust in its PoP.
 */
export const FILM_STARTS = 1;

const paysLater = ({ kind }: ReplicationAccount): boolean => kind === 'demand';

/** Trust before the first outcome. */
const FIRST_TRUST = 1;
const NEW_ACCOUNT = { trust: FIRST_TRUST, copies: 0, bytes: 0, usedBytes: 0, evictedBytes: 0 };

/** Totals over a set of proactive replicas. Bytes that are neither used nor evicted still wait for their first use. */
export interface ReplicationOutcome {
  readonly copies: number;
  readonly bytes: number;
  readonly usedBytes: number;
  readonly evictedBytes: number;
  /** Factor that discounts the predicted chance of use of such replicas, 0.01 … 1. */
  readonly trust: number;
}

/** Numbers of proactive replicas that were used, or evicted without use, since the start of this PoP. */
export interface ReplicationCounts {
  readonly uses: number;
  readonly evictions: number;
  /** Time that the misses would have taken which the used ones replaced, ms. */
  readonly savedMs: number;
}

/** The proactive replicas of one kind. Each PoP that announces demand or reports bursts has an account of its own. */
export interface ReplicationAccount extends ReplicationOutcome {
  readonly kind: ReplicationKind;
  /** Number of the PoP that sent the announcement or burst report, or of the site of a part; 0 for the other kinds. */
  readonly reporter: number;
}

type OpenAccount = { -readonly [K in keyof ReplicationAccount]: ReplicationAccount[K] };

/** A proactive replica that no client has used yet. */
export interface UnusedReplica {
  readonly account: ReplicationAccount;
  /** Chance of use when it was ordered. */
  readonly chance: number;
  readonly size: number;
  /** The replica is not evicted before this time, s. */
  readonly protectedUntil: number;
}

interface PendingReplica extends UnusedReplica {
  readonly account: OpenAccount;
  size: number;
  protectedUntil: number;
}

export interface SavedAccounts {
  readonly accounts: readonly ReplicationAccount[];
  readonly unused: readonly (Omit<UnusedReplica, 'account'> & {
    readonly resource: number;
    /** Index in `accounts`. */
    readonly account: number;
  })[];
}

/**
 * Tracks whether proactive replicas are used before they are evicted. Each lowers the trust in its kind and each use
 * raises it, so that trust settles where `UNUSED` of the replicated bytes stay unused. Resources are numbered.
 *
 * Most kinds pay with the order, because they are used within seconds or never. A replica for demand may wait for hours
 * and still be right, so it pays when it is used or evicted.
 */
export class ReplicationAccounts {
  readonly #accounts = new Map<string, OpenAccount>();
  readonly #unused = new Map<number, PendingReplica>();
  readonly #counts = new Map<ReplicationKind, ReplicationCounts>();
  #meanSize = 0;

  /** Sum over all accounts of a kind. `trust` is their mean. */
  outcomeOf(kind: ReplicationKind): ReplicationOutcome {
    const accounts = [...this.#accounts.values()].filter((account) => account.kind === kind);
    const sum = (value: (account: ReplicationAccount) => number) =>
      accounts.reduce((total, account) => total + value(account), 0);
    return {
      copies: sum(({ copies }) => copies),
      bytes: sum(({ bytes }) => bytes),
      usedBytes: sum(({ usedBytes }) => usedBytes),
      evictedBytes: sum(({ evictedBytes }) => evictedBytes),
      trust: accounts.length === 0 ? FIRST_TRUST : sum(({ trust }) => trust) / accounts.length,
    };
  }

  countsOf(kind: ReplicationKind): ReplicationCounts {
    return this.#counts.get(kind) ?? { uses: 0, evictions: 0, savedMs: 0 };
  }

  /** Bytes of a kind that still wait for their first use. */
  unusedBytes(kind: ReplicationKind): number {
    let unused = 0;
    for (const account of this.#accounts.values())
      if (account.kind === kind) unused += account.bytes - account.usedBytes - account.evictedBytes;
    return unused;
  }

  /** Number of unused replicas of a kind without a reporter. All those of earlier runs count as unused. */
  unusedReplicas(kind: ReplicationKind): number {
    return (this.#accounts.get(`${kind} 0`)?.copies ?? 0) - this.countsOf(kind).uses;
  }

  /** Whether clients have used less than half of the bytes of a kind without a reporter. */
  isMostlyUnused(kind: ReplicationKind): boolean {
    const { bytes = 0, usedBytes = 0 } = this.#accounts.get(`${kind} 0`) ?? {};
    return usedBytes < bytes / 2;
  }

  trustIn(kind: ReplicationKind, reporter = 0): number {
    return this.#accounts.get(`${kind} ${reporter}`)?.trust ?? FIRST_TRUST;
  }

  get(resource: number): UnusedReplica | undefined {
    return this.#unused.get(resource);
  }

  /** Records a replication order. `size` is 0 if it is not known yet. */
  add(
    resource: number,
    { kind, reporter, chance }: Pick<ReplicationAccount, 'kind' | 'reporter'> & Pick<UnusedReplica, 'chance'>,
    size: number,
    protectedUntil: number,
  ): void {
    this.evicted(resource);
    const account = this.#open(kind, reporter);
    if (!paysLater(account)) this.#adjustTrust(account, size, -STEP);
    this.#book(account, 1, size);
    this.#unused.set(resource, { account, chance, size, protectedUntil });
  }

  /** Records that an ordered replica was stored. */
  arrived(resource: number, size: number, protectedUntil: number): void {
    const copy = this.#unused.get(resource);
    if (!copy) return;
    this.#resize(copy, size);
    copy.protectedUntil = protectedUntil;
  }

  /** Records that a replication failed, and restores the trust that it cost. */
  cancelled(resource: number): void {
    const copy = this.#unused.get(resource);
    if (!copy) return;
    this.#unused.delete(resource);
    if (!paysLater(copy.account)) this.#adjustTrust(copy.account, copy.size, STEP);
    this.#book(copy.account, -1, -copy.size);
  }

  /** Records a client's request. Returns the replica if this was its first use. */
  used(resource: number, size: number): UnusedReplica | undefined {
    const copy = this.#unused.get(resource);
    if (!copy) return undefined;
    this.#unused.delete(resource);
    // Never shrink the size here: clients request only the head of a sliced file, whose replica is larger.
    this.#resize(copy, Math.max(size, copy.size));
    copy.account.usedBytes += copy.size;
    this.#count(copy.account.kind, 'uses');
    this.#adjustTrust(copy.account, copy.size, STEP / (1 - UNUSED) - (paysLater(copy.account) ? STEP : 0));
    return copy;
  }

  /** Records that the first use of a proactive replica has saved a miss of `ms`. */
  saved({ account }: UnusedReplica, ms: number): void {
    this.#count(account.kind, 'savedMs', ms);
  }

  /**
   * Raises the trust in `reporter`, because a client requested a resource that it announced but that was not
   * replicated.
   */
  missed(kind: ReplicationKind, reporter: number, size: number): void {
    this.#adjustTrust(this.#open(kind, reporter), size, STEP / (1 - UNUSED));
  }

  /**
   * Records that a purge has removed a replica, which says nothing about trust. Returns the replica if it was unused.
   */
  purged(resource: number): UnusedReplica | undefined {
    return this.#lose(resource);
  }

  evicted(resource: number): void {
    const copy = this.#lose(resource);
    if (!copy) return;
    const { account, size } = copy;
    if (paysLater(account)) this.#adjustTrust(account, size, -STEP);
    // Lower the trust further while more bytes were evicted than used. Accounts of reporters have a limit of their own.
    if (account.reporter === 0 && account.evictedBytes > account.usedBytes)
      this.#adjustTrust(account, size, -OVER_LIMIT_STEP);
  }

  /** All accounts, and the unused replicas with the index of their account. */
  save(): SavedAccounts {
    const accounts = [...this.#accounts.values()];
    const unused = [...this.#unused].map(([resource, { account, chance, size, protectedUntil }]) => ({
      resource,
      account: accounts.indexOf(account),
      chance,
      size,
      protectedUntil,
    }));
    return { accounts, unused };
  }

  restore({ accounts, unused }: SavedAccounts): void {
    const opened = accounts.map((account) =>
      Object.assign(this.#open(account.kind, account.reporter), account),
    );
    for (const { resource, account: place, ...copy } of unused) {
      const account = opened[place];
      if (account) this.#unused.set(resource, { account, ...copy });
    }
  }

  #lose(resource: number): PendingReplica | undefined {
    const copy = this.#unused.get(resource);
    if (!copy) return undefined;
    this.#unused.delete(resource);
    copy.account.evictedBytes += copy.size;
    this.#count(copy.account.kind, 'evictions');
    return copy;
  }

  #count(kind: ReplicationKind, field: keyof ReplicationCounts, amount = 1): void {
    const counts = this.countsOf(kind);
    this.#counts.set(kind, { ...counts, [field]: counts[field] + amount });
  }

  #open(kind: ReplicationKind, reporter: number): OpenAccount {
    return this.#accounts.getOrInsertComputed(`${kind} ${reporter}`, () => ({
      kind,
      reporter,
      ...NEW_ACCOUNT,
    }));
  }

  #book(account: OpenAccount, copies: number, bytes: number): void {
    account.copies += copies;
    account.bytes += bytes;
  }

  #resize(copy: PendingReplica, size: number): void {
    this.#book(copy.account, 0, size - copy.size);
    copy.size = size;
  }

  #adjustTrust(account: OpenAccount, size: number, step: number): void {
    // Keep no trust for warming or forecasts. Forecasts use `ForecastCredit`, which also learns without replicas.
    if (isWarming(account.kind) || account.kind === 'forecast') return;
    if (account.kind === 'announcement' && account.reporter === FILM_STARTS) return;
    if (size > 0) this.#meanSize += (size - this.#meanSize) * (this.#meanSize === 0 ? 1 : SIZE_STEP);
    // The size of an announced resource is unknown until it is replicated, so assume the mean.
    const bySize = size > 0 ? Math.min(SIZE_FACTOR_MAX, size / this.#meanSize) : 1;
    const factor = PART_FACTORS[account.kind] ?? bySize;
    account.trust = Math.min(1, Math.max(TRUST_MIN, account.trust * Math.exp(step * factor)));
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    for (const copy of this.#unused.values()) copy.protectedUntil = Math.min(copy.protectedUntil, now);
  }
}
