import { addCount } from '../../protocol/core/maps.ts';

/** A request for a slot of a `FairQueue`. */
export interface SlotClaim {
  /** Lets the claim also wait in the line of another network, which needs the same response. */
  share(network: string): void;
  /** Leaves the queue, or frees the slot. May be called repeatedly. */
  release(): void;
}

/** Tells how many slots other threads hold, and tells them of those that this one takes or frees. */
export interface SharedSlots {
  add(slots: number): void;
  elsewhere(): number;
}

interface Entry {
  readonly granted: () => void;
  readonly lines: Set<string>;
  readonly share: number | undefined;
  /** The network that is charged for the slot. */
  holder: string | undefined;
}

/**
 * Shares slots between networks. Waiting networks take turns, and each may hold only as many slots as remain free: half
 * if it is alone, a third if there are two. So slow requests of one network leave room for a newcomer (dynamic
 * thresholds, Choudhury and Hahne 1998). A claim may state a fixed `share` instead. Any number of claims may wait.
 */
export class FairQueue {
  readonly #slots: number;
  readonly #shared: SharedSlots | undefined;
  readonly #held = new Map<string, number>();
  /** Waiting entries by network, in the order of their turns. */
  readonly #lines = new Map<string, Set<Entry>>();
  #active = 0;
  #waiting = 0;

  constructor(slots: number, shared?: SharedSlots) {
    this.#shared = shared;
    this.#slots = slots;
  }

  get active(): number {
    return this.#active;
  }

  get waiting(): number {
    return this.#waiting;
  }

  /** The most slots that one network holds. */
  get mostHeld(): number {
    return Math.max(0, ...this.#held.values());
  }

  hasSlotFor(network: string, share?: number): boolean {
    // Other threads wake no claim of this one, so they must never seem to hold all slots.
    const elsewhere = Math.min(this.#shared?.elsewhere() ?? 0, this.#slots >> 1);
    const free = this.#slots - this.#active - elsewhere;
    return free > 0 && (this.#held.get(network) ?? 0) < (share ?? free);
  }

  /** Returns a slot, or `undefined` if the network would have to wait. */
  take(network: string, share?: number): SlotClaim | undefined {
    return this.hasSlotFor(network, share) ? this.claim(network, () => undefined, share) : undefined;
  }

  /** Calls `granted` when the claim gets a slot, possibly immediately. */
  claim(network: string, granted: () => void, share?: number): SlotClaim {
    const entry: Entry = { granted, lines: new Set(), share, holder: undefined };
    this.#enter(entry, network);
    return {
      share: (other) => {
        if (entry.lines.size > 0) this.#enter(entry, other);
      },
      release: () => this.#release(entry),
    };
  }

  #enter(entry: Entry, network: string): void {
    if (this.hasSlotFor(network, entry.share)) {
      this.#grant(entry, network);
      return;
    }
    if (entry.lines.size === 0) this.#waiting += 1;
    entry.lines.add(network);
    this.#lines.set(network, (this.#lines.get(network) ?? new Set<Entry>()).add(entry));
  }

  #leaveLines(entry: Entry): void {
    if (entry.lines.size > 0) this.#waiting -= 1;
    for (const network of entry.lines) {
      const line = this.#lines.get(network);
      line?.delete(entry);
      if (line?.size === 0) this.#lines.delete(network);
    }
    entry.lines.clear();
  }

  #grant(entry: Entry, network: string): void {
    this.#leaveLines(entry);
    entry.holder = network;
    this.#charge(network, 1);
    entry.granted();
  }

  #release(entry: Entry): void {
    this.#leaveLines(entry);
    if (entry.holder === undefined) return;
    this.#charge(entry.holder, -1);
    entry.holder = undefined;
    for (const [network, line] of this.#lines) {
      if (this.#active === this.#slots) return;
      const [next] = line;
      if (!next || !this.hasSlotFor(network, next.share)) continue;
      // Move the network to the end of the round.
      this.#lines.delete(network);
      this.#lines.set(network, line);
      this.#grant(next, network);
    }
  }

  #charge(network: string, slots: number): void {
    addCount(this.#held, network, slots);
    this.#active += slots;
    this.#shared?.add(slots);
  }
}
