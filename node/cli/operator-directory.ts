import { existsSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Returns the default of `--dir`: whichever of `.` and `operator` contains a cluster. If both or neither do, returns
 * `preferred`, which was the only default of the command in earlier releases.
 */
export const operatorDirectory = (cwd: string, preferred: '.' | 'operator'): string =>
  [preferred, '.', 'operator'].find((directory) => existsSync(join(cwd, directory, 'cluster.pem'))) ??
  preferred;
