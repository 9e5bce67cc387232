import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Disk, DiskFile } from '../../../protocol/core/ports/disk.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import type { DiskConditions } from './database.ts';

const PAGE = 4_096;
/** A disk writes whole sectors, but a page may consist of old and new ones after a power failure. */
const SECTOR = 512;

/** Dependencies of the disk during one run of a PoP. */
export interface DiskWorld {
  readonly clock: Pick<Clock, 'after'>;
  readonly random: Random;
  readonly conditions: () => DiskConditions;
  /** Whether the disk refuses writes now. */
  readonly refuses?: () => boolean;
  readonly errorCode?: () => ErrorCode;
}

interface StoredFile {
  /** Current pages, including unsynced writes. */
  readonly pages: Map<number, Buffer>;
  length: number;
  /** Pages as they were before the writes that no fsync covers; undefined for pages that are new. */
  unsynced: Map<number, Buffer | undefined>;
}

/** Files on virtual time with exactly the guarantees of a file system. Synced data survives a crash. */
export class VirtualDisk {
  readonly #files = new Map<string, StoredFile>();
  #life = 0;

  open(world: DiskWorld): Disk {
    const life = ++this.#life;
    const wait = (share: number) =>
      new Promise<void>((resolve) => {
        const { minMs, maxMs } = world.conditions();
        const delayMs = share * (minMs + world.random.float() * (maxMs - minMs));
        world.clock.after(delayMs, () => life === this.#life && resolve());
      });
    const write = async (share: number) => {
      await wait(share);
      if (world.refuses?.())
        throw new PresageError(world.errorCode?.() ?? 'STORE_IO', 'simulated write error');
    };
    return {
      files: async () => new Map([...this.#files].map(([name, { length }]) => [name, length])),
      open: async (name) => {
        if (!this.#files.has(name)) {
          await write(1);
          this.#files.set(name, { pages: new Map(), length: 0, unsynced: new Map() });
        }
        return openFile(this.#files.get(name)!, wait, write);
      },
      remove: async (name) => {
        await write(1);
        this.#files.delete(name);
      },
    };
  }

  /** Simulates a crash. If the power fails too, each unsynced page may be old, new, or a mixture. */
  crash(random: Random, isPowerLost = true): void {
    this.#life += 1;
    if (!isPowerLost) return;
    for (const file of this.#files.values()) tearPages(file, random);
  }

  /** Takes the files of another disk, like a snapshot. */
  copy(from: VirtualDisk): void {
    for (const [name, { pages, length }] of from.#files)
      this.#files.set(name, { pages: new Map(pages), length, unsynced: new Map() });
  }

  /** Returns the written bytes of each file. */
  *dump(): Iterable<Uint8Array> {
    for (const { pages } of this.#files.values())
      yield Buffer.concat([...pages].sort(([a], [b]) => a - b).map(([, page]) => page));
  }

  /** Zeroes a page of a file, as if its writes had never reached the disk. */
  losePage(random: Random): void {
    const all = [...this.#files.values()].flatMap(({ pages }) =>
      [...pages.keys()].map((index) => ({ pages, index })),
    );
    const lost = all[Math.floor(random.float() * all.length)];
    lost?.pages.set(lost.index, Buffer.alloc(PAGE));
  }

  /** Flips a bit of a file. Returns false if there is none. */
  damage(random: Random, isWanted: (name: string) => boolean = () => true): boolean {
    const files = [...this.#files]
      .filter(([name, { pages }]) => pages.size > 0 && isWanted(name))
      .map(([, file]) => file);
    const file = files[Math.floor(random.float() * files.length)];
    if (!file) return false;
    const [index, page] = [...file.pages][Math.floor(random.float() * file.pages.size)]!;
    const damaged = Buffer.from(page);
    damaged[Math.floor(random.float() * PAGE)]! ^= 1;
    file.pages.set(index, damaged);
    return true;
  }
}

function openFile(
  file: StoredFile,
  wait: (share: number) => Promise<void>,
  write: (share: number) => Promise<void>,
): DiskFile {
  return {
    read: async (into, position) => {
      await wait(0.1);
      const { pages, length } = file;
      const end = Math.min(length, position + into.length);
      for (let at = position; at < end;) {
        const from = at % PAGE;
        const count = Math.min(PAGE - from, end - at);
        const page = pages.get(Math.floor(at / PAGE));
        if (page) into.set(page.subarray(from, from + count), at - position);
        else into.fill(0, at - position, at - position + count);
        at += count;
      }
      return Math.max(0, end - position);
    },
    write: async (pieces, position) => {
      const bytes = pieces instanceof Uint8Array ? pieces : Buffer.concat(pieces);
      for (let at = 0; at < bytes.length;) {
        const from = (position + at) % PAGE;
        const index = Math.floor((position + at) / PAGE);
        const before = file.pages.get(index);
        if (!file.unsynced.has(index)) file.unsynced.set(index, before);
        const page = Buffer.from(before ?? Buffer.alloc(PAGE));
        const count = Math.min(PAGE - from, bytes.length - at);
        page.set(bytes.subarray(at, at + count), from);
        file.pages.set(index, page);
        at += count;
      }
      // A crash during the write may leave any part of it.
      file.length = Math.max(file.length, position + bytes.length);
      await write(0.2);
    },
    sync: async () => {
      const synced = [...file.unsynced].map(([index]) => [index, file.pages.get(index)] as const);
      await write(1);
      for (const [index, page] of synced)
        if (file.pages.get(index) === page) file.unsynced.delete(index);
        else file.unsynced.set(index, page);
    },
    close: async () => undefined,
  };
}

/** Each page that no fsync covers is old, new, or a mixture. */
function tearPages(file: StoredFile, random: Random): void {
  for (const [index, before] of file.unsynced) {
    const survivors = Math.floor(random.float() * (PAGE / SECTOR + 1)) * SECTOR;
    const mixed = Buffer.from(before ?? Buffer.alloc(PAGE));
    mixed.set(file.pages.get(index)!.subarray(0, survivors));
    file.pages.set(index, mixed);
  }
  file.unsynced.clear();
}
