import { randomInt } from 'node:crypto';
import { basename } from 'node:path';
import { coded, PresageError } from '../../protocol/errors.ts';
import { readLogFile } from '../ingest/log-reader.ts';
import { type CommandIo, processIo } from '../platform/terminal.ts';
import type { Load } from './load/load.ts';
import { nullLoad } from './load/null.ts';
import { PLACES } from './load/places.ts';
import { replayLoad } from './load/replay.ts';
import { zipfLoad } from './load/zipf.ts';
import { promises } from './report/promises.ts';
import { report } from './report/report.ts';
import { type Screen, text, View } from './report/view.ts';
import { Run } from './run.ts';

export interface DemoOptions {
  /** Request log to replay: combined, tab-separated or JSON lines. */
  readonly log?: string;
  /** Generated load, if there is no log; `zipf` by default. */
  readonly load?: 'zipf' | 'null';
  /** Ratio of demand time to real time. By default, the load takes two to three minutes. */
  readonly speed?: number;
  /** Number of PoPs, 5 by default. */
  readonly pops?: number;
  /** Disables agreement, for comparison: every PoP plans from its own forecasts. */
  readonly ownForecasts?: boolean;
  /** Random by default. The report includes the seed. */
  readonly seed?: number;
  /** Whether to keep the data and logs of the PoPs. They are always kept if the demo fails. */
  readonly keep?: boolean;
  readonly json: boolean;
}

/** Exit codes. */
const HELD = 0;
const BROKEN = 1;
const INTERRUPTED = 130;
/** With SIGHUP, closing the terminal stops the demo like Ctrl-C. */
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

const DEFAULT_POPS = 5;
const MAX_POPS = 16;
/** Duration of generated loads, in demand time. */
const GENERATED_HOURS = 8;
/** Default duration of the load, real seconds. Startup and the trials add about 25 s. */
const LOAD_SECONDS = { zipf: 160, null: 110, log: 190 } as const;
/** Maximum duration of the load, real seconds. */
const MAX_LOAD_SECONDS = 225;
/** Monday, 8:00 UTC: the day curve rises in America and falls in Asia within the run. */
const GENERATED_START = Date.UTC(2026, 0, 5, 8);
const HOUR_MS = 3_600_000;

/**
 * Runs a cluster of real daemons on this machine under a generated or replayed load. Writes the report to standard
 * output and progress to standard error. Returns the exit code, which is 0 only if every promise held.
 */
export async function demo(
  options: DemoOptions,
  io: Pick<CommandIo, 'stdout' | 'stderr'> = processIo(),
): Promise<number> {
  const seed = options.seed ?? randomInt(2 ** 31);
  const pops = options.pops ?? DEFAULT_POPS;
  if (!Number.isInteger(pops) || pops < 2 || pops > MAX_POPS) {
    throw new PresageError('CONFIG_INVALID', `--pops ${pops}: expected a whole number from 2 to ${MAX_POPS}`);
  }
  const load = await makeLoad(options, seed, pops);
  const speed = options.speed ?? speedFor(load);
  const limited = withinTime(load, speed);

  const interrupted = new AbortController();
  const interrupt = () => interrupted.abort(new PresageError('CANCELLED'));
  for (const signal of SIGNALS) process.on(signal, interrupt);
  const screen = screenOf(io.stderr);
  const view: View = new View({ screen, progress: () => run.progress() });
  const run = new Run(
    { load: limited, seed, speed, pops, agree: options.ownForecasts !== true },
    { signal: interrupted.signal, print: (line) => view.print(line) },
  );
  const abandon = () => run.abandon();
  process.on('exit', abandon);
  view.start();
  let code = BROKEN;
  try {
    const findings = await run.findings();
    view.stop();
    const facts = report(findings);
    const verdicts = promises(facts, findings);
    const held = verdicts.every((one) => one.held);
    io.stdout.write(
      `${options.json ? JSON.stringify({ ...facts, promises: verdicts, held }) : text(facts, verdicts)}\n`,
    );
    code = held ? HELD : BROKEN;
  } catch (error) {
    view.stop();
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
  const make = options.load === 'null' ? nullLoad : zipfLoad;
  return make({ seed, start: GENERATED_START, durationMs: GENERATED_HOURS * HOUR_MS, regions });
}

async function* logEntries(file: string, malformed: () => void) {
  for await (const batch of readLogFile(file, { malformed })) yield* batch;
}

/** Returns the lowest integer speed at which the load fits into `LOAD_SECONDS`. */
function speedFor(load: Load): number {
  return Math.max(1, Math.ceil((load.end - load.start) / 1000 / LOAD_SECONDS[load.name]));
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

function screenOf(stream: NodeJS.WritableStream & { isTTY?: boolean; columns?: number }): Screen {
  return {
    write: (line) => {
      stream.write(line);
    },
    isTTY: stream.isTTY === true,
    ...(stream.columns !== undefined && { columns: stream.columns }),
  };
}

function describe(error: unknown): string {
  const { code, message, remedy } = coded(error);
  return `${code}: ${message}. ${remedy}`;
}
