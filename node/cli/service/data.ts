import { existsSync, readdirSync, realpathSync, renameSync, rmSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { rpcClient } from '../../admin/rpc/client.ts';
import type { ConfigSources } from '../../config/config.ts';
import { CONFIG_FILE, hasPop, SERVICE } from '../../config/implied.ts';
import { specOf } from '../../config/keys.ts';
import { refusal, run, succeeds, type Undo } from './system.ts';

/** Returns the data directory of a PoP that the command would run without `--service`, if that must move to `target`. */
export async function dataToMove(
  { flags = {}, env = {}, cwd = '.' }: ConfigSources,
  target: string,
): Promise<string | undefined> {
  const named = flags['data-dir'] ?? (env.PRESAGE_DATA_DIR || undefined);
  const given = resolve(cwd, String(named ?? specOf('dataDir').default));
  if (given === target || (named === undefined && !hasPop(given))) return undefined;
  if (!hasPop(given))
    throw refusal(
      `${given} has no PoP, and the service keeps its data in ${target}`,
      'Omit --data-dir. For other disks, set storage.disks.',
    );
  const source = realpathSync(given);
  if (existsSync(target) && realpathSync(target) === source) return undefined;
  if (hasPop(target)) throw refusal(`${source} and ${target} both have a PoP`, 'Move one of them away.');
  if (
    await rpcClient(source)
      .call('status', {})
      .catch(() => undefined)
  )
    throw refusal(
      `a PoP runs in ${source}`,
      'Stop it, and repeat the command. It keeps its key and its cache.',
    );
  // `presage join` leaves the key beside the data directory, which alone would start as a standalone PoP.
  if (named === undefined && existsSync(join(cwd, 'pop.pem')) && !existsSync(SERVICE.file))
    throw refusal(
      `the PoP in ${source} has its certificate and its key in ${resolve(cwd)}`,
      `Copy them and ${CONFIG_FILE} to /etc/presage with \`install -o ${SERVICE.user}\`, and remove dataDir from that copy.`,
    );
  return source;
}

/**
 * Gives the service the data in `source`. Where that takes a copy, as on another file system, `source` stays as it is
 * until the caller deletes it.
 */
export function moveData(source: string, target: string, undo: Undo[]): void {
  const { uid, gid } = statSync(source);
  const names = readdirSync(source);
  rmSync(join(target, '.cache'), { recursive: true, force: true });
  try {
    renameSync(source, target);
    undo.push(() => {
      renameSync(target, source);
      succeeds('chown', '-R', `${uid}:${gid}`, source);
      createDirectory(target);
    });
  } catch {
    // An interrupted copy must not look like a PoP.
    const draft = join(target, '.incoming');
    const remove = (path: string) => rmSync(path, { recursive: true, force: true });
    undo.push(() => remove(draft));
    remove(draft);
    run('cp', '--archive', source, draft);
    for (const name of names.filter((one) => !existsSync(join(target, one)))) {
      renameSync(join(draft, name), join(target, name));
      undo.push(() => remove(join(target, name)));
    }
    remove(draft);
  }
  run('chown', '-R', `${SERVICE.user}:`, target);
}

export function createDirectory(path: string): void {
  run('install', '-d', '-m', '700', '-o', SERVICE.user, '-g', SERVICE.user, path);
}
