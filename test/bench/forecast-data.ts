import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { dataPath } from './data-sets.ts';

/** A series and its candidate season lengths. */
export interface Sample {
  readonly id: string;
  readonly values: Float64Array;
  readonly seasons: readonly number[];
}

const rows = (path: string): string[] => readFileSync(path, 'utf8').trim().split('\n').slice(1);

/** The 414 hourly series of the training part of M4. */
export function m4Hourly(): Sample[] | undefined {
  const path = dataPath('m4-hourly-train.csv');
  if (path === undefined) return undefined;
  return rows(path).map((row) => {
    const [id = '', ...cells] = row.split(',').map((cell) => cell.replaceAll('"', ''));
    return {
      id,
      values: Float64Array.from(
        cells.filter((cell) => cell !== ''),
        Number,
      ),
      seasons: [24, 168],
    };
  });
}

/** Index at which August begins. The last days of July are missing from the log. */
const NASA_AUGUST = 2_381_544;

/** Requests per second in the NASA log, for July and for August 1995. */
function nasaSeconds(): Uint16Array[] | undefined {
  const path = dataPath('nasa-http-1995-rates-per-second.txt.gz');
  if (path === undefined) return undefined;
  const all = Uint16Array.from(gunzipSync(readFileSync(path)).toString('latin1').trim().split(/\s+/), Number);
  return [all.subarray(0, NASA_AUGUST), all.subarray(NASA_AUGUST)];
}

/** Sums each group of `size` consecutive values. */
export function summed(values: ArrayLike<number>, size: number): Float64Array {
  const out = new Float64Array(Math.floor(values.length / size));
  for (let i = 0; i < out.length * size; i++) out[Math.floor(i / size)]! += values[i]!;
  return out;
}

/** Requests per hour in the NASA log, one series per month. */
export const nasaHourly = (): Sample[] | undefined =>
  nasaSeconds()?.map((seconds, i) => ({
    id: `nasa ${['july', 'august'][i]}`,
    values: summed(seconds, 3600),
    seasons: [24, 168],
  }));

const SHOP_START = Date.UTC(2008, 3, 1);

/** Daily requests of a shop, one series for each pair of product page and country that occurs. */
export function shopCounts(): Sample[] | undefined {
  const path = dataPath('uci-eshop-2008.csv');
  if (path === undefined) return undefined;
  const hits = rows(path).map((row) => {
    const [year = '', month = '', day = '', , country = '', , , page = ''] = row.split(';');
    const at = Math.round((Date.UTC(Number(year), Number(month) - 1, Number(day)) - SHOP_START) / 86_400_000);
    return { id: `${page} in ${country}`, at };
  });
  const days = hits.reduce((most, { at }) => Math.max(most, at), 0) + 1;
  const series = new Map<string, Float64Array>();
  for (const { id, at } of hits) {
    const values = series.get(id) ?? new Float64Array(days);
    values[at]! += 1;
    series.set(id, values);
  }
  return [...series].map(([id, values]) => ({ id, values, seasons: [7] }));
}
