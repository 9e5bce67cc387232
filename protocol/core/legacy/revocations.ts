import { record } from '../wire/fields.ts';
import { popId, text, uint } from '../wire/schemas.ts';

/**
 * A row of a revocation list from before `keys revoke --since`. The list has the same version
 * marker as today's, so only the length of a row tells them apart.
 */
export const revocationWithoutSince = record({ pop: popId, at: uint(), reason: text(100) });
