import { hash } from 'node:crypto';
import * as v from 'valibot';
import type { Key16, PopId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import type { Value } from '../../core/wire/packing.ts';
import { key16, rows, siteId, uint } from '../../core/wire/schemas.ts';
import type { SiteScopes } from './scopes.ts';

// Reported writes. No PoP knows all that the others store, and a purge for every write would be too much, because beacons
// are writes too. So a PoP tells its peers the key16s that were written through it without a purge. A peer that stores an
// older response ends it, and the others have done one look-up.
//
// A PoP whose database fails cannot purge, and the report of a URL does not cover a folder. So it also reports the whole
// site, which its peers then purge softly. Their purges are durable, and reach it again if it dies and forgets its writes.

/** Maximum number of writes in a call. */
export const REPORTED_WRITES = 2_048;
/** Maximum number of writes that are kept for absent peers. */
export const LOGGED_WRITES = 65_536;

const reportedWrite = record({
  site: siteId,
  key16,
  soft: v.boolean(),
  /** Real ms since the write, so that no clocks are compared. */
  ageMs: uint(),
});
export type ReportedWrite = Value<typeof reportedWrite>;

/** Returns the key16 by which a whole site is reported. No URL has it, so older releases ignore that report. */
export const key16OfSite = ({ all }: SiteScopes): Key16 => all.scope as Key16;

/** Time for which no PoP fetches a URL by itself after a session has written it, demand ms. */
export const SESSION_WRITE_MS = 3_600_000;

/** Returns the key16 by which it is reported that a session has written a URL. No URL has it either. */
export const key16OfSession = (key16: Key16): Key16 =>
  hash('sha256', `session ${key16}`).slice(0, 32) as Key16;

/** Reports the writes of clients for which the caller has issued no purge. */
export const WRITES_PROTOCOL = streamProtocol({
  name: 'writes',
  id: '/presage/writes/1',
  concurrency: 2,
  request: messageCodec('writes', rows(reportedWrite, REPORTED_WRITES)),
  /** Whether the writes were taken. Otherwise they came too fast, and are sent again. */
  reply: messageCodec('writes reply', v.boolean()),
});

/** `at` is monotonic ms. */
export type LoggedWrite = Omit<ReportedWrite, 'ageMs'> & { readonly at: number; readonly position: number };

/** Learns of the changes that must outlive the process. */
export interface WriteLogWatcher {
  added(write: LoggedWrite): void;
  dropped(write: LoggedWrite): void;
  told(peer: PopId, position: number): void;
}

/** The writes that some member has not been told of yet, in order. */
export class WriteLog {
  readonly #writes: LoggedWrite[];
  /** Position of the first of them. */
  #first: number;
  /** Writes since the last `flush`. Those to one URL are merged. */
  readonly #recent = new Map<Key16, LoggedWrite>();
  readonly #positions: Map<PopId, number>;
  readonly #watcher: WriteLogWatcher;

  /** Continues the log of an earlier run. If some of its writes are lost, a peer may get the earlier ones twice. */
  constructor(writes: LoggedWrite[], positions: Map<PopId, number>, end: number, watcher: WriteLogWatcher) {
    this.#writes = writes;
    this.#first = end - writes.length;
    this.#positions = positions;
    this.#watcher = watcher;
  }

  /** The writes up to the last `flush`. */
  get writes(): readonly LoggedWrite[] {
    return this.#writes;
  }

  /** Position of the next write. */
  get end(): number {
    return this.#first + this.size;
  }

  get size(): number {
    return this.#writes.length + this.#recent.size;
  }

  add(write: Omit<LoggedWrite, 'position'>): void {
    const earlier = this.#recent.get(write.key16);
    const soft = write.soft && earlier?.soft !== false;
    const merged = { ...write, soft, position: earlier?.position ?? this.end };
    this.#recent.set(write.key16, merged);
    if (soft !== earlier?.soft) this.#watcher.added(merged);
  }

  /** Takes in the recent writes, and drops what all `members` have. Returns how many more had to be dropped for room. */
  flush(members: readonly PopId[]): number {
    for (const write of this.#recent.values()) this.#writes.push(write);
    this.#recent.clear();
    const { length } = this.#writes;
    const told = Math.min(length, ...members.map((pop) => this.#indexOf(pop)));
    const dropped = Math.max(told, length - LOGGED_WRITES);
    for (const write of this.#writes.splice(0, dropped)) this.#watcher.dropped(write);
    this.#first += dropped;
    return dropped - told;
  }

  /** Returns the next writes for a peer. Call `told` when it has taken them. */
  next(peer: PopId, now: number): { readonly writes: ReportedWrite[]; told(): void } {
    const index = this.#indexOf(peer);
    const writes = this.#writes
      .slice(index, index + REPORTED_WRITES)
      .map(({ site, key16, soft, at }) => ({ site, key16, soft, ageMs: Math.floor(now - at) }));
    const end = this.#first + index + writes.length;
    const told = (): void => {
      this.#positions.set(peer, end);
      this.#watcher.told(peer, end);
    };
    return { writes, told };
  }

  #indexOf(peer: PopId): number {
    return Math.max(0, (this.#positions.get(peer) ?? 0) - this.#first);
  }
}
