import * as v from 'valibot';
import { PresageError } from '../../../protocol/core/errors.ts';
import { readWritten } from '../../config/written-text.ts';

/** Maximum number of simulated PoPs. */
const POPS_MAX = 300;
const FILE_BYTES_MAX = 16 << 20;
/** Round trip between two networks in one place, and its increase up to the other side of the globe, ms. */
const LOCAL_MS = 20;
const HALF_GLOBE_MS = 220;
const CLIENT_MS = 5;
const THINK_MS = 30;
const MEGABITS = 200;

/** The simulated PoPs, and how far they are from each other, from their clients and from the origin. Times are ms. */
export interface Layout {
  readonly names: readonly string[];
  /** Round trips between the PoPs. */
  readonly distances: readonly (readonly number[])[];
  /** Round trip from clients to their PoP. */
  readonly clientMs: number;
  /** Time from a request of each PoP to the first byte of the origin. */
  readonly originMs: readonly number[];
  /** The part of `originMs` that the origin itself takes. The rest is the round trip. */
  readonly thinkMs: number;
  /** Bytes per second of one transfer from another PoP or from the origin, after its slow start. */
  readonly fetchRate: number;
  /** Time that Presage takes for a request beyond what an ordinary cache takes. Default: 0. */
  readonly workMs?: number;
  /** The PoPs of countries or top-level domains, in lower case. */
  readonly popOfCountry?: ReadonlyMap<string, number>;
}

const milliseconds = v.pipe(v.number(), v.minValue(0), v.maxValue(10_000));
const SCHEMA = v.object({
  pops: v.pipe(
    v.array(v.pipe(v.string(), v.minLength(1), v.maxLength(64))),
    v.minLength(1),
    v.maxLength(POPS_MAX),
  ),
  distances: v.array(v.array(milliseconds)),
  clientMs: v.optional(milliseconds, CLIENT_MS),
  originMs: v.optional(v.union([milliseconds, v.array(milliseconds)]), 200),
  thinkMs: v.optional(milliseconds, THINK_MS),
  workMs: v.optional(milliseconds, 0),
  megabits: v.optional(v.pipe(v.number(), v.minValue(0.001), v.maxValue(1e6)), MEGABITS),
  countries: v.optional(v.array(v.array(v.pipe(v.string(), v.toLowerCase())))),
});

const bytesPerSecond = (megabits: number): number => (megabits * 1e6) / 8;

/** Places `pops` PoPs evenly on a ring around the globe, and the origin near the first one. */
export function ringLayout(pops: number): Layout {
  const indices = Array.from({ length: pops }, (_, i) => i);
  const roundTripMs = (a: number, b: number) => {
    const apart = Math.min(Math.abs(a - b), pops - Math.abs(a - b));
    return Math.round(LOCAL_MS + (HALF_GLOBE_MS * 2 * apart) / pops);
  };
  return {
    names: indices.map((i) => `pop-${i + 1}`),
    distances: indices.map((a) => indices.map((b) => (a === b ? 0 : roundTripMs(a, b)))),
    clientMs: CLIENT_MS,
    originMs: indices.map((pop) => roundTripMs(0, pop) + THINK_MS),
    thinkMs: THINK_MS,
    fetchRate: bytesPerSecond(MEGABITS),
  };
}

/** Places `pops` PoPs, their clients and an origin that responds after `thinkMs` on one machine. */
export function localLayout(pops: number, thinkMs: number): Layout {
  const ring = ringLayout(pops);
  const distances = ring.distances.map((row) => row.map(() => 0));
  return { ...ring, distances, clientMs: 0, originMs: ring.originMs.map(() => thinkMs), thinkMs };
}

/** Reads `--pops`: a number, or a JSON file with the fields of `SCHEMA`. Throws `CONFIG_INVALID`. */
export async function readLayout(pops: string): Promise<Layout> {
  if (/^\d+$/.test(pops)) {
    const count = Number(pops);
    if (count < 1 || count > POPS_MAX) {
      throw new PresageError('CONFIG_INVALID', `--pops: ${pops}: expected 1 to ${POPS_MAX}`);
    }
    return ringLayout(count);
  }
  const invalid = (what: string, cause?: unknown) =>
    new PresageError('CONFIG_INVALID', `--pops: ${pops}: ${what}`, { file: pops }, cause);
  let value: unknown;
  try {
    value = JSON.parse(readWritten(pops, FILE_BYTES_MAX));
  } catch (error) {
    throw invalid(`neither a number nor a readable JSON file: ${(error as Error).message}`, error);
  }
  const parsed = v.safeParse(SCHEMA, value);
  if (!parsed.success) {
    const [issue] = parsed.issues;
    throw invalid(`${v.getDotPath(issue) ?? 'the file'}: ${issue.message}`);
  }
  const { pops: names, distances, clientMs, originMs, thinkMs, workMs, megabits, countries } = parsed.output;
  if (distances.length !== names.length || distances.some((row) => row.length !== names.length)) {
    throw invalid('distances must have a row and a column for each PoP');
  }
  if (Array.isArray(originMs) && originMs.length !== names.length)
    throw invalid('originMs must be one number, or have one for each PoP');
  if (countries && countries.length !== names.length)
    throw invalid('countries must have a list for each PoP');
  return {
    names,
    distances,
    clientMs,
    originMs: Array.isArray(originMs) ? originMs : names.map(() => originMs),
    thinkMs,
    workMs,
    fetchRate: bytesPerSecond(megabits),
    popOfCountry: new Map(countries?.flatMap((list, pop) => list.map((country) => [country, pop] as const))),
  };
}

/** Describes the distances in a sentence, because they decide the result. */
export function describeLayout({ distances, originMs }: Layout): string {
  const range = (values: readonly number[]) => {
    const sorted = values.map(Math.round).sort((a, b) => a - b);
    return `${[...new Set([sorted[0], sorted.at(-1)])].join(' to ')} ms`;
  };
  const between = distances.flatMap((row, pop) => row.filter((_, other) => other !== pop));
  const apart = between.length > 0 ? `, and the PoPs are ${range(between)} apart` : '';
  return `The origin's first byte takes ${range(originMs)}${apart}.`;
}
