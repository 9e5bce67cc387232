import * as v from 'valibot';
import { predictSeries } from '../../forecasting/series/prediction.ts';
import { VALUES_MAX } from '../../forecasting/series/series.ts';
import { codeOf, PresageError } from '../../protocol/errors.ts';
import { linesOf } from '../ingest/lines.ts';
import { systemClock } from '../platform/clock.ts';

/** Maximum length of a line, bytes. It allows for `VALUES_MAX` values at full precision. */
const LINE_BYTES_MAX = 4 << 20;
const DAY_S = 86_400;
const WEEK_S = 7 * DAY_S;
/** Maximum length of an inferred season, steps. A week has 2,016 steps of five minutes. */
const SEASON_MAX = 2_100;
/** Minimum interval between progress updates, ms. */
const PROGRESS_MS = 200;

const LINE = v.object({
  id: v.union([v.pipe(v.string(), v.maxLength(1024)), v.number()]),
  start: v.pipe(
    v.string(),
    v.check((text) => Number.isFinite(Date.parse(text)), 'must be an ISO 8601 time'),
  ),
  step: v.pipe(
    v.number(),
    v.check((step) => step > 0 && step <= 366 * DAY_S, 'must be seconds above 0'),
  ),
  values: v.pipe(v.array(v.nullable(v.number())), v.maxLength(VALUES_MAX)),
});

export interface PredictOptions {
  /** Number of steps to forecast. */
  readonly horizon: number;
  /** Lengths of seasons, steps. If empty, they are inferred from the step. */
  readonly seasons: readonly number[];
  /** Coverage of the interval in percent. */
  readonly level: number;
}

/**
 * `presage predict`: reads series as NDJSON and writes their forecasts as NDJSON, in order and one at a time. Reports a
 * line that it cannot read with its number and skips it; the exit code is then 1. Shows progress on `errorOutput` if
 * that is a terminal.
 */
export async function predict(
  options: PredictOptions,
  input: AsyncIterable<Uint8Array>,
  output: NodeJS.WritableStream,
  errorOutput: NodeJS.WritableStream,
): Promise<number> {
  const progress = progressLine(errorOutput);
  let bad = 0;
  const complain = (where: string, error: unknown) => {
    bad++;
    progress.clear();
    errorOutput.write(`${where}: ${error instanceof Error ? error.message : String(error)}\n`);
  };
  let number = 0;
  try {
    for await (const lines of linesOf(input, LINE_BYTES_MAX)) {
      for (const line of lines) {
        number++;
        if (line?.trim() === '') continue;
        let answer: string;
        try {
          if (line === undefined)
            throw new PresageError('INPUT_MALFORMED', `more than ${LINE_BYTES_MAX} bytes`);
          answer = forecastLine(line, options);
        } catch (error) {
          complain(`${codeOf(error, 'INPUT_MALFORMED')} line ${number}`, error);
          continue;
        }
        await new Promise<void>((resolve, reject) => {
          output.write(answer, (error) => (error ? reject(error) : resolve()));
        });
        progress.show();
      }
    }
  } catch (error) {
    // EPIPE means that the reader has exited, so a message would only confuse.
    if ((error as NodeJS.ErrnoException).code === 'EPIPE') bad++;
    else complain(codeOf(error), error);
  }
  progress.clear();
  return bad > 0 ? 1 : 0;
}

/** Returns the output line for one input line. Throws `INPUT_MALFORMED`. */
function forecastLine(text: string, { horizon, level, seasons }: PredictOptions): string {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    throw new PresageError('INPUT_MALFORMED', 'not JSON');
  }
  const result = v.safeParse(LINE, value, { abortEarly: true });
  if (!result.success) {
    const [issue] = result.issues;
    const path = issue.path?.map((item) => String(item.key)).join('.') ?? '';
    throw new PresageError('INPUT_MALFORMED', `${path}${path && ': '}${issue.message}`);
  }
  const { id, start, step, values } = result.output;
  const { model, mean, lower, upper } = predictSeries(
    {
      id: String(id),
      startMs: Date.parse(start),
      stepMs: step * 1000,
      values: Float64Array.from(values, (item) => item ?? Number.NaN),
    },
    {
      horizon,
      level: level > 1 ? level / 100 : level,
      seasons: seasons.length > 0 ? seasons : seasonsOf(step),
    },
  );
  const rows = { mean: rounded(mean), lower: rounded(lower), upper: rounded(upper) };
  return `${JSON.stringify({ id, model, ...rows })}\n`;
}

/** Returns the lengths of a day and a week in steps, if they are whole numbers from 2 to `SEASON_MAX`. */
function seasonsOf(step: number): number[] {
  return [DAY_S / step, WEEK_S / step].filter(
    (season) => Number.isInteger(season) && season >= 2 && season <= SEASON_MAX,
  );
}

/** Rounds to six significant digits, which cuts the output to a third. Further digits are noise. */
const rounded = (row: Float64Array): number[] => Array.from(row, (value) => Number(value.toPrecision(6)));

function progressLine(errorOutput: NodeJS.WritableStream) {
  const terminal = (errorOutput as Partial<NodeJS.WriteStream>).isTTY === true;
  const started = systemClock.monotonic();
  let count = 0;
  let shownAt = Number.NEGATIVE_INFINITY;
  let shown = false;
  return {
    show(): void {
      count++;
      const now = systemClock.monotonic();
      if (!terminal || now - shownAt < PROGRESS_MS) return;
      shownAt = now;
      shown = true;
      const rate = Math.round((1000 * count) / Math.max(1, now - started));
      errorOutput.write(`\r\u001b[K${count} series, ${rate} per second`);
    },
    clear(): void {
      if (shown) errorOutput.write('\r\u001b[K');
      shown = false;
    },
  };
}
