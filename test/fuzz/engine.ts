import { getHeapStatistics } from 'node:v8';
import { PresageError } from '../../protocol/core/errors.ts';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { Mutation } from './mutation.ts';
import type { Target } from './target.ts';

/** Limit on a decoder's processor time: a base, plus an amount per KiB of input. Normal times are over 100 times shorter. */
const TIME_MS = 50;
const TIME_MS_PER_KIB = 4;
/** Allocation limit of a decoder: a base, plus an amount per byte of input. */
const HEAP_BYTES = 8 << 20;
const HEAP_BYTES_PER_BYTE = 500;
/** Number of repeated measurements after a limit is exceeded, to rule out compilation and garbage collection. */
const MEASURED_AGAIN = 7;

export interface Finding {
  readonly target: string;
  readonly what: string;
  /** The first 4 KiB of the input, in hex. */
  readonly input: string;
  readonly bytes: number;
}

export interface Report {
  readonly target: string;
  readonly inputs: number;
  /** Number of inputs that were decoded. */
  readonly accepted: number;
  /** Number of rejected inputs, by error code. */
  readonly refused: Readonly<Record<string, number>>;
  /** Number of distinct outcomes, a rough measure of coverage. */
  readonly outcomes: number;
  readonly slowestMs: number;
  readonly findings: readonly Finding[];
}

export interface FuzzOptions {
  readonly inputs: number;
  readonly seed: number;
  /** Whether slow inputs count as findings. Default: true. */
  readonly isTimed?: boolean;
  /** Called with each input before it is decoded, to identify one that makes the decoder hang. */
  readonly begin?: (input: Uint8Array) => void;
}

/** Number of findings after which fuzzing of a target stops. */
const FINDINGS_MAX = 5;

type Outcome = { readonly signature: string; readonly code: string | undefined; readonly failure?: string };

function hash(text: string): number {
  let sum = 0x811c9dc5;
  for (const char of text) sum = Math.imul(sum ^ char.charCodeAt(0), 0x01000193);
  return sum >>> 0;
}

async function attempt(target: Target, input: Uint8Array): Promise<Outcome> {
  try {
    const result = target.run(input);
    const value = result instanceof Promise ? await result : result;
    return { signature: typeof value === 'string' ? `= ${value.slice(0, 60)}` : '=', code: undefined };
  } catch (error) {
    if (error instanceof PresageError) {
      if (error.code === 'INTERNAL')
        return { signature: '!', code: undefined, failure: `INTERNAL: ${error.message}` };
      return {
        signature: `${error.code} ${error.message.replace(/[\d"'`].*/, '')}`.slice(0, 120),
        code: error.code,
      };
    }
    const stack = error instanceof Error ? (error.stack ?? error.message) : String(error);
    return { signature: '!', code: undefined, failure: stack.split('\n').slice(0, 4).join(' ') };
  }
}

/** Repeats an input with stack traces, which workers turn off. */
async function tracedFailure(target: Target, input: Uint8Array): Promise<string | undefined> {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 6;
  const { failure } = await attempt(target, input);
  Error.stackTraceLimit = stackTraceLimit;
  return failure;
}

/** Processor time of this thread, ms. Unlike the time on a clock, it does not grow while other processes run. */
function processorMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

const heapBytes = (): number => {
  const { used_heap_size: heap, external_memory: external } = getHeapStatistics();
  return heap + external;
};

/** Returns the minimum time and the median allocation of several runs. */
async function measure(target: Target, input: Uint8Array): Promise<{ tookMs: number; bytes: number }> {
  let tookMs = Number.POSITIVE_INFINITY;
  const grew: number[] = [];
  for (let again = 0; again < MEASURED_AGAIN; again += 1) {
    const heap = heapBytes();
    const startedAt = processorMs();
    await attempt(target, input);
    tookMs = Math.min(tookMs, processorMs() - startedAt);
    grew.push(heapBytes() - heap);
  }
  grew.sort((a, b) => a - b);
  return { tookMs, bytes: grew[grew.length >> 1]! };
}

/**
 * Feeds a decoder `inputs` inputs derived from `seed`. It must return or throw a `PresageError`, within limits on time
 * and allocation. Inputs with a new outcome are kept for further mutation.
 */
export async function fuzz(target: Target, options: FuzzOptions): Promise<Report> {
  const mutation = new Mutation(target, seededRandom((options.seed ^ hash(target.name)) >>> 0));
  const outcomes = new Set<string>();
  const refused: Record<string, number> = {};
  const findings: Finding[] = [];
  let accepted = 0;
  let slowestMs = 0;
  let inputs = 0;
  const found = (what: string, input: Uint8Array) => {
    const hex = Buffer.from(input.subarray(0, 4_096)).toString('hex');
    findings.push({ target: target.name, what, input: hex, bytes: input.length });
  };
  for (; inputs < options.inputs && findings.length < FINDINGS_MAX; inputs += 1) {
    const input = inputs < target.seeds.length ? target.seeds[inputs]! : mutation.next();
    options.begin?.(input);
    const heap = heapBytes();
    const startedAt = processorMs();
    const { signature, code, failure } = await attempt(target, input);
    const tookMs = processorMs() - startedAt;
    const heapGrew = heapBytes() - heap;
    if (failure !== undefined) found((await tracedFailure(target, input)) ?? failure, input);
    else if (code === undefined) accepted += 1;
    else refused[code] = (refused[code] ?? 0) + 1;
    if (!outcomes.has(signature) && outcomes.size < 4_096) {
      outcomes.add(signature);
      mutation.keep(input);
    }
    const timeLimit =
      options.isTimed === false
        ? Number.POSITIVE_INFINITY
        : TIME_MS + (TIME_MS_PER_KIB * input.length) / 1024;
    const heapLimit = HEAP_BYTES + HEAP_BYTES_PER_BYTE * input.length;
    if (tookMs > timeLimit || heapGrew > heapLimit) {
      const least = await measure(target, input);
      if (least.tookMs > timeLimit) found(`takes ${Math.round(least.tookMs)} ms`, input);
      if (least.bytes > heapLimit) found(`allocates ${least.bytes} bytes`, input);
      slowestMs = Math.max(slowestMs, least.tookMs);
    } else slowestMs = Math.max(slowestMs, tookMs);
  }
  return {
    target: target.name,
    inputs,
    accepted,
    refused,
    outcomes: outcomes.size,
    slowestMs: Math.round(slowestMs * 10) / 10,
    findings,
  };
}
