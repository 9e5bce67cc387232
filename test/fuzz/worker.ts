import { writeFileSync } from 'node:fs';
import { fuzz, type Report } from './engine.ts';
import { TARGETS } from './targets.ts';

/** A job for a worker process. Workers isolate the fuzzer from decoders that hang or exhaust memory. */
export interface WorkerRequest {
  readonly target: string;
  readonly inputs: number;
  readonly seed: number;
  /** Writes each input from number `from` on to `file` before decoding it, to capture one that kills the process. */
  readonly trace?: { readonly from: number; readonly file: string };
}
export type WorkerReport =
  { readonly type: 'progress'; readonly inputs: number } | { readonly type: 'done'; readonly report: Report };

const PROGRESS_EVERY = 1_000;

const say = (word: WorkerReport) => process.send?.(word);
process.on('message', async ({ target, inputs, seed, trace }: WorkerRequest) => {
  // A stack trace costs more than most inputs. The engine repeats a failure with one.
  Error.stackTraceLimit = 0;
  let count = 0;
  const begin = (input: Uint8Array) => {
    if (count % PROGRESS_EVERY === 0) say({ type: 'progress', inputs: count });
    if (trace && count >= trace.from) writeFileSync(trace.file, input);
    count += 1;
  };
  const one = TARGETS.find(({ name }) => name === target);
  const report = await fuzz(one!, { inputs, seed, begin });
  say({ type: 'done', report });
});
// Some targets leave listeners open.
process.on('disconnect', () => process.exit());
