import * as v from 'valibot';
import {
  type Figures,
  figuresOf,
  type PopReport,
  popReport1,
} from '../../../protocol/admin/monitoring/messages.ts';
import type { PopId } from '../../../protocol/core/ids.ts';

/** The state of a PoP that survives a restart of this one. Times are Unix ms. */
export const savedMember = v.object({
  isUp: v.boolean(),
  since: v.number(),
  /** Saved in version 1, which all releases read. The problems in a saved report are never shown. */
  report: v.optional(popReport1),
  lastOutage: v.optional(v.object({ from: v.number(), to: v.number() })),
});
export type SavedMember = v.InferOutput<typeof savedMember>;

/** Maximum number of reports of one PoP that wait for the history. */
const UNTAKEN_MAX = 8;

export interface MonitoredPop extends SavedMember {
  /** Until this time, the PoP counts as up even without a connection. */
  upUntil: number;
  /** Until this time, its report is current. */
  currentUntil: number;
}

/** Tracks which PoPs are up. In large clusters, most PoPs have no direct connection, so recent reports count too. */
export class MonitoredPops {
  readonly #members = new Map<PopId, MonitoredPop>();
  /** The rates that each PoP has reported since the last `takeRates`. */
  readonly #untaken = new Map<PopId, Figures[]>();
  readonly #changed: (pop: PopId, member: MonitoredPop | undefined) => void;

  /** `changed` is called when a PoP is lost or returns, and without a member when it is removed. */
  constructor(changed: (pop: PopId, member: MonitoredPop | undefined) => void) {
    this.#changed = changed;
  }

  get all(): ReadonlyMap<PopId, Readonly<MonitoredPop>> {
    return this.#members;
  }

  /** Adds a PoP. If it was up, it has until `upUntil` to connect. */
  add(pop: PopId, saved: SavedMember, upUntil: number): void {
    this.#members.set(pop, { ...saved, upUntil: saved.isUp ? upUntil : 0, currentUntil: 0 });
  }

  reported(pop: PopId, report: PopReport, until: number): void {
    const member = this.#members.get(pop);
    if (!member) return;
    Object.assign(member, { report, upUntil: until, currentUntil: until });
    this.#untaken.set(pop, [...(this.#untaken.get(pop) ?? []), report.rates].slice(-UNTAKEN_MAX));
  }

  /**
   * Returns the mean rates of each PoP since the last call. The rounds of PoPs drift, so the newest report alone would
   * miss what only the one before it counted.
   */
  takeRates(now: number): Map<PopId, Figures> {
    const means = new Map<PopId, Figures>();
    for (const [pop, { report, currentUntil }] of this.#members) {
      if (!report || now >= currentUntil) continue;
      const all = this.#untaken.get(pop) ?? [report.rates];
      means.set(
        pop,
        figuresOf((name) => all.reduce((sum, rates) => sum + rates[name], 0) / all.length),
      );
    }
    this.#untaken.clear();
    return means;
  }

  /** Stops counting earlier reports as a sign of life. */
  disconnected(pop: PopId): void {
    Object.assign(this.#members.get(pop) ?? {}, { upUntil: 0, currentUntil: 0 });
  }

  /** Adds and removes PoPs, and finds out which are lost. A new PoP has `maxWaitMs` to connect. */
  update(known: ReadonlySet<PopId>, connected: ReadonlySet<PopId>, now: number, maxWaitMs: number): void {
    for (const pop of known)
      if (!this.#members.has(pop)) this.add(pop, { isUp: true, since: now }, now + maxWaitMs);
    for (const [pop, member] of this.#members) {
      const isUp = connected.has(pop) || now < member.upUntil;
      if (!known.has(pop)) {
        this.#members.delete(pop);
        this.#changed(pop, undefined);
      } else if (isUp !== member.isUp) {
        if (isUp) member.lastOutage = { from: member.since, to: now };
        this.#changed(pop, Object.assign(member, { isUp, since: now }));
      }
    }
  }
}
