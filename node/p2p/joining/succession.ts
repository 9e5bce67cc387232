import { BOOTSTRAP_MAX } from '../../../protocol/cluster/joining/invitation.ts';
import { draftCertificate, fieldsIn, issuedPops, saveCertificate } from '../../cluster/issue.ts';
import type { Successor } from '../../cluster/recovery.ts';
import { approveInAdvance, type TokenFile } from './advance-approval.ts';

/** Writes a token for each PoP of an exported cluster, for the key that it has. It can be repeated. */
export async function inviteAgain(
  { operator, pops }: Successor,
  bootstrap: readonly string[] = pops.flatMap(({ addresses }) => addresses.slice(-1)).slice(0, BOOTSTRAP_MAX),
): Promise<TokenFile[]> {
  const issued = new Set((await issuedPops(operator)).map(({ certificate }) => certificate.name));
  for (const { certificate } of pops) {
    if (issued.has(certificate.name)) continue;
    const draft = await draftCertificate(operator, certificate.pop, fieldsIn(certificate), {
      now: Date.now(),
    });
    await saveCertificate(operator, draft);
  }
  const names = pops.map(({ certificate: { name } }) => ({ name }));
  return (await approveInAdvance(operator, names, bootstrap)).tokens;
}
