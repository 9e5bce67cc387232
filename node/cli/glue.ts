import { join } from 'node:path';
import type { Certificate } from '../../protocol/cluster/membership/certificate.ts';
import { loadCharter } from '../cluster/files.ts';
import { CHARTER_FILE, type OperatorFiles } from '../cluster/issue.ts';
import { DNS_PORT, serverNameOf } from '../dns/zones/name-servers.ts';

const servedAt = (certificate: Certificate | undefined): string[] =>
  certificate?.ports.dns === DNS_PORT ? [...certificate.addressesV4, ...certificate.addressesV6] : [];

/**
 * Returns what to change at the DNS provider when a PoP moves or leaves. The parent zone has its address as a glue record,
 * and no client fails as long as one other name server works, so nothing else would show the mistake.
 */
export async function glueWarnings(
  operator: OperatorFiles,
  before: Certificate | undefined,
  after?: Certificate,
): Promise<string[]> {
  const [old, fresh] = [servedAt(before), servedAt(after)];
  const dead = old.filter((address) => !fresh.includes(address));
  if (!before || dead.length === 0) return [];
  const signed = await loadCharter(join(operator.directory, CHARTER_FILE), operator).catch(() => undefined);
  const zones = new Set(signed?.charter.sites.flatMap(({ zone }) => zone ?? []));
  const remedy = fresh.length > 0 ? `change it to ${fresh.join(', ')}` : 'delete it and its NS record';
  return [...zones].map(
    (zone) =>
      `your DNS provider may still have ${dead.join(', ')} for ${serverNameOf(before.name)}.${zone}: ${remedy}. \`presage doctor\` checks the records.`,
  );
}
