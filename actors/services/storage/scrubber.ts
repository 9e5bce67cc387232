import { coded, codeOf } from '../../../protocol/core/errors.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import type { Blobs } from '../../../protocol/core/ports/blobs.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import type { Entries, ScannedBatch, ScannedEntry } from '../../../protocol/core/ports/entries.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { key16OfVariant, type VariantId } from '../../../protocol/replication/catalogue/versions.ts';
import { replicaOf } from './tables.ts';

/** Shortest time between two scrubs, real ms. */
const PAUSE_MS = 3_600_000;
/** Interval at which the regular scrub notes how far it is, and its delay after a restart, real ms. */
const PLACE_MS = 60_000;
const PLACE = 'scrub';

/** How a site's content may be stored here. */
export type StorageRule = 'plain' | 'encrypted' | 'forbidden';

export interface ScrubberDeps extends Pick<World, 'clock' | 'log'> {
  readonly entries: Entries;
  readonly blobs: Blobs;
  /** Keeps the place of the regular scrub, which takes days on a large store. */
  readonly meta: Table<number>;
  /** Rate at which the store is read. */
  readonly bytesPerSecond: number;
  readonly ruleOf: (site: SiteId) => StorageRule;
  isPurged(replica: Replica): boolean;
  drop(id: VariantId): Promise<void>;
  /** Stores a replica again, now that its site has become private. */
  encrypt(replica: Replica): Promise<void>;
  /** Fetches a resource again whose content is damaged. */
  refetch(key16: Key16): void;
}

export interface ScrubOptions {
  /** Whether the content of large responses is read too. */
  readonly readsBlobs: boolean;
  /** Read rate. Unlimited by default. */
  readonly bytesPerSecond?: number;
  readonly signal?: AbortSignal;
  /** See `ScanOptions`. */
  readonly after?: number;
  /** Called with the place up to which all is checked. */
  readonly reached?: (place: number) => void;
}

/** Numbers of replicas and bytes that a scrub read, and of replicas that it dropped, by reason. */
export interface ScrubReport {
  readonly replicas: number;
  readonly bytes: number;
  readonly purged: number;
  readonly forbidden: number;
  readonly damaged: number;
}

type Finding = 'purged' | 'forbidden' | 'damaged' | undefined;

/** Reads the whole store and drops replicas that are purged, damaged or no longer allowed on this PoP. */
export class Scrubber {
  readonly #deps: ScrubberDeps;
  #cancel: (() => void) | undefined;
  #isStopped = false;

  constructor(deps: ScrubberDeps) {
    this.#deps = deps;
    this.#cancel = deps.clock.after(PLACE_MS, async () => {
      const place = await deps.meta.get(PLACE).catch(() => undefined);
      this.#schedule(place ? 0 : PAUSE_MS - PLACE_MS, place);
    });
  }

  async scrub(options: ScrubOptions): Promise<ScrubReport> {
    const report = { replicas: 0, bytes: 0, purged: 0, forbidden: 0, damaged: 0 };
    for await (const batch of this.#deps.entries.scan(options)) {
      if (this.#isStopped || options.signal?.aborted) break;
      await this.#check(batch, options, report);
    }
    return report;
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel?.();
  }

  #schedule(delayMs: number, after = 0): void {
    if (this.#isStopped) return;
    const { clock, log, meta, bytesPerSecond } = this.#deps;
    let notedAt = Number.NEGATIVE_INFINITY;
    const reached = (place: number): void => {
      if (this.#isStopped || (place > 0 && clock.monotonic() < notedAt + PLACE_MS)) return;
      notedAt = clock.monotonic();
      meta.put(PLACE, place).catch(() => undefined);
    };
    this.#cancel = clock.after(delayMs, () => {
      this.scrub({ readsBlobs: true, bytesPerSecond, after, reached })
        .then(({ damaged }) => {
          if (damaged > 0) log.warn('some stored responses were damaged; check the disk', { damaged });
        })
        .catch((error: unknown) => log.error('the store cannot be scrubbed', { code: codeOf(error) }))
        .finally(() => {
          reached(0);
          this.#schedule(PAUSE_MS);
        });
    });
  }

  async #check(
    { entries, damaged, bytes }: ScannedBatch,
    { readsBlobs, bytesPerSecond, signal, reached }: ScrubOptions,
    report: { -readonly [K in keyof ScrubReport]: number },
  ): Promise<void> {
    const pace = async (read: number): Promise<void> => {
      report.bytes += read;
      if (bytesPerSecond) await sleep(this.#deps.clock, (1_000 * read) / bytesPerSecond);
    };
    for (const key of damaged) this.#deps.refetch(key16OfVariant(key));
    report.damaged += damaged.length;
    report.replicas += entries.length;
    const findings = entries.map(async (entry) => ({ entry, finding: await this.#inspect(entry) }));
    for (const { entry, finding } of await Promise.all(findings)) {
      if (finding) report[finding] += 1;
      const replica = readsBlobs && !finding ? replicaOf(entry, this.#deps.blobs) : undefined;
      if (this.#isStopped || signal?.aborted) return;
      // Pace after each blob, not only after the batch, whose records may refer to gigabytes of blobs.
      if (replica && !replica.body) {
        if (!(await this.#isReadable(replica))) report.damaged += 1;
        await pace(replica.size);
      }
      reached?.(entry.place);
    }
    await pace(bytes);
  }

  async #inspect(entry: ScannedEntry): Promise<Finding> {
    const { entries, blobs, ruleOf, isPurged, drop, encrypt, refetch } = this.#deps;
    const replica = replicaOf(entry, blobs);
    if (!replica) {
      if (!entries.isCurrent(entry)) return undefined;
      await drop(entry.key);
      refetch(key16OfVariant(entry.key));
      return 'damaged';
    }
    const rule = ruleOf(replica.site);
    const finding = rule === 'forbidden' ? rule : isPurged(replica) ? 'purged' : undefined;
    if (!entries.isCurrent(entry)) return undefined;
    if (finding) await drop(entry.key);
    else if (rule === 'encrypted' && !entry.isEncrypted) await encrypt(replica);
    return finding;
  }

  /** Reads a blob to the end. The blob store drops it if it is damaged. */
  async #isReadable({ key16, content }: Replica): Promise<boolean> {
    try {
      for await (const _ of this.#deps.blobs.read(content)) if (this.#isStopped) return true;
      return true;
    } catch (error) {
      // Abort if the disk hangs, or intact blobs would count as damaged and be fetched again.
      if (coded(error).data.hangs) throw error;
      this.#deps.refetch(key16);
      return false;
    }
  }
}
