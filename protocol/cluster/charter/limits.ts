import * as v from 'valibot';
import { parseDuration } from '../../core/durations.ts';
import { parseSize } from '../../core/sizes.ts';

const REQUESTS_MAX = 1_000_000;
const DAY_MS = 86_400_000;
/** Least speed, per second, and least volume, bytes. */
const BYTES_MIN = 1_000;

/** The settings that limit clients. For each of them, the first rule that holds for a request decides. */
export const LIMIT_NAMES = ['rate', 'speed', 'volume', 'concurrency'] as const;
export type LimitName = (typeof LIMIT_NAMES)[number];

/** Whose requests count together: those of an address, of a client network, or all that the rule matches. */
const SCOPES = ['client', 'network', 'rule'] as const;

export interface Scoped {
  readonly by: (typeof SCOPES)[number];
}

/** The value of the setting `rate`. */
export interface RuleRate extends Scoped {
  readonly requests: number;
  readonly periodMs: number;
  /** Requests that may come at once after a pause. */
  readonly burst: number;
}

/** The value of the setting `speed`. */
export interface RuleSpeed extends Scoped {
  readonly bytesPerSecond: number;
  /** Bytes that are sent at once after a pause. */
  readonly after: number;
}

/** The value of the setting `volume`. */
export interface RuleVolume extends Scoped {
  readonly bytes: number;
  readonly periodMs: number;
}

/** The value of the setting `concurrency`. */
export interface RuleConcurrency extends Scoped {
  readonly responses: number;
}

/** A text that `read` converts. It returns undefined for one that is not as `expected`. */
const textOf = <T>(expected: string, read: (text: string) => T | undefined) =>
  v.pipe(
    v.string(expected),
    v.rawTransform(({ dataset, addIssue, NEVER }) => {
      const value = read(dataset.value);
      if (value === undefined) addIssue({ message: expected });
      return value ?? NEVER;
    }),
  );

const count = (expected: string) =>
  v.pipe(
    v.number(expected),
    v.integer(expected),
    v.minValue(1, expected),
    v.maxValue(REQUESTS_MAX, expected),
  );

/** Splits a text such as `5/30s`. Returns undefined unless its period is from a second to `maxMs`. */
function perPeriod(text: string, maxMs: number): { amount: string; periodMs: number } | undefined {
  const [, amount = '', times, unit] = /^([^/]*[^/ ]) ?\/ ?(\d{0,5})([smhd])$/.exec(text) ?? [];
  const periodMs = unit === undefined ? 0 : parseDuration((times || '1') + unit);
  return periodMs >= 1_000 && periodMs <= maxMs ? { amount, periodMs } : undefined;
}

/** The unit must end with a capital B, because people mean bits by "8Mb/s". */
function bytesIn(text = ''): number | undefined {
  const isSize = /^(?:\d{1,15} ?B|\d{1,6}(?:\.\d{1,3})? ?[kKMG]i?B|\d{1,3}(?:\.\d{1,3})? ?Ti?B)$/.test(text);
  return isSize ? parseSize(text) : undefined;
}

const by = v.optional(v.picklist(SCOPES, 'expected "client", "network" or "rule"'), 'client');

/** A table, the `limit` of one alone, or `false`, which exempts a request from later rules. */
const limitSetting = <Table extends { readonly limit: unknown } & Scoped, Value>(
  table: v.GenericSchema<unknown, Table> & { readonly entries: { readonly limit: v.GenericSchema } },
  read: (table: Table) => Value,
): v.GenericSchema<unknown, Value | false> =>
  v.lazy((raw) => {
    if (raw === false) return v.literal(false);
    if (typeof raw === 'object' && !Array.isArray(raw)) return v.pipe(table, v.transform(read));
    return v.pipe(
      table.entries.limit,
      v.transform((limit) => read({ limit, by: 'client' } as Table)),
    );
  });

export const rate = limitSetting(
  v.strictObject({
    limit: textOf(
      `expected 1 to ${REQUESTS_MAX} requests in a time of up to a day, such as "10/s", "600/m" or "5/30s"`,
      (text) => {
        const { amount = '', periodMs = 0 } = perPeriod(text, DAY_MS) ?? {};
        const requests = /^\d{1,7}$/.test(amount) ? Number(amount) : 0;
        return requests >= 1 && requests <= REQUESTS_MAX ? { requests, periodMs } : undefined;
      },
    ),
    burst: v.exactOptional(count(`expected a whole number from 1 to ${REQUESTS_MAX}`)),
    by,
  }),
  ({ limit, burst = limit.requests, by }): RuleRate => ({ ...limit, burst, by }),
);

export const speed = limitSetting(
  v.strictObject({
    limit: textOf('expected bytes per second, at least 1kB, such as "500KiB/s" or "2MiB/s"', (text) => {
      const bytes = bytesIn(perPeriod(text, 1_000)?.amount) ?? 0;
      return bytes >= BYTES_MIN ? bytes : undefined;
    }),
    after: v.exactOptional(textOf('expected a size, such as "10MiB"', bytesIn)),
    by,
  }),
  ({ limit, after = 0, by }): RuleSpeed => ({ bytesPerSecond: limit, after, by }),
);

export const volume = limitSetting(
  v.strictObject({
    limit: textOf(
      'expected at least 1kB in a time of up to 31 days, such as "50GiB/d", "500MiB/10m" or "2TiB/30d"',
      (text) => {
        const { amount, periodMs = 0 } = perPeriod(text, 31 * DAY_MS) ?? {};
        const bytes = bytesIn(amount) ?? 0;
        return bytes >= BYTES_MIN ? { bytes, periodMs } : undefined;
      },
    ),
    by,
  }),
  ({ limit, by }): RuleVolume => ({ ...limit, by }),
);

export const concurrency = limitSetting(
  v.strictObject({ limit: count(`expected 1 to ${REQUESTS_MAX} responses, without quotes, such as 4`), by }),
  ({ limit, by }): RuleConcurrency => ({ responses: limit, by }),
);
