/**
 * The control of the soak test: one client and an undisturbed nginx, beside the PoPs. Its rate falls when the machine
 * slows down or has other work. It has its own process and origin, so it waits for no PoP and for no other client.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startNginx } from '../bench/http-servers.ts';
import { Clients } from './clients.ts';
import { Journal } from './journal.ts';
import { Site } from './site.ts';

const REPORT_MS = 200;

export interface Control {
  /** Correct responses since the start. */
  readonly responses: number;
}

/** Starts the control, which ends with this process. Throws if it cannot start. */
export async function startControl(): Promise<Control> {
  const control = { responses: 0 };
  const child = fork(import.meta.filename).on('message', (responses: number) => {
    control.responses = responses;
  });
  await Promise.race([once(child, 'message'), once(child, 'exit')]);
  if (child.exitCode !== null) throw new Error('the control did not start; it needs nginx in PATH');
  return control;
}

async function runControl(): Promise<never> {
  const directory = mkdtempSync(join(tmpdir(), 'presage-control-'));
  const nginx = await startNginx(directory, await new Site().listen());
  process.on('exit', () => {
    nginx.process.kill();
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  });
  nginx.process.on('exit', () => process.exit(1));
  for (const event of ['disconnect', 'SIGINT', 'SIGTERM', 'SIGHUP']) process.on(event, () => process.exit());
  const clients = new Clients(() => nginx.secure, { oldestAllowed: () => 0 }, new Journal(directory), 0);
  const { totals } = clients;
  setInterval(() => totals.responses > 0 && process.send?.(totals.responses), REPORT_MS);
  return clients.run();
}

if (import.meta.main) await runControl();
