import { STATUS_CODES, validateHeaderName, validateHeaderValue } from 'node:http';
import { forEachLine } from '../semantics/fields.ts';

/** Serializes a response head without the final empty line. Throws if a header name or value is invalid. */
export function headText(status: number, fields: readonly string[], persistence: string): string {
  return `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? 'Unknown'}\r\n${fieldLines(fields)}${persistence}`;
}

export function fieldLines(fields: readonly string[]): string {
  let text = '';
  forEachLine(fields, (name, value) => {
    validateHeaderName(name);
    validateHeaderValue(name, value);
    text += `${name}: ${value}\r\n`;
  });
  return text;
}

/** Converts fields to `[name, value, …]`. */
export const flat = (fields: Readonly<Record<string, string | readonly string[]>>): string[] =>
  Object.entries(fields).flatMap(([name, value]) => [value].flat().flatMap((each) => [name, each]));
