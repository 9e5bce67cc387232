import { createPrivateKey, generateKeyPairSync, type KeyObject } from 'node:crypto';
import { join } from 'node:path';
import { SURVEY_CALL, type Survey } from '../../protocol/admin/operator/calls.ts';
import {
  DELEGATE_NAME,
  type Delegation,
  issueDelegation,
  openDelegation,
} from '../../protocol/cluster/membership/delegation.ts';
import { type Cluster, encodeCluster, type TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import { isPeerAddress } from '../../protocol/cluster/membership/peer-record.ts';
import { popIdOf } from '../../protocol/cluster/membership/pop-key.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import { clusterIn, exists, fromPem, readText, toPem, writePrivate } from './files.ts';

/**
 * Files of keys that may only sign charters. `NAME.key` has all that `presage apply` needs on another machine: the private
 * key, the cluster, the delegation, some PoPs that must reply, and a line with the address of each PoP.
 * `NAME.pem` is the operator's record of it.
 */
const DIRECTORY = 'charter-keys';
/** Maximum number of PoPs in a file. CI services limit the size of a secret. */
const POPS_MAX = 8;

/** A private key, and the cluster for which it signs. */
export interface ClusterKey extends TrustAnchor {
  readonly key: KeyObject;
  readonly cluster: Cluster;
}

export interface CharterKey extends ClusterKey, Omit<Delegation, 'key'> {
  /** The signed delegation. */
  readonly delegation: Uint8Array;
  /** Multiaddrs of the PoPs when the key was created. */
  readonly addresses: readonly string[];
  /** Some of those PoPs. With them, a single PoP cannot pass for the whole cluster. */
  readonly known?: Survey | undefined;
}

const publicPart = ({ cluster }: ClusterKey, delegation: Uint8Array): string =>
  toPem('CLUSTER', encodeCluster(cluster)) + toPem('DELEGATION', delegation);

/** Creates a charter key, unless its files exist and it is valid. Throws `CONFIG_INVALID` if the name is taken otherwise. */
export async function createCharterKey(
  operator: ClusterKey & { readonly directory: string },
  { name, expiry }: Omit<Delegation, 'key'>,
  options: {
    readonly path?: string | undefined;
    readonly addresses: readonly string[];
    readonly pops?: Survey['pops'] | undefined;
    readonly isValid?: (earlier: Delegation) => boolean;
  },
): Promise<{ key: string; path: string; record: string; expiry: number; changed: boolean }> {
  if (!DELEGATE_NAME.test(name))
    throw new PresageError(
      'CONFIG_INVALID',
      `${name}: expected at most 32 lower-case letters, digits and hyphens`,
    );
  const record = join(operator.directory, DIRECTORY, `${name}.pem`);
  const { path = join(operator.directory, DIRECTORY, `${name}.key`) } = options;
  if ((await exists(record)) && (await exists(path))) {
    const earlier = delegationIn(await readText(path, 'the charter key'), path);
    if (earlier.name === name && earlier.genesis === operator.genesis && options.isValid?.(earlier))
      return { key: earlier.key, path, record, expiry: earlier.expiry, changed: false };
  }
  for (const taken of [record, path]) {
    if (await exists(taken)) {
      const remedy = 'Choose another name or file. The record of the earlier key is needed to revoke it.';
      throw new PresageError('CONFIG_INVALID', `${taken} exists`, { remedy });
    }
  }
  const { privateKey } = generateKeyPairSync('ed25519');
  const key = popIdOf(privateKey);
  const known = publicPart(operator, issueDelegation({ key, name, expiry }, operator.genesis, operator.key));
  const addresses = options.addresses.map((address) => `${address}\n`).join('');
  const pops = options.pops?.slice(0, POPS_MAX);
  const survey = pops ? toPem('SURVEY', SURVEY_CALL.reply.encode({ pops, revocations: undefined })) : '';
  await writePrivate(record, known);
  await writePrivate(path, privateKey.export({ format: 'pem', type: 'pkcs8' }) + known + survey + addresses);
  return { key, path, record, expiry, changed: true };
}

/** Reads the delegation in either file of a charter key. Throws `CONFIG_INVALID` or `OPERATOR_REFUSED`. */
export function delegationIn(text: string, where: string) {
  const signed = fromPem('DELEGATION', text, where);
  const { cluster, genesis } = clusterIn(text, where);
  return { cluster, genesis, signed, ...openDelegation(signed, cluster.operatorKey, genesis) };
}

/** Reads the text of a charter key. Throws like `delegationIn`. */
export function openCharterKey(text: string, where: string): CharterKey {
  const { cluster, genesis, signed, name, expiry, key: id } = delegationIn(text, where);
  const key = privateKeyIn(text, where);
  if (popIdOf(key) !== id)
    throw new PresageError('CONFIG_INVALID', `${where}: the delegation is for another key`);
  const addresses = text.split(/\s+/).filter(isPeerAddress);
  return {
    key,
    cluster,
    genesis,
    operatorKey: cluster.operatorKey,
    delegation: signed,
    name,
    expiry,
    addresses,
    known: text.includes('PRESAGE SURVEY')
      ? SURVEY_CALL.reply.decode(fromPem('SURVEY', text, where))
      : undefined,
  };
}

function privateKeyIn(text: string, where: string): KeyObject {
  // The settings of a CI service may turn line breaks into blanks.
  const base64 = /BEGIN PRIVATE KEY-----([^-]*)/.exec(text)?.[1] ?? '';
  try {
    return createPrivateKey({ key: Buffer.from(base64, 'base64'), format: 'der', type: 'pkcs8' });
  } catch (error) {
    const remedy = 'Use the file NAME.key of `presage keys delegate`.';
    throw new PresageError('CONFIG_INVALID', `${where} contains no private key`, { remedy }, coded(error));
  }
}
