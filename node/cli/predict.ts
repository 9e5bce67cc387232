import * as v from 'valibot';
import { predictSeries } from '../../forecasting/series/prediction.ts';
import { VALUES_MAX } from '../../forecasting/series/series.ts';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import { parseTime } from '../ingest/logs/formats/time.ts';
import { linesOf } from '../ingest/logs/lines.ts';
import { systemClock } from '../platform/clock.ts';
import { jsonText } from '../platform/terminal.ts';

/** Maximum length of a line, bytes. It allows for `VALUES_MAX` values at full precision. */
const LINE_BYTES_MAX = 4 << 20;
const DAY_S = 86_400;
const WEEK_S = 7 * DAY_S;
/** Maximum length of an inferred season, steps. A week has 2,016 steps of five minutes. */
const SEASON_MAX = 2_100;
/** Minimum interval between progress updates, ms. */
const PROGRESS_MS = 200;
/** Significant digits in the output. They cut it to a third, and further digits are noise. */
const DIGITS = 6;

const VALUE = v.pipe(
  v.number(),
  v.minValue(0, 'must not be negative; write null for a missing value'),
  v.check(
    (value) => value === 0 || (value >= 1e-300 && value <= 1e300),
    'must be 0, or from 1e-300 to 1e300',
  ),
);
const LINE = v.object({
  id: v.union([
    v.pipe(v.string(), v.maxLength(1024)),
    v.pipe(
      v.number(),
      v.check((id) => Math.abs(id) <= Number.MAX_SAFE_INTEGER, 'has too many digits: put it in quotes'),
    ),
  ]),
  start: v.pipe(
    v.string(),
    v.check((text) => Number.isFinite(parseTime(text)), 'must be an ISO 8601 time'),
  ),
  step: v.pipe(
    v.number(),
    v.check((step) => step > 0 && step <= 366 * DAY_S, 'must be seconds above 0'),
  ),
  values: v.pipe(
    v.array(v.nullable(VALUE)),
    v.maxLength(VALUES_MAX),
    v.check((values) => values.length === 0 || values.some((value) => value !== null), 'all are missing'),
  ),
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
    for await (const lines of linesOf(input, 'written', LINE_BYTES_MAX)) {
      for (const line of lines) {
        number++;
        if (typeof line === 'string' && line.trim() === '') continue;
        let answer: string;
        try {
          if (typeof line !== 'string') throw new PresageError('INPUT_MALFORMED', line.fault);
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
      startMs: parseTime(start),
      stepMs: step * 1000,
      values: Float64Array.from(values, (item) => item ?? Number.NaN),
    },
    {
      horizon,
      level: level > 1 ? level / 100 : level,
      seasons: seasons.length > 0 ? seasons : seasonsOf(step),
    },
  );
  const rows = { mean: rounded(mean, 0), lower: rounded(lower, -1), upper: rounded(upper, 1) };
  return `${jsonText({ id, model, ...rows })}\n`;
}

/** Returns the lengths of a day and a week in steps, if they are whole numbers from 2 to `SEASON_MAX`. */
function seasonsOf(step: number): number[] {
  return [DAY_S / step, WEEK_S / step].filter(
    (season) => Number.isInteger(season) && season >= 2 && season <= SEASON_MAX,
  );
}

/** Rounds to `DIGITS` digits: down (−1), up (1) or to the nearest (0). Bounds that were rounded inward would be wrong. */
const rounded = (row: Float64Array, direction: number): number[] =>
  Array.from(row, (value) => {
    const nearest = Number(value.toPrecision(DIGITS));
    if (direction * (nearest - value) >= 0) return nearest;
    const lastDigit = 10 ** (Math.floor(Math.log10(value)) + 1 - DIGITS);
    return Number((nearest + direction * lastDigit).toPrecision(DIGITS));
  });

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
