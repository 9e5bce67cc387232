import type { Site } from '../../cluster/charter/charter.ts';
import type { Replica } from '../../core/replica.ts';
import { sliceOf } from '../../core/slices.ts';
import { effectiveRulesOfKey } from '../../sites/effective-rules.ts';
import { actsInOwnName } from '../../sites/origins.ts';

// Releases up to 0.4.0 stored two kinds of replicas that no confirmation by the origin can make safe. Such a *tainted*
// replica is neither loaded from the disk nor accepted from a peer.
//
// - The variant for `Vary: Cookie` had the cookie in clear. So had those for Authorization and API keys.
// - A slice could be from the response to a member's token, if the public file had the same validator and length.
//   Its record does not show that, and comparing it would cost as much as fetching it again.

/** The first edition of `SHARING_RULES` without these faults. */
const UNTAINTED_RULES = 3;
/** Matches the name of each header that has a value in a variant. */
const NAME_WITH_VALUE = /^.+(?=\n=)/gm;
/** The usual names in Vary that cannot be credentials. */
const IMPERSONAL =
  /^(?::particular|accept(?:-.+)?|origin|user-agent|x-forwarded-proto|sec-(?:ch|fetch)-.+|rsc|next-.+)$/;

export const hasClearCredentials = ({ rules, variant }: Pick<Replica, 'rules' | 'variant'>): boolean =>
  rules < UNTAINTED_RULES && (variant.match(NAME_WITH_VALUE) ?? []).some((name) => !IMPERSONAL.test(name));

export function isTainted(
  replica: Pick<Replica, 'rules' | 'variant' | 'key'>,
  site: Site | undefined,
): boolean {
  if (replica.rules >= UNTAINTED_RULES) return false;
  if (!sliceOf(replica.key)) return hasClearCredentials(replica);
  const settings = site ? effectiveRulesOfKey(site, replica.key).settings : {};
  // These origins authorize each reader, or never see the token of a client.
  return !settings.authorize && !actsInOwnName(settings);
}
