import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { available, installed, PATH } from '../../programs.ts';
import type { Outcome, Plan } from './plan.ts';

/** Whether this machine can run a race. */
export const canRace = (): boolean =>
  installed('nginx', 'ip', 'unshare') &&
  available('root with /dev/net/tun', process.getuid?.() === 0 && existsSync('/dev/net/tun'));

/**
 * Runs a plan as the first process of new namespaces for processes, mounts and the network. When that process ends, for
 * whatever reason, the kernel ends all servers and removes their devices and files. Nothing has a name outside, so
 * several races can run side by side, and none can reach another host.
 */
export async function runPlan(plan: Plan, signal?: AbortSignal): Promise<Outcome> {
  const namespaces = ['--net', '--pid', '--fork', '--kill-child', '--mount-proc'];
  const child = spawn('unshare', [...namespaces, process.execPath, join(import.meta.dirname, 'track.ts')], {
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    serialization: 'advanced',
    env: { ...process.env, PATH },
    killSignal: 'SIGKILL',
    signal,
  });
  let outcome: Outcome | undefined;
  child.once('message', (message: Outcome) => {
    outcome = message;
  });
  child.send(plan);
  const [code] = await once(child, 'close');
  if (!outcome) throw new Error(`the race ended without a result, with exit code ${code}`);
  return outcome;
}
