import { pathOf } from '../large/origin.ts';
import { quantile, rounded } from '../statistics.ts';
import { Browsers } from './browsers.ts';

// The visitor of `bystander.ts`, in a process of its own. It asks for 200 hits a second, whatever the responses do.
// Each message names the files that it draws from, and is answered with the waits since the last one.

export interface Files {
  readonly size: number;
  readonly count: number;
}

/** The waits of the hits, ms, and the number of other responses. */
export interface Waits {
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
  readonly failed: number;
}

const INTERVAL_MS = 5;

const browsers = new Browsers(process.argv[2] ?? '', { connections: 100, networks: 100, first: 9 });
/** When each request that has no connection yet was due. */
const due: number[] = [];
const waits: number[] = [];
let failed = 0;
let files: Files | undefined;

async function visit({ size, count }: Files): Promise<void> {
  due.push(performance.now());
  for (let since = due.shift(); since !== undefined; since = due.shift()) {
    const status = await browsers.get(pathOf(size, Math.floor(Math.random() * count)));
    if (status === undefined) return void due.unshift(since);
    if (status === 200) waits.push(performance.now() - since);
    else failed += 1;
  }
}

setInterval(() => files && void visit(files), INTERVAL_MS);
process.on('disconnect', () => process.exit());
process.on('message', (next: Files) => {
  const at = (share: number) => rounded(quantile(waits, share));
  process.send?.({ p50: at(0.5), p99: at(0.99), max: at(1), failed } satisfies Waits);
  [files, waits.length, failed] = [next, 0, 0];
});
