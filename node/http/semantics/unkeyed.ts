import { hash } from 'node:crypto';
import { UNKEYED_FIELD } from '../../../protocol/core/replica.ts';
import { type Fields, firstOf } from './fields.ts';
import { unkeyedNames, unkeyedPartOf } from './variants.ts';
import type { RequestLines } from './vary.ts';

/** Stored responses record the unknown request headers that their Vary does not name. */

/** Clients choose the names, so only this many of them are recorded, and only this much of each. */
const NAMES_MAX = 4;
const NAME_LENGTH_MAX = 48;

/** Returns the value of `UNKEYED_FIELD`, which is empty if the request has no such header. */
export const unkeyedList = (lines: RequestLines, headers: Fields): string =>
  unkeyedSetOf(lines, headers)
    .split(' ', NAMES_MAX)
    .map((name) => name.slice(0, NAME_LENGTH_MAX))
    .join(' ');

/** Like `unkeyedList`, with all names in full. */
export const unkeyedSetOf = (lines: RequestLines, headers: Fields): string =>
  [...new Set(unkeyedNames(lines, { headers }).toSorted())].filter((name) => !name.startsWith(':')).join(' ');

/** Returns the names that the fields of a response record. */
export const unkeyedIn = (fields: Fields): string[] => firstOf(fields, UNKEYED_FIELD)?.split(' ') ?? [];

/**
 * Returns the value of `CLEARED_FIELD` for a request, which is empty if it has no such header. It is too short to
 * reveal a credential. A collision only yields the response for requests without any.
 */
export function clearanceOf(lines: RequestLines, headers: Fields, key16: string): string {
  const part = unkeyedPartOf(lines, { headers });
  return part && hash('sha256', key16 + part).slice(0, 8);
}
