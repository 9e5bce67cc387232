import { crc32 } from 'node:zlib';
import type { Disk, DiskFile } from '../../../protocol/core/ports/disk.ts';

/** `CRC-32 (4) | mark (3 × 8)`. It fits into one sector, which a disk writes atomically. */
const RECORD_BYTES = 28;

/** Describes the state of a table after a write. */
export type Mark = readonly [number, number, bigint];

/**
 * A file outside the database with the last mark of a table. LevelDB silently drops a damaged end of its log, and the
 * remaining rows are consistent. Only a second record can reveal that loss.
 */
export class Witness {
  readonly #file: DiskFile;

  private constructor(file: DiskFile) {
    this.#file = file;
  }

  static async open(disk: Disk, name: 'batches' | 'notices' | 'votes'): Promise<Witness> {
    return new Witness(await disk.open(name));
  }

  /** Returns `undefined` if the file is new or damaged. */
  async read(): Promise<Mark | undefined> {
    const record = Buffer.alloc(RECORD_BYTES);
    await this.#file.read(record, 0);
    if (record.readUInt32BE(0) !== crc32(record.subarray(4))) return undefined;
    return [record.readDoubleBE(4), record.readDoubleBE(12), record.readBigUInt64BE(20)];
  }

  /** Resolves after fsync. Throws `STORE_*`. */
  async write(mark: Mark): Promise<void> {
    const record = Buffer.alloc(RECORD_BYTES);
    record.writeDoubleBE(mark[0], 4);
    record.writeDoubleBE(mark[1], 12);
    record.writeBigUInt64BE(mark[2], 20);
    record.writeUInt32BE(crc32(record.subarray(4)), 0);
    await this.#file.write(record, 0);
    await this.#file.sync();
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}
