import { openSync } from 'node:fs';
import koffi from 'koffi';

const CLONE_NEWNET = 0x4000_0000;

const libc = koffi.load(null);

/** Returns a function of the C library that throws if it fails. */
export function systemCall(prototype: string): (...args: unknown[]) => void {
  const call = libc.func(prototype);
  return (...args) => {
    if (call(...args) < 0) throw new Error(`${prototype}: errno ${koffi.errno()}`);
  };
}

const unshare = systemCall('int unshare(int)');
const setns = systemCall('int setns(int, int)');
const openCurrent = (): number => openSync('/proc/thread-self/ns/net', 'r');
/** The namespace in which this thread usually is. */
let home: number | undefined;

/** A network namespace without a name. It ends with this process and the programs that were started in it. */
export class Namespace {
  readonly #inner: number;

  constructor() {
    home ??= openCurrent();
    unshare(CLONE_NEWNET);
    this.#inner = openCurrent();
    setns(home, CLONE_NEWNET);
  }

  /** The file by which `ip` finds the namespace. */
  get path(): string {
    return `/proc/${process.pid}/fd/${this.#inner}`;
  }

  /** Moves this thread into the namespace for good. */
  enter(): void {
    home = this.#inner;
    setns(home, CLONE_NEWNET);
  }

  /** Calls a synchronous function. The sockets and processes that it creates stay in the namespace. */
  within<T>(work: () => T): T {
    setns(this.#inner, CLONE_NEWNET);
    try {
      return work();
    } finally {
      setns(home, CLONE_NEWNET);
    }
  }
}
