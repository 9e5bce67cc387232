import { type FileHandle, open, readdir, readFile, rename, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import * as v from 'valibot';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { LINE_LENGTH_MAX, textOf } from './lines.ts';

// Follows an access log, like `tail -F` with a saved position. Hits at a cache in front of the PoP never reach Presage,
// so they are counted from its log. Lost or repeated lines would distort the demand.
//
// logrotate renames access.log to access.log.1, and nginx keeps writing to it until it reopens its logs. The next poll
// finds a new inode at the path. It reads both files, until the old one has been idle for `LINGER_MS`. With
// `copytruncate`, the inode stays, so the rotated file is found by its first bytes instead.
//
// - An incomplete last line waits for its newline, unless it fills the buffer.
// - Positions are saved after the lines are delivered, so a crash can repeat the lines of one poll.
// - A truncation, or a file that has disappeared during a restart, is reported as a gap.

/** Maximum number of reads per file and poll, so that a backlog cannot overflow the receiver. */
const READS_MAX = 16;
/** Time for which a rotated file is still read after its last line, ms. Its writer reopens the log with a delay. */
const LINGER_MS = 60_000;
const HEAD_BYTES = 128;

/** `head` has the first bytes of the file. They reveal that it was truncated, or that its inode was reused. */
const POSITION = v.object({ inode: v.number(), offset: v.pipe(v.number(), v.minValue(0)), head: v.string() });
/** Version of a position in the state file. Positions without one have version 1. */
const FORMAT = 1;
const SAVED = v.array(v.object({ format: v.optional(v.literal(FORMAT)), ...POSITION.entries }));
type Position = v.InferOutput<typeof POSITION>;

interface Followed extends Position {
  readonly handle: FileHandle;
  activeAt: number;
}

export interface FollowerDeps {
  readonly clock: Clock;
  /** A line that is too long arrives in pieces. */
  line(text: string): void;
  /** Reports that a file was truncated or removed, possibly with unread lines. */
  gap(): void;
}

/** Reads the lines that are appended to a log, across rotations and restarts. The very first run starts at its end. */
export class LogFollower {
  readonly #path: string;
  readonly #statePath: string;
  readonly #deps: FollowerDeps;
  readonly #buffer = Buffer.alloc(LINE_LENGTH_MAX);
  readonly #files = new Set<Followed>();
  /** Content of the state file; undefined before the first poll. */
  #saved: string | undefined;

  constructor(path: string, statePath: string, deps: FollowerDeps) {
    this.#path = path;
    this.#statePath = statePath;
    this.#deps = deps;
  }

  /** Delivers new lines, and saves the position. Throws if the log cannot be read. Calls must not overlap. */
  async poll(): Promise<void> {
    if (this.#saved === undefined) await this.#restore();
    try {
      const { ino } = await stat(this.#path);
      const current = [...this.#files].find(({ inode }) => inode === ino) ?? (await this.#open(this.#path));
      current.activeAt = this.#deps.clock.monotonic();
    } finally {
      for (const file of this.#files) await this.#read(file);
      await this.#save();
    }
  }

  async close(): Promise<void> {
    for (const file of this.#files) await this.#close(file);
  }

  async #restore(): Promise<void> {
    this.#saved = '';
    const positions = await readFile(this.#statePath, 'utf8')
      .then((text) => v.parse(SAVED, JSON.parse(text)))
      .catch(() => undefined);
    if (positions) {
      for (const position of positions) if (!(await this.#resume(position))) this.#deps.gap();
    } else {
      const file = await this.#open(this.#path);
      file.offset = (await file.handle.stat()).size;
    }
  }

  /** Continues in the log or a rotated file, if one has the head and, if given, the inode. */
  async #resume({ inode, offset, head }: Omit<Position, 'inode'> & Partial<Position>): Promise<boolean> {
    const directory = dirname(this.#path);
    for (const name of await readdir(directory).catch(() => [])) {
      if (!name.startsWith(basename(this.#path))) continue;
      const followed = [...this.#files].map((file) => file.inode);
      const file = await this.#open(join(directory, name)).catch(() => undefined);
      if (!file) continue;
      const isSame =
        inode === undefined ? (await headOf(file).catch(() => '')).startsWith(head) : inode === file.inode;
      if (isSame && !followed.includes(file.inode)) {
        Object.assign(file, { offset, head });
        return true;
      }
      await this.#close(file);
    }
    return false;
  }

  async #open(path: string): Promise<Followed> {
    const handle = await open(path);
    await using failing = new AsyncDisposableStack();
    failing.use(handle);
    const { ino: inode } = await handle.stat();
    failing.move();
    const file = { handle, inode, offset: 0, head: '', activeAt: this.#deps.clock.monotonic() };
    this.#files.add(file);
    return file;
  }

  #close(file: Followed): Promise<void> {
    this.#files.delete(file);
    return file.handle.close();
  }

  async #read(file: Followed): Promise<void> {
    const { clock, gap } = this.#deps;
    const head = await headOf(file);
    if (!head.startsWith(file.head) || (await file.handle.stat()).size < file.offset) {
      // The copy of logrotate's `copytruncate` has the unread lines, except those written while it was made.
      gap();
      await this.#resume({ offset: file.offset, head: file.head });
      file.offset = 0;
    }
    file.head = head;
    for (let reads = 0; reads < READS_MAX; reads++) {
      const { bytesRead } = await file.handle.read(this.#buffer, 0, LINE_LENGTH_MAX, file.offset);
      const consumed = this.#deliver(this.#buffer.subarray(0, bytesRead));
      if (consumed === 0) break;
      file.offset += consumed;
      file.activeAt = clock.monotonic();
    }
    // The last file stays open, or it would be read again from its start after an error that lasts long.
    if (this.#files.size > 1 && clock.monotonic() - file.activeAt > LINGER_MS) await this.#close(file);
  }

  /** Delivers the complete lines, and returns their size. */
  #deliver(bytes: Buffer): number {
    let from = 0;
    for (let end = bytes.indexOf('\n'); end >= 0; end = bytes.indexOf('\n', from)) {
      this.#deps.line(textOf(bytes.subarray(from, end)).trimEnd());
      from = end + 1;
    }
    if (from > 0 || bytes.length < LINE_LENGTH_MAX) return from;
    this.#deps.line(textOf(bytes));
    return bytes.length;
  }

  async #save(): Promise<void> {
    const state = JSON.stringify(
      [...this.#files].map(({ inode, offset, head }) => ({ format: FORMAT, inode, offset, head })),
    );
    if (state === this.#saved) return;
    await writeFile(`${this.#statePath}.new`, state, { mode: 0o600 });
    await rename(`${this.#statePath}.new`, this.#statePath);
    this.#saved = state;
  }
}

async function headOf({ handle }: Followed): Promise<string> {
  const { buffer, bytesRead } = await handle.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  return buffer.toString('latin1', 0, bytesRead);
}
