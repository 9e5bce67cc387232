import { areStorable } from '../../../protocol/wire/http-metadata.ts';
import { type Fields, firstOf } from './fields.ts';
import { policyOf } from './policy.ts';
import { allowsCookie, omittedFields } from './storability.ts';
import { surrogateKeysOf } from './surrogate-keys.ts';
import { confirms, freshenedFields } from './validators.ts';

/**
 * Returns the fields of a stored response, updated by a 304 or a response to HEAD. Returns undefined if the response must
 * be fetched again instead: the update is for another representation, is meant for one client, or adds surrogate keys,
 * which the purge fence of the stored response does not cover.
 */
export function freshen(stored: Fields, update: Fields, now: number): Fields | undefined {
  const fields = freshenedFields(stored, update);
  const { directives } = policyOf(fields);
  const has = (name: string) => firstOf(fields, name) !== undefined;
  const isPersonal =
    directives.unqualified('private') ||
    omittedFields(directives).some(has) ||
    (has('set-cookie') && !allowsCookie(directives));
  const known = new Set(surrogateKeysOf(stored));
  const addsKeys = surrogateKeysOf(update).some((key) => !known.has(key));
  return confirms(update, stored, now) && !isPersonal && !addsKeys && areStorable(fields)
    ? fields
    : undefined;
}
