import { join } from 'node:path';
import type { Grant } from '../../../protocol/cluster/joining/grant.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { exists, loadCharter, readDocument, readRevocations } from '../../cluster/files.ts';
import {
  type CertificateDraft,
  CHARTER_FILE,
  draftCertificate,
  FOUNDERS_FILE,
  issuedCertificates,
  type OperatorFiles,
  type PopFields,
} from '../../cluster/issue.ts';

/** Drafts a certificate in a region of the charter, without writing anything. `force` lets it take the name of another PoP. */
export async function draftInCharter(
  operator: OperatorFiles,
  pop: PopId,
  fields: PopFields,
  force = false,
): Promise<CertificateDraft> {
  const { regions, defaultRegion, sites } = (
    await loadCharter(join(operator.directory, CHARTER_FILE), operator)
  ).charter;
  const draft = await draftCertificate(operator, pop, fields, {
    now: Date.now(),
    force,
    defaultRegion,
    hasTls: sites.some(({ certificate }) => certificate),
  });
  const { name, region } = draft.certificate;
  if (regions.includes(region)) return draft;
  throw new PresageError(
    'CONFIG_INVALID',
    `the charter has no region ${region}: set the region of ${name} (--region) to one of ${regions.join(', ')}`,
  );
}

/** Whether the PoPs with these names found the cluster. Throws `CONFIG_INVALID` if others may have done so. */
export async function areFounders(operator: OperatorFiles, names: ReadonlySet<string>): Promise<boolean> {
  const path = join(operator.directory, FOUNDERS_FILE);
  if (await exists(path)) return false;
  if ((await issuedCertificates(operator)).every(({ name }) => names.has(name))) return true;
  // Other PoPs may already run with a list that is stored elsewhere, and two lists would never agree.
  throw new PresageError(
    'CONFIG_INVALID',
    `${path} is missing: copy it there, or create it with \`presage keys founders\``,
  );
}

/** Returns a signed certificate with the documents that its PoP needs. */
export async function grantOf({ directory }: OperatorFiles, certificate: Uint8Array): Promise<Grant> {
  const charter = join(directory, CHARTER_FILE);
  return {
    certificate,
    charter: await readDocument('CHARTER', charter),
    founders: await readDocument('FOUNDERS', join(directory, FOUNDERS_FILE)),
    revocations: await readRevocations({ charter }),
  };
}
