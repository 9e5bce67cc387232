import { GENERATION_PROTOCOL } from '../../../protocol/consensus/agreement/channel.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { ClusterDocuments } from '../../cluster/documents.ts';
import type { Network } from './network.ts';
import { missingProtocols, takesPurges } from './protocols.ts';

/** Part of every sentence that reports such a PoP. */
export const CANNOT_FOLLOW = 'cannot follow the cluster';

export interface IncompatibilityNeeds {
  readonly network: Pick<Network, 'profileOf'> | undefined;
  readonly operator: Pick<ClusterDocuments, 'charters' | 'members'>;
}

/**
 * Returns why a PoP cannot follow this one, as the end of a sentence that starts with "because". Returns undefined if
 * it can, or if it has not been connected yet.
 */
export function incompatibilityOf(
  { network, operator }: IncompatibilityNeeds,
  pop: PopId,
): string | undefined {
  const profile = network?.profileOf(pop);
  if (!profile) return undefined;
  const release = `its release ${profile.release}`;
  if (!takesPurges(profile)) return `${release} cannot exchange purges with this one`;
  const protocols = missingProtocols(profile);
  if (protocols.length > 0) return `${release} has no common version of ${protocols.join(', ')}`;
  if (operator.members.list && !profile.protocols.includes(GENERATION_PROTOCOL.id))
    return `${release} cannot read the list of members`;
  const features = operator.charters.featuresInUse().filter((name) => !profile.features.includes(name));
  return features.length > 0 ? `${release} cannot read ${features.join(', ')} in the charter` : undefined;
}
