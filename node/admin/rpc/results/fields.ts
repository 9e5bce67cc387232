import * as v from 'valibot';

/** Schemas of parameters and results. `rpc.discover` and `--help` show their descriptions. */

/** Maximum length of a text, characters. */
const TEXT_MAX = 8192;
/** Maximum number of rows that one call returns. */
const ROWS_MAX = 10_000;

export const text = (description: string, max = TEXT_MAX) =>
  v.pipe(v.string(), v.maxLength(max), v.description(description));
export const boolean = (description: string) => v.pipe(v.boolean(), v.description(description));
export const number = (description: string) => v.pipe(v.number(), v.finite(), v.description(description));
export const count = (description: string) =>
  v.pipe(v.number(), v.safeInteger(), v.minValue(0), v.description(description));
export const integer = (least: number, most: number, description: string) =>
  v.pipe(v.number(), v.integer(), v.minValue(least), v.maxValue(most), v.description(description));
export const instant = (description: string) =>
  v.pipe(v.number(), v.safeInteger(), v.description(`${description}, Unix ms`));
export const choice = <const T extends readonly [string, ...string[]]>(choices: T, description: string) =>
  v.pipe(v.picklist(choices), v.description(description));
export const list = <S extends v.GenericSchema>(row: S, description: string) =>
  v.pipe(v.array(row), v.description(description));
export const nullable = <S extends v.GenericSchema>(schema: S) => v.nullable(schema);

/** A resource as an operator names it. */
export const resource = v.pipe(
  v.string(),
  v.minLength(1),
  v.maxLength(TEXT_MAX),
  v.description('URL, canonical key (host/path?query) or key16 (32 hex digits)'),
);

export const limit = (preset: number) => v.optional(integer(1, ROWS_MAX, 'Maximum number of rows'), preset);

/** Key and key16 of a resource in a result. */
export const named = {
  key: text('Canonical key, or the key16 if this PoP does not know the key'),
  key16: text('Anonymous name, 32 hex digits'),
};
