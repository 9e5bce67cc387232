import { verifyCertificate } from '../../../protocol/cluster/membership/certificate.ts';
import type { TrustAnchor } from '../../../protocol/cluster/membership/genesis.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { readPeerAddresses1 } from '../../../protocol/core/legacy/peer-addresses.ts';

/**
 * Returns bootstrap addresses for the peers whose stored records are of the first release. A peer's new record replaces
 * its old one, and the record of a peer that never returns expires with its certificate.
 */
export function formerPeers(
  records: readonly Uint8Array[],
  { operatorKey, genesis }: TrustAnchor,
  now: number,
): string[] {
  const addressesIn = (record: Uint8Array): string[] => {
    const { certificate, addresses } = readPeerAddresses1(record);
    const { pop } = verifyCertificate(certificate, operatorKey, genesis, now);
    return addresses.map((address) => `${address}/p2p/${pop}`);
  };
  return records.flatMap((record) => attempt(() => addressesIn(record)) ?? []);
}
