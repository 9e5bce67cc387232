import { randomInt } from 'node:crypto';
import { basename } from 'node:path';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import { readLogFile } from '../../ingest/logs/log-reader.ts';
import { type CommandIo, jsonText } from '../../platform/terminal.ts';
import type { Load } from './load/load.ts';
import { nullLoad } from './load/null.ts';
import { PLACES } from './load/places.ts';
import { replayLoad } from './load/replay.ts';
import { zipfLoad } from './load/zipf.ts';
import { promises } from './report/promises.ts';
import { type RunOptions, report } from './report/report.ts';
import { details, summary } from './report/text.ts';
import { View } from './report/view.ts';
import { DemoRun } from './run.ts';

export interface DemoOptions {
  /** Request log to replay: combined, tab-separated or JSON lines. */
  readonly log?: string;
  /** Generated load, if there is no log; `zipf` by default. */
  readonly load?: 'zipf' | 'null';
  /** Ratio of demand time to real time. By default, the load takes at most `LOAD_SECONDS`. */
  readonly speed?: number;
  /** Number of PoPs, 5 by default. */
  readonly pops?: number;
  /** Disables consensus, for comparison: every PoP plans from its own forecasts. */
  readonly ownForecasts?: boolean;
  /** Random by default. The report includes the seed. */
  readonly seed?: number;
  /** Whether to keep the data and logs of the PoPs. They are always kept if the demo fails. */
  readonly keep?: boolean;
  readonly verbose?: boolean;
  readonly json: boolean;
}

/** Exit codes. */
const HELD = 0;
const BROKEN = 1;
const INTERRUPTED = 130;
/** With SIGHUP, closing the terminal stops the demo like Ctrl-C. */
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

const DEFAULT_POPS = 5;
/** Duration of the null load, ms of demand time. */
const NULL_LOAD_MS = 8 * 3_600_000;
/** Default limit for the duration of the load, real seconds. Startup and the drills add about 15 s. */
const LOAD_SECONDS = 110;
/** Maximum duration of the load, real seconds. */
const MAX_LOAD_SECONDS = 225;
/** Length of an epoch at real speed, and its minimum at higher speeds, real ms. */
const EPOCH_MS = 10_000;
const EPOCH_MIN_MS = 1_000;
/** Storage of each PoP as a share of all requested files, and its minimum. */
const STORAGE_SHARE = 0.25;
const STORAGE_MIN_MIB = 8;
const MIB = 2 ** 20;

/**
 * Runs a cluster of real daemons on this machine under a generated or replayed load. Writes the report to standard
 * output and progress to standard error. Returns the exit code, which is 0 only if every promise held.
 */
export async function demo(options: DemoOptions, io: Pick<CommandIo, 'stdout' | 'stderr'>): Promise<number> {
  const settings = await runOptions(options);
  const interrupted = new AbortController();
  const interrupt = () => interrupted.abort(new PresageError('CANCELLED'));
  for (const signal of SIGNALS) process.on(signal, interrupt);
  const run = new DemoRun(settings, { signal: interrupted.signal, view: new View(io.stderr) });
  const abandon = () => run.abandon();
  process.on('exit', abandon);
  let code = BROKEN;
  try {
    const facts = report(await run.findings());
    const verdicts = promises(facts);
    const held = verdicts.every((one) => one.held);
    if (options.json) io.stdout.write(`${jsonText({ ...facts, promises: verdicts, held })}\n`);
    else {
      if (options.verbose) io.stdout.write(`\n${details(facts, verdicts)}\n`);
      io.stdout.write(`\n${summary(facts, verdicts)}\n`);
    }
    code = held ? HELD : BROKEN;
  } catch (error) {
    if (interrupted.signal.aborted) code = INTERRUPTED;
    else io.stderr.write(`The demo failed: ${describe(error)}\n`);
  } finally {
    const keep = options.keep === true || code === BROKEN;
    await run.end({ keep });
    for (const signal of SIGNALS) process.off(signal, interrupt);
    process.off('exit', abandon);
    if (keep && run.directory !== undefined) {
      io.stderr.write(`Data and logs of the PoPs are kept in ${run.directory}\n`);
    }
  }
  return code;
}

async function runOptions(options: DemoOptions): Promise<RunOptions> {
  const { seed = randomInt(2 ** 31), pops = DEFAULT_POPS } = options;
  const whole = await makeLoad(options, seed, pops);
  const speed = options.speed ?? Math.ceil((whole.end - whole.start) / 1000 / LOAD_SECONDS);
  const load = withinTime(whole, speed);
  const paths = new Set(load.requests.map(({ path }) => path));
  const bytes = [...paths].reduce((sum, path) => sum + (load.files.get(path)?.size ?? 0), 0);
  return {
    load,
    seed,
    speed,
    pops,
    storageBytes: MIB * Math.max(STORAGE_MIN_MIB, Math.round((STORAGE_SHARE * bytes) / MIB)),
    epochMs: Math.max(EPOCH_MIN_MS, Math.round(EPOCH_MS / speed)),
    planning: options.ownForecasts ? 'own' : 'agreed',
  };
}

async function makeLoad(options: DemoOptions, seed: number, pops: number): Promise<Load> {
  const regions = Math.min(pops, PLACES.length);
  if (options.log !== undefined) {
    let malformed = 0;
    const load = await replayLoad(
      logEntries(options.log, () => {
        malformed += 1;
      }),
      { regions, name: basename(options.log) },
    );
    return malformed === 0 ? load : { ...load, skipped: { ...load.skipped, 'not readable': malformed } };
  }
  const generated = { seed, start: Date.now(), regions };
  return options.load === 'null' ? nullLoad({ ...generated, durationMs: NULL_LOAD_MS }) : zipfLoad(generated);
}

async function* logEntries(file: string, malformed: () => void) {
  for await (const batch of readLogFile(file, { malformed })) yield* batch;
}

/** Truncates a load to `MAX_LOAD_SECONDS`, and counts the remaining requests as skipped. */
function withinTime(load: Load, speed: number): Load {
  const end = Math.min(load.end, load.start + MAX_LOAD_SECONDS * 1000 * speed);
  const requests = load.requests.filter(({ at }) => at < end);
  if (requests.length === 0)
    throw new PresageError('INPUT_MALFORMED', 'the log has no request that can be replayed');
  const late = load.requests.length - requests.length;
  return late === 0
    ? load
    : { ...load, end, requests, skipped: { ...load.skipped, 'after the end of the demo': late } };
}

function describe(error: unknown): string {
  const { code, message, remedy } = coded(error);
  return `${code}: ${message}. ${remedy}`;
}
