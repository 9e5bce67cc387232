import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { join } from 'node:path';
import { issueApprovedToken } from '../../../protocol/cluster/joining/approved-token.ts';
import type { Certificate } from '../../../protocol/cluster/membership/certificate.ts';
import { FOUNDERS_MAX } from '../../../protocol/cluster/membership/founders.ts';
import { popIdOf } from '../../../protocol/cluster/membership/pop-key.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { exists, readPrivateKey, writeChanged, writePrivateKey } from '../../cluster/files.ts';
import {
  type CertificateDraft,
  createFounders,
  issuedPops,
  membersOf,
  type OperatorFiles,
  type PopFields,
  saveCertificate,
  standingCertificate,
} from '../../cluster/issue.ts';
import { areFounders, draftInCharter, grantOf } from './grants.ts';
import { chooseBootstrap, requireCharter, TOKENS_DIRECTORY } from './invitations.ts';

export interface TokenFile {
  readonly certificate: Certificate;
  readonly previous: Certificate | undefined;
  readonly path: string;
  /** Whether the certificate or the file is new. A token also follows the charter, which changes nothing for its PoP. */
  readonly changed: boolean;
}

interface Invited extends CertificateDraft {
  /** Undefined if only the machine has the key. */
  readonly key: KeyObject | undefined;
}

/**
 * Writes an approved token for each PoP. In a new cluster, they become the founders. A PoP that exists keeps its key, and
 * its certificate too unless a field differs. Throws `CONFIG_INVALID` or `ADMIT_*` before it writes anything.
 */
export async function approveInAdvance(
  operator: OperatorFiles,
  pops: readonly PopFields[],
  given: readonly string[] | undefined,
): Promise<{ tokens: TokenFile[]; bootstrap: readonly string[]; founded: boolean }> {
  await requireCharter(operator);
  const names = new Set<string>();
  const twice = pops.find(({ name }) => names.size === names.add(name).size);
  if (twice) throw new PresageError('CONFIG_INVALID', `two PoPs are named ${twice.name}`);
  const issued = new Map(
    (await issuedPops(operator)).map(({ certificate }) => [certificate.name, certificate]),
  );
  const invited = await Promise.all(pops.map((fields) => draft(operator, fields, issued.get(fields.name))));
  const bootstrap = await chooseBootstrap(
    operator,
    given,
    invited.map(({ certificate }) => certificate),
  );
  const founded = await areFounders(operator, names);

  for (const one of invited.filter(isNew)) {
    if (one.key) await writePrivateKey(keyPathOf(operator, one.certificate.name), one.key);
    await saveCertificate(operator, one);
  }
  const first = pops.slice(0, FOUNDERS_MAX).map(({ name }) => join(operator.directory, `${name}.pem`));
  if (founded) await createFounders(operator, first);
  const members = (await membersOf(operator))?.signed;
  const tokens: TokenFile[] = [];
  for (const one of invited) {
    const { certificate, previous, signed, key } = one;
    const path = join(operator.directory, TOKENS_DIRECTORY, certificate.name);
    tokens.push({ certificate, previous, path, changed: isNew(one) || !(await exists(path)) });
    const content = {
      cluster: operator.cluster,
      grant: await grantOf(operator, signed),
      members,
      key,
      bootstrap,
    };
    await writeChanged(path, `${issueApprovedToken(content, operator.key)}\n`);
  }
  return { tokens, bootstrap, founded };
}

const keyPathOf = ({ directory }: OperatorFiles, name: string): string => join(directory, `${name}.key`);
const isNew = ({ certificate, previous }: CertificateDraft): boolean => certificate !== previous;

async function draft(
  operator: OperatorFiles,
  fields: PopFields,
  issued: Certificate | undefined,
): Promise<Invited> {
  const path = keyPathOf(operator, fields.name);
  const key = (await exists(path))
    ? await readPrivateKey(path, `the key of ${fields.name}`)
    : generateKeyPairSync('ed25519').privateKey;
  const pop = issued?.pop ?? popIdOf(key);
  const drafted =
    (await standingCertificate(operator, fields, Date.now())) ??
    (await draftInCharter(operator, pop, fields));
  return { ...drafted, key: popIdOf(key) === pop ? key : undefined };
}
