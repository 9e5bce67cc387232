import { META } from '../../../actors/services/storage/meta.ts';
import type { DecidedMember } from '../../../protocol/consensus/decision/participant.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import type { Gossip } from '../../../protocol/core/ports/gossip.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import type { Puller } from '../../p2p/replication/puller.ts';
import type { MetricsRegistry } from '../../platform/metrics.ts';

// Some faults leave no state behind. A damaged response is fetched again, and a full mailbox drops a message. Only a
// counter rises, so each rise is a problem for a while. An idle disk shows nothing at all, so it gets a small write.

/** Time for which a fault is reported after it was last seen, real ms. */
export const INCIDENT_MS = 120_000;
/** Time for which PoPs may have different rules while a charter spreads, real ms. */
const CHANGE_MS = 30_000;
/** Further decisions and real time for which a member may be left out, as while it catches up after a start. */
const ABSENCE = { decisions: 2, ms: 45_000 };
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
  readonly puller: Pick<Puller, 'unproven' | 'watchdog'>;
  readonly store: { readonly database: Database };
  nameOf(pop: PopId): string | undefined;
}

/** The recent faults of this PoP, and of the peers that have sent it invalid messages. Times are monotonic ms. */
export class Incidents {
  readonly #parts: Needs;
  readonly #seen = new Map<
    string,
    { readonly found: Problem; readonly count: number; readonly at: number; readonly countsFrom: number }
  >();
  #write = { startedAt: Number.NEGATIVE_INFINITY, isPending: false };
  /** The connected members that the last decision has left out, as they were first seen. */
  #absent = new Map<PopId, { readonly missed: number; readonly at: number }>();
  #slowWrites = 0;
  #failedWrites = 0;

  constructor(parts: Needs) {
    this.#parts = parts;
  }

  /** Call it at regular intervals. It does not wait for the disk. */
  async sample(): Promise<void> {
    const { gossip, metrics, nameOf, puller } = this.#parts;
    const errors = (code: string) => metrics.value('errors_total', { code });
    const lost = (await metrics.value('blobs_lost_total')) + (await metrics.value('replicas_lost_total'));
    this.#note(DAMAGED, lost + (await errors('STORE_CORRUPT')));
    this.#note(UNWRITABLE, this.#failedWrites + (await errors('STORE_IO')));
    this.#note(DROPPED, await metrics.value('mailbox_overflow_total'));
    this.#note(RESTARTED, await metrics.value('actor_restarts_total'));
    const blame = (counts: Iterable<readonly [PopId, number]>, deed: string, graceMs = 0): void => {
      for (const [pop, count] of counts) {
        const name = nameOf(pop);
        if (name) this.#note(misbehavior(name, deed), count, graceMs);
      }
    };
    blame(gossip.rejections ?? [], 'has sent invalid messages');
    blame(puller.watchdog.garbled, 'has sent damaged replicas');
    blame(puller.unproven, 'keeps offering replicas that are forged, or signed under other rules', CHANGE_MS);
    void this.#testDisk();
  }

  *problems(): Iterable<Problem> {
    const now = this.#parts.clock.monotonic();
    for (const { found, at, countsFrom } of this.#seen.values())
      if (at >= countsFrom && now - at < INCIDENT_MS) yield found;
    const hangs = this.#write.isPending && now - this.#write.startedAt > WRITES.everyMs;
    if (hangs || this.#slowWrites >= WRITES.slowMax) yield SLOW;
  }

  /** Yields the members that decisions keep leaving out. What one has missed before it was connected does not count. */
  *absentees(connected: readonly DecidedMember[]): Iterable<Problem> {
    const at = this.#parts.clock.monotonic();
    const before = this.#absent;
    this.#absent = new Map();
    for (const { pop, name, missed } of connected.filter((member) => member.missed > 0)) {
      const known = before.get(pop);
      const first = known && known.missed <= missed ? known : { missed, at };
      this.#absent.set(pop, first);
      if (missed - first.missed >= ABSENCE.decisions && at - first.at >= ABSENCE.ms)
        yield misbehavior(name, 'is connected, but takes no part in decisions');
    }
  }

  /** With `graceMs`, a fault counts only if it goes on for that long, without a pause of that length. */
  #note(found: Problem, count: number, graceMs = 0): void {
    const last = this.#seen.get(found.what);
    if (count <= (last?.count ?? 0)) return;
    const at = this.#parts.clock.monotonic();
    const countsFrom = last && at - last.at < graceMs ? last.countsFrom : at + graceMs;
    this.#seen.set(found.what, { found, count, at, countsFrom });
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
