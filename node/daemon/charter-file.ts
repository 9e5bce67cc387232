import { dirname, join } from 'node:path';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { ActiveCharter } from '../cluster/charter.ts';
import { toPem, writeChanged } from '../cluster/files.ts';
import type { Config } from '../config/config.ts';
import { MEMBERSHIP_FOLDER } from '../config/implied.ts';

/** Keeps a charter in the data directory current, because `doctor` and `sign` read it. Any other file is the operator's. */
export function keepCharterFile(
  { dataDir, cluster: { charter: path } }: Config,
  charters: ActiveCharter,
  log: Log,
): void {
  if (path === undefined || dirname(path) !== join(dataDir, MEMBERSHIP_FOLDER)) return;
  let written = Promise.resolve();
  const write = () => {
    const signed = charters.signed();
    // The charter that waits may be the one in the file.
    if (!signed || charters.isWaiting) return;
    written = written
      .then(() => writeChanged(path, toPem('CHARTER', signed.encoded)))
      .catch((error: unknown) => log.warn('cluster.charter could not be updated', { error }));
  };
  charters.watch(write);
  write();
}
