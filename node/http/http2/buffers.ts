import { addCount } from '../../../protocol/core/maps.ts';
import type { Limit } from '../../../protocol/core/ports/metrics.ts';
import type { Memory } from '../../platform/memory.ts';

/** Memory that one network may always hold, bytes: enough for a few browsers. */
const NETWORK_BYTES_MIN = 4 * 1024 * 1024;

/**
 * The memory for upload windows and unsent responses that the connections of a thread share. Each has a minimum without it.
 * Nothing is refused here: without room, a connection begins no further request until its client has read.
 */
export class Buffers {
  readonly memory: Memory;
  readonly #limit: Limit;
  readonly #ofNetworks = new Map<string, number>();
  #bytes = 0;

  constructor(limit: Limit, memory: Memory) {
    this.#limit = limit;
    this.memory = memory;
  }

  get isMemoryShort(): boolean {
    return this.memory.spareBytes <= 0;
  }

  get freeBytes(): number {
    return this.isMemoryShort ? 0 : Math.max(0, this.#limit.max - this.#bytes);
  }

  /** Whether the connections of a network have lost their minimum, because thousands of them could claim it. */
  isHoggedBy(network: string | undefined): boolean {
    const bytes = network === undefined ? 0 : (this.#ofNetworks.get(network) ?? 0);
    return bytes > Math.max(NETWORK_BYTES_MIN, this.#limit.max / 2);
  }

  /** A negative number releases bytes. */
  add(bytes: number, network?: string): void {
    if (this.freeBytes > 0 && bytes >= this.freeBytes) this.#limit.reject();
    this.#bytes += bytes;
    if (network !== undefined) addCount(this.#ofNetworks, network, bytes);
    this.#limit.record(this.#bytes);
  }
}
