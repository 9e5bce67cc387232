import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** Bytes of traffic after which the young generation is collected. That takes about a millisecond. */
const TRAFFIC_BYTES = 4 * 1024 * 1024;

type Collect = (options: { type: 'minor' | 'major'; flavor?: 'last-resort' }) => void;

let collect: Collect | undefined;
let trafficBytes = 0;

function collector(): Collect {
  // `--expose-gc` only affects contexts that are created after it is set.
  if (!collect) setFlagsFromString('--expose-gc');
  collect ??= runInNewContext('gc') as Collect;
  return collect;
}

/** Collects all garbage, and returns free pages to the operating system. */
export function collectGarbage(): void {
  collector()({ type: 'major', flavor: 'last-resort' });
}

/**
 * Counts bytes that have passed through buffers which nobody can reuse, such as those of libp2p. Buffers take little heap,
 * so V8 would let dozens of megabytes pile up, and then collect the whole heap.
 */
export function leftGarbage(bytes: number): void {
  trafficBytes += bytes;
  if (trafficBytes < TRAFFIC_BYTES) return;
  trafficBytes = 0;
  collector()({ type: 'minor' });
}
