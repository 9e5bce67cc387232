import * as v from 'valibot';
import { parseDuration } from '../../core/durations.ts';

const REQUESTS_MAX = 1_000_000;
const PERIOD_MS = { min: 1_000, max: 86_400_000 };
const EXPECTED = `expected 1 to ${REQUESTS_MAX} requests in a time of up to a day, such as "10/s", "600/m" or "5/30s"`;

/** Whose requests count together: those of an address, of a client network, or all that the rule matches. */
const SCOPES = ['client', 'network', 'rule'] as const;

/** The value of the setting `rate`. */
export interface RuleRate {
  readonly requests: number;
  readonly periodMs: number;
  /** Requests that may come at once after a pause. */
  readonly burst: number;
  readonly by: (typeof SCOPES)[number];
}

/** Reads a text such as `10/s`. Returns undefined if it is not a rate. */
function limitOf(text: string): Pick<RuleRate, 'requests' | 'periodMs'> | undefined {
  const [, count, amount, unit] = /^(\d{1,7}) ?\/ ?(\d{0,5})([smhd])$/.exec(text) ?? [];
  if (unit === undefined) return undefined;
  const [requests, periodMs] = [Number(count), parseDuration((amount || '1') + unit)];
  const isValid =
    requests >= 1 && requests <= REQUESTS_MAX && periodMs >= PERIOD_MS.min && periodMs <= PERIOD_MS.max;
  return isValid ? { requests, periodMs } : undefined;
}

const limit = v.pipe(
  v.string(EXPECTED),
  v.rawTransform(({ dataset, addIssue, NEVER }) => {
    const read = limitOf(dataset.value);
    if (!read) addIssue({ message: EXPECTED });
    return read ?? NEVER;
  }),
);

const BURST = `expected a whole number from 1 to ${REQUESTS_MAX}`;
const table = v.strictObject({
  limit,
  burst: v.exactOptional(
    v.pipe(v.number(BURST), v.integer(BURST), v.minValue(1, BURST), v.maxValue(REQUESTS_MAX, BURST)),
  ),
  by: v.exactOptional(v.picklist(SCOPES, 'expected "client", "network" or "rule"')),
});

const withDefaults = ({
  limit: read,
  burst = read.requests,
  by = 'client',
}: v.InferOutput<typeof table>): RuleRate => ({
  ...read,
  burst,
  by,
});

/** A limit, a table with one, or `false`, which exempts a request from later rules. */
export const rate: v.GenericSchema<unknown, RuleRate | false> = v.lazy((raw) => {
  if (raw === false) return v.literal(false);
  if (typeof raw === 'object' && !Array.isArray(raw)) return v.pipe(table, v.transform(withDefaults));
  return v.pipe(
    limit,
    v.transform((read) => withDefaults({ limit: read })),
  );
});
