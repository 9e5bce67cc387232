import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { KEY_MAX } from '../../../../protocol/replication/messages.ts';
import type { Resolved } from '../../admission/request.ts';
import type { Fields } from '../../semantics/fields.ts';
import { ADDRESS_FIELD, CREDENTIALS, isDropped, NARROWING } from '../../semantics/request-fields.ts';

/** Fields that the client's PoP adds. A client's own are dropped. */
const ADDED = new Set(['via', ADDRESS_FIELD, 'x-forwarded-host', 'x-forwarded-proto']);

/** A site that verifies what PoPs send each other could not trust a shield. */
export const usesShields = ({ shield, verify = 'none', private: isPrivate }: Site): boolean =>
  shield === 'auto' && verify === 'none' && !isPrivate;

/** Whether a GET is for a whole response, and has no credentials that another PoP would see or add. */
export function mayBeShielded({ key, signed, host, effectiveRules }: Resolved, headers: Fields): boolean {
  const { originAuth, authorize } = effectiveRules.settings;
  if (signed || key.length > KEY_MAX || originAuth !== undefined || authorize !== undefined) return false;
  return headers.every(([name, value]) => {
    if (ADDED.has(name)) return name !== 'x-forwarded-host' || value === host;
    return !CREDENTIALS.has(name) && !NARROWING.has(name) && !isDropped(name, false);
  });
}
