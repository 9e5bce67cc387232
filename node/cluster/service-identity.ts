import { existsSync } from 'node:fs';
import { PresageError } from '../../protocol/core/errors.ts';
import type { Config, Explained } from '../config/config.ts';
import { hasPop, lastRun, SERVICE } from '../config/implied.ts';
import { readCertificate, writeChanged } from './files.ts';
import { readName } from './identity.ts';

// Operators replace the service's file with one from the manual, or from another machine. Which PoP the service is must
// not depend on that file alone, so each start notes it in `SERVICE.lastRun`.

/** Whether the unit has started this process. Containers may have the same paths, but they name their data directory. */
export const isService = ({ file, sources, entries }: Explained): boolean =>
  file === SERVICE.file &&
  sources.cwd === SERVICE.dataDir &&
  entries.some(({ key, source }) => key === 'dataDir' && (source === 'file' || source === 'default'));

export const noteRun = ({ dataDir, cluster: { certificate } }: Config): Promise<void> =>
  writeChanged(SERVICE.lastRun, `${JSON.stringify({ dataDir, certificate })}\n`);

/** Throws `CONFIG_INVALID` if the service is a member, and these settings would take its identity or its cache. */
export async function refuseOtherPop(config: Config, last = lastRun()): Promise<void> {
  if (!last?.certificate || !existsSync(last.certificate)) return;
  const { name } = await readCertificate(last.certificate);
  const next = config.cluster.certificate === undefined ? 'a standalone PoP' : await readName(config);
  const losesData = hasPop(last.dataDir) && !hasPop(config.dataDir);
  if (next === name && !losesData) return;
  const hasMoved = config.dataDir !== last.dataDir;
  throw new PresageError(
    'CONFIG_INVALID',
    `the service is the member ${name}, but ${SERVICE.file} would start ${next}${hasMoved ? ` in ${config.dataDir}` : ''}`,
    {
      remedy:
        `${hasMoved ? `Set dataDir = "${last.dataDir}"` : `Restore the table [cluster], with certificate = "${last.certificate}"`}. ` +
        `To give up ${name} instead, delete ${SERVICE.lastRun}.`,
    },
  );
}
