import type { SimulatedPop } from '../../world/pop.ts';
import { Broken, type Checker, type Scene } from '../facts.ts';

/** Maximum number of large responses that a PoP mirrors concurrently. */
const LARGE_COPIES = 8;

/** Checks the budgets for disk space, mirroring bandwidth and speculative mirroring. */
export class BudgetChecker implements Checker {
  readonly name = 'budgets';
  readonly #scene: () => Scene;
  readonly #limits: { readonly diskBytes: number; readonly bytesPerSecond: number };
  readonly #mirrored = new Map<SimulatedPop, { at: number; size: number; speculative: boolean }[]>();
  bytes = 0;

  constructor(limits: { diskBytes: number; bytesPerSecond: number }, scene: () => Scene) {
    this.#limits = limits;
    this.#scene = scene;
  }

  mirrored(pop: SimulatedPop, size: number, source: 'plan' | 'speculative'): void {
    const { now } = this.#scene();
    const list = this.#mirrored.get(pop) ?? [];
    this.#mirrored.set(pop, list);
    list.push({ at: now, size, speculative: source === 'speculative' });
    this.bytes += size;
    const { bytesPerSecond } = this.#limits;
    // The token bucket holds one second of bandwidth, at least 1 MiB. Transfers count when they end, so those that were
    // in progress received most of their bytes earlier.
    const burst = Math.max(bytesPerSecond, 1 << 20);
    const sizes = list.map((one) => one.size).sort((a, b) => b - a);
    const inProgress = sizes.slice(0, LARGE_COPIES).reduce((sum, one) => sum + one, 0);
    this.#within(list, bytesPerSecond, burst + inProgress, `PoP ${pop.index} mirrors too fast`);
    const reported = list.filter((one) => one.speculative);
    this.#within(
      reported,
      bytesPerSecond / 10,
      bytesPerSecond + inProgress,
      `PoP ${pop.index} speculates too fast`,
    );
  }

  /** Checks that no interval ending now contains more bytes than the rate and one burst allow. */
  #within(list: readonly { at: number; size: number }[], rate: number, burst: number, what: string): void {
    let bytes = 0;
    const { now } = this.#scene();
    for (let at = list.length - 1; at >= 0; at -= 1) {
      const one = list[at]!;
      bytes += one.size;
      const allowed = (rate * (now - one.at)) / 1_000 + burst;
      if (bytes > allowed) throw new Broken(this.name, `${what}: ${bytes} bytes in ${now - one.at} ms`);
    }
  }

  started(pop: SimulatedPop): void {
    this.#mirrored.delete(pop);
  }

  sampled({ honest }: Scene): void {
    for (const pop of honest) {
      const held = pop.running?.store.blobs.usage().diskBytes ?? 0;
      if (held > this.#limits.diskBytes)
        throw new Broken(this.name, `PoP ${pop.index} holds ${held} bytes of ${this.#limits.diskBytes}`);
    }
  }
}
