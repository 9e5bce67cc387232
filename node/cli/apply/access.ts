import { join, resolve } from 'node:path';
import { openCharterKey } from '../../cluster/charter-keys.ts';
import { exists, readText } from '../../cluster/files.ts';
import { OPERATOR_KEY, openOperator } from '../../cluster/issue.ts';
import { CHARTER_KEY_VARIABLE } from '../../config/config.ts';
import type { CommandIo } from '../../platform/terminal.ts';
import type { CharterSigner } from './signer.ts';

/** The options that say what a command changes or reads: a cluster with a key, or a PoP on this machine. */
export interface AccessOptions {
  readonly dir: string;
  readonly key?: string;
  readonly via?: readonly string[];
  readonly config?: string;
  readonly dataDir?: string;
}

/** Whether the options or the surroundings give a key for a cluster, and name no PoP on this machine. */
export async function meansCluster(
  { dir, key, via, config, dataDir }: AccessOptions,
  { env, cwd }: CommandIo,
): Promise<boolean> {
  if (key || via) return true;
  if (config || dataDir) return false;
  return Boolean(env[CHARTER_KEY_VARIABLE]) || dir !== '.' || exists(join(resolve(cwd, dir), OPERATOR_KEY));
}

export async function signerOf(options: AccessOptions, { env, cwd }: CommandIo): Promise<CharterSigner> {
  const where = options.key ?? CHARTER_KEY_VARIABLE;
  const key = options.key === undefined ? env[where] : await readText(resolve(cwd, where), '--key');
  return key || options.key ? openCharterKey(key ?? '', where) : openOperator(resolve(cwd, options.dir));
}
