import { freePort } from '../../../support/ports.ts';
import type { Stage } from '../stage.ts';

/** Debian's Python, which sees Debian's packages. */
export const PYTHON = '/usr/bin/python3';
export const pythonPackage = (name: string): string => `/usr/lib/python3/dist-packages/${name}`;

/** Serves `application` of the file `app.py` in a folder, and returns the port. */
export async function startGunicorn(stage: Stage, cwd: string): Promise<number> {
  const port = await freePort();
  const flags = ['--bind', `127.0.0.1:${port}`, '--threads', '8', '--preload', '--graceful-timeout', '0'];
  await stage.serve(port, PYTHON, ['-m', 'gunicorn', ...flags, 'app'], { cwd });
  return port;
}
