import { join } from 'node:path';
import { SURVEY_CALL, type Survey, withRevocations } from '../../../protocol/admin/operator/calls.ts';
import { coded, type PresageError } from '../../../protocol/core/errors.ts';
import { MEMBERS_FILE, REVOCATIONS_FILE, toPem, writeChanged } from '../../cluster/files.ts';
import {
  lastSurveyOf,
  membersOf,
  type OperatorFiles,
  revocationsOf,
  SURVEY_FILE,
} from '../../cluster/issue.ts';
import { guessedAddresses, knownAddresses, saveAddresses } from './addresses.ts';
import { ClusterLink, type Credentials } from './link.ts';

export interface LinkOptions {
  /** Multiaddrs of PoPs, instead of the known ones. */
  readonly via?: readonly string[] | undefined;
  /** Whether to try the addresses in the certificates too. Default: true. */
  readonly guess?: boolean;
}

/** Connects over the network; see `ClusterLink.connect`. */
export async function dialCluster(
  credentials: Credentials,
  addresses: readonly string[],
  known?: Survey,
): Promise<ClusterLink> {
  // Imported on demand, because libp2p loads slowly.
  const { openTransport } = await import('./transport.ts');
  return ClusterLink.connect(await openTransport(credentials.key), credentials, addresses, known);
}

/** Connects with the operator's directory, and brings that up to date. Throws like `ClusterLink.connect`. */
export async function openLink(
  operator: OperatorFiles,
  { via, guess = true }: LinkOptions = {},
): Promise<ClusterLink> {
  const addresses = via ?? [
    ...(await knownAddresses(operator)),
    ...(guess ? await guessedAddresses(operator) : []),
  ];
  const link = await dialCluster(operator, addresses, {
    pops: (await lastSurveyOf(operator))?.pops ?? [],
    members: (await membersOf(operator))?.signed,
    ...withRevocations((await revocationsOf(operator)).lists),
  });
  await saveAddresses(operator, link.addresses);
  // The directory may be read-only.
  await saveSurvey(operator, link.survey).catch(() => undefined);
  return link;
}

/** Like `openLink`, for commands that also sign without a network. There is no `failure` if no address was known. */
export async function tryLink(
  operator: OperatorFiles,
  { via, guess = false }: LinkOptions,
): Promise<{ link?: ClusterLink; failure?: PresageError }> {
  const hasAddress = via !== undefined || (await knownAddresses(operator)).length > 0;
  if (!hasAddress && !(guess && (await guessedAddresses(operator)).length > 0)) return {};
  try {
    return { link: await openLink(operator, { via, guess }) };
  } catch (error) {
    return hasAddress ? { failure: coded(error) } : {};
  }
}

async function saveSurvey({ directory }: OperatorFiles, survey: Survey): Promise<void> {
  const { revocations, forks = [], members } = survey;
  await writeChanged(join(directory, SURVEY_FILE), toPem('SURVEY', SURVEY_CALL.reply.encode(survey)));
  if (revocations && forks.length === 0)
    await writeChanged(join(directory, REVOCATIONS_FILE), toPem('REVOCATIONS', revocations));
  if (members) await writeChanged(join(directory, MEMBERS_FILE), toPem('MEMBERS', members));
}
