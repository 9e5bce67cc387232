import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { isPeerAddress } from '../../../protocol/cluster/membership/peer-record.ts';
import { writePrivate } from '../../cluster/files.ts';
import { issuedCertificates, type OperatorFiles } from '../../cluster/issue.ts';
import { earlierBootstraps, peerAddress } from '../joining/invitations.ts';

/** The file in the operator's directory with the addresses that the PoPs had at the last connection. */
const FILE = 'addresses.json';
const SAVED = v.pipe(v.string(), v.parseJson(), v.array(v.pipe(v.string(), v.check(isPeerAddress))));

/** Returns multiaddrs at which PoPs may listen: those of the last connection, of tokens and of certificates. */
export async function knownAddresses(operator: OperatorFiles): Promise<string[]> {
  const saved = v.safeParse(SAVED, await readFile(join(operator.directory, FILE), 'utf8').catch(() => ''));
  const invited = (await earlierBootstraps(operator)).flat();
  return [...new Set([...(saved.success ? saved.output : []), ...invited])];
}

/** Returns the addresses in the certificates, with the default port. They are meant for clients, so they are a guess. */
export async function guessedAddresses(operator: OperatorFiles): Promise<string[]> {
  const hosts = (await issuedCertificates(operator)).flatMap(
    ({ addressesV4, addressesV6 }) => addressesV4[0] ?? addressesV6[0] ?? [],
  );
  return [...new Set(hosts)].map(peerAddress);
}

/** Saves addresses for the next connection. Ignores failures, because the directory may be read-only. */
export const saveAddresses = ({ directory }: OperatorFiles, addresses: readonly string[]): Promise<void> =>
  writePrivate(join(directory, FILE), `${JSON.stringify(addresses.filter(isPeerAddress))}\n`).catch(
    () => undefined,
  );
