import * as v from 'valibot';
import { popId, text, uint } from '../wire/schemas.ts';

/**
 * A row of a revocation list from before `keys revoke --since`, converted to today's. The list has the same version
 * marker as today's, so only the length of a row tells them apart.
 */
export const revocationWithoutSince = v.pipe(
  v.strictTuple([popId, uint(), text(100)]),
  v.transform(([pop, at, reason]) => [pop, at, reason, null] as const),
);
