import { crc32 } from 'node:zlib';
import type { Disk, DiskFile } from '../../protocol/ports/disk.ts';

/** `CRC-32 (4) | generation (8) | ownSeq (8) | ownSum (8)`. It fits into one sector, which a disk writes atomically. */
const RECORD_BYTES = 28;

/** The state of the notices in the database after a write. */
export interface Checkpoint {
  /** Number of writes so far. */
  readonly generation: number;
  /** This PoP's last sequence number. */
  readonly ownSeq: number;
  /** Exclusive or of the ids of this PoP's purges. */
  readonly ownSum: bigint;
}

/**
 * A file outside the database with the last checkpoint. LevelDB silently drops a damaged end of its log, and the
 * remaining rows are consistent. Only a second record can reveal that loss.
 */
export class Witness {
  readonly #file: DiskFile;

  private constructor(file: DiskFile) {
    this.#file = file;
  }

  static async open(disk: Disk): Promise<Witness> {
    return new Witness(await disk.open('notices'));
  }

  /** Returns `undefined` if the file is new or damaged. */
  async read(): Promise<Checkpoint | undefined> {
    const record = Buffer.alloc(RECORD_BYTES);
    await this.#file.read(record, 0);
    if (record.readUInt32BE(0) !== crc32(record.subarray(4))) return undefined;
    return {
      generation: record.readDoubleBE(4),
      ownSeq: record.readDoubleBE(12),
      ownSum: record.readBigUInt64BE(20),
    };
  }

  /** Resolves after fsync. Throws `STORE_*`. */
  async write({ generation, ownSeq, ownSum }: Checkpoint): Promise<void> {
    const record = Buffer.alloc(RECORD_BYTES);
    record.writeDoubleBE(generation, 4);
    record.writeDoubleBE(ownSeq, 12);
    record.writeBigUInt64BE(ownSum, 20);
    record.writeUInt32BE(crc32(record.subarray(4)), 0);
    await this.#file.write(record, 0);
    await this.#file.sync();
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}
