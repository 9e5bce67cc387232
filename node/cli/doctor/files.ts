import { access, constants, stat, statfs } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { exists, isExposed } from '../../cluster/files.ts';
import { OPERATOR_KEY } from '../../cluster/issue.ts';
import type { Config } from '../../config/config.ts';
import type { DiskSpec } from '../../config/disks.ts';
import { bytes } from '../../platform/terminal.ts';
import { type Finding, failure, ok, reasonOf, warning } from './finding.ts';

/** Free space below which the database may fail, bytes. */
const FREE_MIN = 64 << 20;

/** Checks that the daemon has enough access to its files, and that others have none to its secrets. */
export async function checkPrivileges({ dataDir, cluster, http }: Config): Promise<Finding[]> {
  const directory = await nearestExisting(dataDir);
  const findings = [
    // The final slash fails for a path that is not a directory.
    await access(`${directory}/`, constants.W_OK | constants.X_OK).then(
      () => ok(`${dataDir} is writable`),
      (error) =>
        failure(
          `${dataDir} is not writable: ${reasonOf(error)}`,
          'Run Presage as the owner of the directory, or change dataDir.',
        ),
    ),
  ];
  const owner = directory === dataDir ? (await stat(dataDir)).uid : process.getuid?.();
  if (owner === 0)
    findings.push(
      warning(
        'Presage runs as root',
        'Give it a user of its own, as the systemd unit in docs/start/install.md does.',
      ),
    );
  for (const path of [cluster.key, cluster.charter, http.tls.key]) {
    if (path === undefined || !(await exists(path))) continue;
    if (await isExposed(path))
      findings.push(warning(`other users can read the secrets in ${path}`, `Run \`chmod 600 ${path}\`.`));
    else if (owner && (await stat(path)).uid !== owner) {
      findings.push(
        failure(`the owner of ${dataDir} cannot read ${path}`, `Run \`chown ${owner} ${path}\`.`),
      );
    }
  }
  const operatorKey = cluster.charter && join(dirname(cluster.charter), OPERATOR_KEY);
  if (operatorKey && (await exists(operatorKey))) {
    findings.push(
      warning(`${operatorKey} controls the whole cluster`, 'Move it to a machine that is not a PoP.'),
    );
  }
  return findings;
}

/** Checks that the storage budget fits on the disk. `usedBytes` is known only while the daemon runs. */
export async function checkDisk(
  { dataDir, storage }: Config,
  usedBytes: number | undefined,
): Promise<Finding[]> {
  if (storage.disks.length > 0) return Promise.all(storage.disks.map(checkListedDisk));
  const { bsize, blocks, bavail, files, ffree } = await statfs(await nearestExisting(dataDir));
  const free = bsize * bavail;
  const message = `${bytes(free)} free for a storage.budget of ${bytes(storage.budget)}`;
  const remedy = 'Free disk space, lower storage.budget, or move dataDir to a larger disk.';
  if (files > 0 && ffree === 0) return [failure('the disk has no free inodes', remedy)];
  if (free < FREE_MIN) return [failure(`only ${message}`, remedy)];
  // All data on the disk may belong to a daemon that is stopped.
  const used = usedBytes ?? ((await exists(join(dataDir, 'db'))) ? bsize * blocks - free : 0);
  return [free + used < storage.budget ? warning(`only ${message}`, remedy) : ok(message)];
}

async function checkListedDisk({ path, budget }: DiskSpec): Promise<Finding> {
  const found = await statfs(path).catch(() => undefined);
  if (!found)
    return failure(`${path} cannot be read`, 'Mount or create it, or remove it from storage.disks.');
  const [size, free] = [found.bsize * found.blocks, found.bsize * found.bavail];
  const message = `${path}: ${bytes(free)} of ${bytes(size)} free for a budget of ${bytes(budget)}`;
  const remedy = 'Free disk space, or lower its budget in storage.disks.';
  if (found.files > 0 && found.ffree === 0) return failure(`${path} has no free inodes`, remedy);
  if (free < FREE_MIN) return failure(message, remedy);
  return size < budget ? warning(message, remedy) : ok(message);
}

const nearestExisting = async (path: string): Promise<string> =>
  path === dirname(path) || (await exists(path)) ? path : nearestExisting(dirname(path));
