import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { revocationsIn, SURVEY_CALL } from '../../protocol/admin/operator/calls.ts';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import { draftOf, encodeCharter, openDraft } from '../../protocol/cluster/charter/document.ts';
import { type Certificate, inspectCertificate } from '../../protocol/cluster/membership/certificate.ts';
import { type Cluster, encodeCluster } from '../../protocol/cluster/membership/genesis.ts';
import { retires, verifyMembers } from '../../protocol/cluster/membership/members.ts';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import { issueRevocations } from '../../protocol/cluster/membership/revocation.ts';
import { RevocationSet } from '../../protocol/cluster/membership/revocation-set.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { sourceOf } from './charter-source.ts';
import { charterFromToml } from './charter-toml.ts';
import {
  charterWithCluster,
  exists,
  fromPem,
  REVOCATIONS_FILE,
  readText,
  toPem,
  writePrivate,
} from './files.ts';
import {
  CHARTER_FILE,
  CLUSTER_FILE,
  createCharter,
  createOperator,
  FOUNDERS_FILE,
  INHERITED_FILE,
  issuedCertificates,
  type OperatorFiles,
  openOperator,
  SOURCE_FILE,
} from './issue.ts';

/**
 * Nothing can be signed for a cluster whose operator.key is lost, so a new cluster succeeds it. That one keeps the keys of
 * the PoPs and the secrets of the sites, on which stored responses, purges and signed URLs depend.
 */
export interface Successor {
  readonly operator: OperatorFiles;
  /** The old certificates of the PoPs that were neither retired nor revoked, and the multiaddrs of those PoPs. */
  readonly pops: readonly { readonly certificate: Certificate; readonly addresses: readonly string[] }[];
  readonly wasStandalone: boolean;
  readonly warnings: readonly string[];
}

/** Name of a cluster that succeeds a standalone PoP. It is only for display. */
const GROWN_CLUSTER = 'cdn';

/** Returns the file of `presage export`. `survey` is a reply to `SURVEY_CALL`. */
export const encodeExport = (cluster: Cluster, charter: Uint8Array, survey: Uint8Array): string =>
  toPem('CLUSTER', encodeCluster(cluster)) + toPem('CHARTER', charter) + toPem('SURVEY', survey);

/** Creates the key, charter and revocations of the successor of an exported cluster. It can be repeated. */
export async function createSuccessor(file: string, directory: string): Promise<Successor> {
  const text = await readText(file, 'the file of `presage export`');
  const { cluster, genesis, charter } = charterWithCluster(text, file);
  const { operatorKey, name, generation } = cluster;
  const survey = SURVEY_CALL.reply.decode(fromPem('SURVEY', text, file));
  const revocations = new RevocationSet({ operatorKey, genesis }, revocationsIn(survey));
  const members = survey.members && verifyMembers(survey.members, operatorKey, genesis);
  const pops = survey.pops
    .map(({ signed, addresses }) => ({
      certificate: inspectCertificate(signed, operatorKey, genesis),
      addresses,
    }))
    .filter(({ certificate: { pop } }) => !retires(members, pop) && !revocations.has(pop))
    .sort((a, b) => a.certificate.notBefore - b.certificate.notBefore);

  const inherited = join(directory, INHERITED_FILE);
  const isRepeated = (await exists(inherited)) && (await readText(inherited, 'the earlier export')) === text;
  if (!isRepeated && (await exists(join(directory, CLUSTER_FILE)))) {
    const remedy = 'Name an empty directory with --dir.';
    throw new PresageError('CONFIG_INVALID', `${directory} contains a cluster`, { remedy });
  }
  const wasStandalone = text.includes('PRESAGE SOURCE');
  const source = join(directory, SOURCE_FILE);
  if (wasStandalone && !isRepeated && (await exists(source)))
    throw new PresageError('CONFIG_INVALID', `${source} exists`, {
      remedy: 'Name an empty directory with --dir.',
    });
  await writePrivate(inherited, text);
  const operator = await createOperator({
    directory,
    ...(wasStandalone ? { name: GROWN_CLUSTER } : { name, generation: generation + 1 }),
  });
  const isSigned = await exists(join(directory, CHARTER_FILE));
  if (!isSigned && wasStandalone) {
    const toml = sourceIn(text, file);
    await writePrivate(source, toml);
    await createCharter({ ...operator, inherited: charter }, toml, { file: source });
  } else if (!isSigned) {
    // Without them, the responses that a stolen PoP has fetched would be trusted again.
    const { version, revoked } = revocations;
    const list =
      version > 0 && issueRevocations({ version, revoked, genesis: operator.genesis }, operator.key);
    if (list) await writePrivate(join(directory, REVOCATIONS_FILE), toPem('REVOCATIONS', list));
    const signed = encodeCharter(charter, operator.genesis, operator.key);
    await writePrivate(join(directory, CHARTER_FILE), toPem('CHARTER', signed));
  }
  const restored = wasStandalone ? [] : await restoreSource(operator, charter);
  // Of several keys with one name, the last one counts.
  const byName = new Map(pops.map((pop) => [pop.certificate.name, pop]));
  return {
    operator,
    pops: [...byName.values()],
    wasStandalone,
    warnings: [...restored, ...signingWarnings(charter)],
  };
}

/**
 * Removes what an unfinished `createSuccessor` has derived from an earlier export of a standalone PoP, so that it can be
 * repeated with the one in `file`. The key stays. Does nothing if the operator has used the directory since.
 */
export async function discardEarlierExport(file: string, directory: string): Promise<void> {
  const [inherited, source] = [join(directory, INHERITED_FILE), join(directory, SOURCE_FILE)];
  if (!(await exists(inherited))) return;
  const earlier = await readText(inherited, 'the earlier export');
  const text = await readText(file, 'the file of `presage export`');
  if (earlier === text) return;
  const operator = await openOperator(directory);
  const founder = popIdOf(charterWithCluster(text, file).cluster.operatorKey);
  const issued = await issuedCertificates(operator);
  const isEdited =
    (await exists(source)) && (await readText(source, 'the sites')) !== sourceIn(earlier, inherited);
  if (isEdited || issued.some(({ pop }) => pop !== founder)) return;
  for (const name of [FOUNDERS_FILE, ...issued.map((one) => `${one.name}.pem`), CHARTER_FILE, SOURCE_FILE])
    await rm(join(directory, name), { force: true });
  await writePrivate(inherited, text);
}

const sourceIn = (exported: string, file: string): string =>
  Buffer.from(fromPem('SOURCE', exported, file)).toString();

/** Writes the charter as TOML, but overwrites no file. Returns warnings if `presage apply` would change anything with it. */
async function restoreSource(operator: OperatorFiles, charter: Charter): Promise<string[]> {
  const { directory, cluster, genesis, key } = operator;
  const { toml, files } = sourceOf(charter);
  const warnings: string[] = [];
  for (const [name, text] of [...files, [SOURCE_FILE, toml] as const]) {
    const path = join(directory, name);
    if (!(await exists(path))) await writePrivate(path, text);
    else if ((await readText(path, name)) !== text) warnings.push(`${path} exists, and was not changed`);
  }
  if (warnings.length > 0) return warnings;
  const path = join(directory, SOURCE_FILE);
  const preview = `\`presage apply ${path} --dry-run\` shows the difference`;
  // An earlier release may have signed another version of a preset, or what this one refuses.
  try {
    const compiled = charterFromToml(toml, cluster.name, genesis, key, charter, directory, charter);
    const signed = encodeCharter({ ...compiled, version: charter.version }, genesis, key);
    return isDeepStrictEqual(openDraft(draftOf(signed)), charter)
      ? []
      : [`${path} differs from the signed charter: ${preview}`];
  } catch (error) {
    return [`${path} needs a correction before you apply it: ${coded(error).message}`];
  }
}

const signingWarnings = ({ sites }: Charter): string[] =>
  sites.flatMap(({ id, accessKeys: [key] = [] }) =>
    key && 'publicKey' in key
      ? `site ${id}: URLs of the access key ${key.id} stay valid. If it was derived from the lost key, put a new name first in \`accessKeys\` to sign further ones.`
      : [],
  );
