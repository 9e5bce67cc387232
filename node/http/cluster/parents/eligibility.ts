import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { areStorable } from '../../../../protocol/core/wire/http-metadata.ts';
import { KEY_MAX } from '../../../../protocol/replication/messages.ts';
import type { Resolved } from '../../admission/request.ts';
import type { Fields } from '../../semantics/fields.ts';
import { ADDRESS_FIELD, CREDENTIALS, isDropped } from '../../semantics/request-fields.ts';

/** Fields that the client's PoP adds. A client's own are dropped. */
const ADDED = new Set([ADDRESS_FIELD, 'x-forwarded-host', 'x-forwarded-proto']);

/** A site that verifies what PoPs send each other takes no byte before its hash. */
export const streamsFromParents = ({ shield, verify = 'none' }: Site): boolean =>
  shield !== 'off' && verify === 'none';

/** Whether another PoP may see a request, because it has no cookie, credential or token. Child and parent both check. */
export function mayLeavePop({ site, key, spelled, signed, host }: Resolved, headers: Fields): boolean {
  if (signed || Math.max(key.length, spelled.length) > KEY_MAX || !areStorable(headers)) return false;
  return headers.every(([name, value]) => {
    if (ADDED.has(name)) return name !== 'x-forwarded-host' || value === host;
    // On a private site, allow only a Referer without path and query, which would contain the page's token.
    if (name === 'referer' && site.private) return /^https?:\/\/[^/?]*\/?$/.test(value);
    return !CREDENTIALS.has(name) && !isDropped(name, false);
  });
}
