import { STATUS_CODES } from 'node:http';
import { FIELD_VALUE } from '../../../protocol/core/wire/http-metadata.ts';
import { forEachLine } from '../semantics/fields.ts';

const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

/** Serializes a response head without the final empty line. Throws if a header name or value is invalid. */
export function headText(status: number, fields: readonly string[], persistence: string): string {
  return `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? 'Unknown'}\r\n${fieldLines(fields)}${persistence}`;
}

export function fieldLines(fields: readonly string[]): string {
  let text = '';
  forEachLine(fields, (name, value) => {
    if (!TOKEN.test(name) || !FIELD_VALUE.test(value))
      throw new TypeError(`invalid character in the header ${JSON.stringify(name)}`);
    text += `${name}: ${value}\r\n`;
  });
  return text;
}

/** Converts fields to `[name, value, …]`. */
export const flat = (fields: Readonly<Record<string, string | readonly string[]>>): string[] =>
  Object.entries(fields).flatMap(([name, value]) => [value].flat().flatMap((each) => [name, each]));
