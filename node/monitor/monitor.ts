import * as v from 'valibot';
import { codeOf } from '../../protocol/errors.ts';
import type { Key16, PopId } from '../../protocol/ids.ts';
import { FULL_MESH } from '../../protocol/membership/topology.ts';
import {
  COPIES_PROTOCOL,
  type Figures,
  popReport,
  REPORT_TOPIC,
} from '../../protocol/monitoring/messages.ts';
import { TrafficHistory } from '../../protocol/monitoring/traffic-history.ts';
import type { PopEvent } from '../../protocol/ports/events.ts';
import type { History } from '../rpc/methods/history.ts';
import type { Overview } from '../rpc/methods/overview.ts';
import type { Spread } from '../rpc/methods/spread.ts';
import { popName } from '../rpc/results/names.ts';
import { Archive } from './archive.ts';
import { CopyLog } from './copy-log.ts';
import { Members } from './members.ts';
import type { Parts } from './parts.ts';
import { type PopState, popStates } from './pops.ts';
import { Reporter } from './reporter.ts';

/** Interval between two reports, real ms. It grows with the cluster, so that a PoP receives at most 5 per second. */
const INTERVAL_MS = 5_000;
const INTERVAL_PER_POP_MS = 200;
const FIRST_REPORT_MS = 2_000;
/** Number of intervals for which a report is current. */
const PATIENCE = 3;
const RECENT_MS = 15 * 60_000;

/**
 * Collects the state of the cluster for operators. Every PoP gossips a report and records the reports of all others, so
 * the history of a lost PoP stays available. The monitor is not an actor, because its failures must restart nothing.
 */
export class Monitor {
  readonly #parts: Parts;
  readonly #archive: Archive;
  readonly #reporter: Reporter;
  readonly #copies: CopyLog;
  readonly #members: Members;
  readonly #removed: PopId[] = [];
  readonly #loaded: Promise<void>;
  readonly #unsubscribe: (() => void)[];
  #history = new TrafficHistory();
  #recordedAt: number;
  #round: Promise<void>;
  #cancelTimer: (() => void) | undefined;

  constructor(parts: Parts) {
    const { clock, events, gossip, peers, store, streams } = parts;
    this.#parts = parts;
    this.#archive = new Archive(store.database);
    this.#reporter = new Reporter(parts);
    this.#copies = new CopyLog(parts);
    this.#members = new Members((pop, member) => {
      if (member)
        events.emit('peer', { pop, name: popName(parts, pop), state: member.isUp ? 'back' : 'lost' });
      else this.#removed.push(pop);
    });
    this.#recordedAt = clock.now();
    gossip.subscribe(REPORT_TOPIC, (author, report) => {
      this.#members.reported(author, report, clock.now() + this.#patienceMs);
      return { verdict: 'accept' };
    });
    streams.handle(COPIES_PROTOCOL, (_from, keys) => this.#describe(keys));
    this.#unsubscribe = [
      events.subscribe((event) => this.#copies.record(event as PopEvent)),
      peers.watch((pop, isUp) => {
        // In a larger cluster, connections also close when PoPs choose other neighbors.
        if (!isUp && this.#members.all.size <= FULL_MESH) this.#members.disconnected(pop);
        this.#updateMembers();
      }),
    ];
    // The daemon serves clients while the history loads.
    this.#loaded = this.#load().catch(this.#failed);
    this.#round = this.#loaded.then(() => this.#schedule(FIRST_REPORT_MS));
  }

  /** Returns when a PoP was first seen, was lost or came back, Unix ms. */
  since(pop: PopId): number | undefined {
    return this.#members.all.get(pop)?.since;
  }

  async history(pop: string | undefined, spanMs: number): Promise<History> {
    await this.#loaded;
    return this.#history.read(pop, spanMs, this.#recordedAt);
  }

  async overview(): Promise<Overview> {
    const { overviewOf } = await import('./overview.ts');
    return overviewOf(this.#parts, await this.#pops(), this.#history.requests(RECENT_MS, this.#recordedAt));
  }

  async spread(resource: string | undefined): Promise<Spread[]> {
    const { spreadOf } = await import('./spread.ts');
    return spreadOf(this.#parts, await this.#pops(), this.#describe, resource);
  }

  async close(): Promise<void> {
    for (const unsubscribe of this.#unsubscribe) unsubscribe();
    await this.#round;
    this.#cancelTimer?.();
  }

  get #intervalMs(): number {
    return Math.max(INTERVAL_MS, INTERVAL_PER_POP_MS * (this.#parts.network?.known().length ?? 0));
  }

  get #patienceMs(): number {
    return PATIENCE * this.#intervalMs;
  }

  readonly #describe = (keys: Key16[]) => Promise.all(keys.map((key16) => this.#copies.describe(key16)));

  readonly #failed = (error: unknown): void => {
    this.#parts.metrics.count('errors_total', { code: codeOf(error) });
    this.#parts.log.debug('monitoring failed', { error });
  };

  async #load(): Promise<void> {
    const upUntil = this.#parts.clock.now() + this.#patienceMs;
    for await (const [pop, member] of this.#archive.loadMembers()) this.#members.add(pop, member, upUntil);
    this.#updateMembers();
    this.#history = await this.#archive.loadHistory();
  }

  async #pops(): Promise<PopState[]> {
    await this.#loaded;
    this.#updateMembers();
    return popStates(this.#parts, this.#members.all);
  }

  #updateMembers(): void {
    const { clock, network, peers } = this.#parts;
    const known = new Set([peers.self, ...(network?.known() ?? [])]);
    const connected = new Set([...known].filter((pop) => pop === peers.self || network?.isLinked(pop)));
    this.#members.update(known, connected, Math.floor(clock.now()), this.#patienceMs);
  }

  #schedule(delayMs: number): void {
    this.#cancelTimer = this.#parts.clock.after(delayMs, () => {
      this.#round = this.#runRound();
    });
  }

  async #runRound(): Promise<void> {
    this.#updateMembers();
    await this.#report().catch(this.#failed);
    await this.#record().catch(this.#failed);
    this.#schedule(this.#intervalMs);
  }

  async #report(): Promise<void> {
    const { clock, gossip, peers } = this.#parts;
    const report = await this.#reporter.next(this.#copies.bursts());
    this.#members.reported(peers.self, report, clock.now() + this.#patienceMs);
    // Peers would penalize this PoP for a report that they reject, so it is validated first.
    await gossip.publish(REPORT_TOPIC, v.parse(popReport, report));
  }

  /** Adds the current rates to the history, and saves it. */
  async #record(): Promise<void> {
    const now = this.#parts.clock.now();
    const rates = new Map<string, Figures>();
    for (const [pop, { report, currentUntil }] of this.#members.all)
      if (report && now < currentUntil) rates.set(popName(this.#parts, pop), report.rates);
    // The clock may have jumped.
    const buckets = this.#history.add(Math.max(this.#recordedAt, now - this.#patienceMs), now, rates);
    this.#recordedAt = now;
    await this.#archive.save(buckets, this.#members.all, this.#removed.splice(0));
  }
}
