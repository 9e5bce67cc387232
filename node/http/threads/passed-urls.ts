import { lasts } from '../../../protocol/core/clock-steps.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Lane } from '../admission/lane.ts';
import type { ChangeCounters } from './change-counters.ts';

const SLOTS = 2 ** 18;
const OFFSETS: Readonly<Record<Lane, number>> = { anonymous: 0, personal: 1, signed: 2, authorized: 3 };

export const passedMemory = (): Uint32Array => new Uint32Array(new SharedArrayBuffer(8 * SLOTS));

/**
 * The resources whose last response could not be stored (hit-for-pass), in shared memory. Only the main thread writes. A
 * slot has a digest of the resource and its counters, so any change ends it, and the Unix second at which it expires.
 * Each lane has its own slot, so that the private preview of an editor does not let the requests of guests pass the cache.
 */
export class PassedUrls {
  readonly #words: Uint32Array;
  readonly #changes: ChangeCounters;

  constructor(memory: Uint32Array, changes: ChangeCounters) {
    this.#words = memory;
    this.#changes = changes;
  }

  add(key16: Key16, lane: Lane, untilMs: number): void {
    const slot = slotOf(key16, lane);
    Atomics.store(this.#words, slot, this.#digestOf(key16));
    Atomics.store(this.#words, slot + 1, Math.floor(untilMs / 1000));
  }

  has(key16: Key16, lane: Lane, nowMs: number): boolean {
    const slot = slotOf(key16, lane);
    return (
      lasts(1000 * Atomics.load(this.#words, slot + 1), 0, nowMs) &&
      Atomics.load(this.#words, slot) === this.#digestOf(key16)
    );
  }

  #digestOf(key16: Key16): number {
    return hash32(key16, this.#changes.snapshot([key16], key16).sum);
  }
}

const slotOf = (key16: Key16, lane: Lane): number => 2 * ((tagOf(key16) + OFFSETS[lane]) % SLOTS);
