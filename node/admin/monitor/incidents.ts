import { META } from '../../../actors/storage/meta.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import type { Gossip } from '../../../protocol/core/ports/gossip.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';

// Some faults leave no state behind. A damaged response is fetched again, and a full mailbox drops a message. Only a
// counter rises, so each rise is a problem for a while. An idle disk shows nothing at all, so it gets a small write.

/** Time for which a fault is reported after it was last seen, real ms. */
export const INCIDENT_MS = 120_000;
/** Interval between two test writes, the duration from which one is slow, and how many slow ones in a row count. */
const WRITES = { everyMs: 10_000, slowMs: 500, slowMax: 2 };

const DAMAGED = problem(
  'DATA_DAMAGED',
  'stored data was damaged',
  'check the disk, and run `presage store check`',
);
const UNWRITABLE = problem(
  'DISK_ERRORS',
  'the disk has failed to read or write',
  'check its free space, and the log',
);
const SLOW = problem(
  'DISK_SLOW',
  `small writes to the disk take over ${WRITES.slowMs} ms`,
  'check the disk and the load',
);
const DROPPED = problem(
  'WORK_DROPPED',
  'an internal queue has overflowed',
  'check the load, and `presage status --verbose`',
);
const RESTARTED = problem(
  'PART_RESTARTED',
  'a part of the daemon has failed and was restarted',
  'see the log',
);

interface Needs {
  readonly clock: Clock;
  readonly gossip: Pick<Gossip, 'rejections'>;
  readonly metrics: Pick<MetricsRegistry, 'value'>;
  readonly store: { readonly database: Database };
  nameOf(pop: PopId): string | undefined;
}

/** The recent faults of this PoP, and of the peers that have sent it invalid messages. Times are monotonic ms. */
export class Incidents {
  readonly #parts: Needs;
  readonly #seen = new Map<
    string,
    { readonly found: Problem; readonly count: number; readonly at: number }
  >();
  #write = { startedAt: Number.NEGATIVE_INFINITY, isPending: false };
  #slowWrites = 0;
  #failedWrites = 0;

  constructor(parts: Needs) {
    this.#parts = parts;
  }

  /** Call it at regular intervals. It does not wait for the disk. */
  async sample(): Promise<void> {
    const { gossip, metrics, nameOf } = this.#parts;
    const errors = (code: string) => metrics.value('errors_total', { code });
    const lost = (await metrics.value('blobs_lost_total')) + (await metrics.value('replicas_lost_total'));
    this.#note(DAMAGED, lost + (await errors('STORE_CORRUPT')));
    this.#note(UNWRITABLE, this.#failedWrites + (await errors('STORE_IO')));
    this.#note(DROPPED, await metrics.value('mailbox_overflow_total'));
    this.#note(RESTARTED, await metrics.value('actor_restarts_total'));
    for (const [pop, count] of gossip.rejections ?? []) {
      const name = nameOf(pop);
      if (name) this.#note(misbehavior(name, 'has sent invalid messages'), count);
    }
    void this.#testDisk();
  }

  *problems(): Iterable<Problem> {
    const now = this.#parts.clock.monotonic();
    for (const { found, at } of this.#seen.values()) if (now - at < INCIDENT_MS) yield found;
    const hangs = this.#write.isPending && now - this.#write.startedAt > WRITES.everyMs;
    if (hangs || this.#slowWrites >= WRITES.slowMax) yield SLOW;
  }

  #note(found: Problem, count: number): void {
    if (count > (this.#seen.get(found.what)?.count ?? 0))
      this.#seen.set(found.what, { found, count, at: this.#parts.clock.monotonic() });
  }

  async #testDisk(): Promise<void> {
    const { clock, store } = this.#parts;
    const startedAt = clock.monotonic();
    // The reserve of a full disk is for purges.
    if (
      this.#write.isPending ||
      startedAt - this.#write.startedAt < WRITES.everyMs ||
      store.database.isOnReserve
    )
      return;
    this.#write = { startedAt, isPending: true };
    try {
      await store.database.table(META).put('disk test', 1, { sync: true });
    } catch {
      this.#failedWrites += 1;
    }
    this.#write.isPending = false;
    this.#slowWrites = clock.monotonic() - startedAt > WRITES.slowMs ? this.#slowWrites + 1 : 0;
  }
}

export const misbehavior = (name: string, deed: string): Problem =>
  problem(
    'PEER_MISBEHAVES',
    `${name} ${deed}`,
    'check its clock, release and hardware; revoke it if it may be compromised',
    name,
  );
