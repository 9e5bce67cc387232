/**
 * Estimates the resident memory that freed buffers have left in the allocator. New buffers reuse it, but the operating
 * system may never get it back. If it counted as used, a PoP would keep shedding load long after an attack.
 */
export class FreedBuffers {
  #peak = { bufferBytes: 0, nativeBytes: 0 };

  /** `nativeBytes` is the resident memory outside the JavaScript heap. It includes `bufferBytes`. */
  estimate(bufferBytes: number, nativeBytes: number): number {
    const freed = this.#peak.bufferBytes - bufferBytes;
    const returned = Math.max(0, this.#peak.nativeBytes - nativeBytes);
    if (freed <= returned) this.#peak = { bufferBytes, nativeBytes };
    return Math.max(0, freed - returned);
  }
}
