#!/usr/bin/env node
// Node 12 must be able to parse this file to print the version check: no top-level await, `?.` or `??`.
import { existsSync } from 'node:fs';
import nodeModule from 'node:module';
import os from 'node:os';
import { fileURLToPath } from 'node:url';

/** Delay until the compile cache is written, ms. Node writes it on exit, but not if the daemon is killed. */
const FLUSH_MS = 5000;

/** Time for the last output of a start that has failed, ms. */
const EXIT_MS = 500;

/** Threads that wait for disks. A busy event loop needs many, however few cores there are (`storage/disks/calls.ts`). */
const FILE_THREADS = { max: 256, shareOfTasks: 1 / 4 };

const { engines } = nodeModule.createRequire(import.meta.url)('../package.json');
const required = Number(engines.node.match(/\d+/));
if (Number.parseInt(process.versions.node, 10) >= required) void main();
else {
  process.stderr.write(
    `Presage needs Node ${required} or later, but this is Node ${process.versions.node}.\n`,
  );
  process.exitCode = 1;
}

/**
 * Returns the directory for compiled code, which shortens each start. It is never shared, because other users could
 * plant code there. For the same reason it ignores `HOME`, which `sudo` may pass on.
 */
function compileCache(): string | undefined {
  if (process.env.NODE_COMPILE_CACHE !== undefined) return process.env.NODE_COMPILE_CACHE;
  if (import.meta.url.endsWith('.ts'))
    return fileURLToPath(new URL('../node_modules/.cache/presage', import.meta.url));
  try {
    const { homedir } = os.userInfo();
    return existsSync(homedir) ? `${homedir}/.cache/presage` : undefined;
  } catch {
    // The user of a container need not have an account.
    return undefined;
  }
}

async function main(): Promise<void> {
  // A reload must not end a daemon that is still starting, or already closing.
  if (process.argv[2] === 'start') process.on('SIGHUP', () => undefined);
  // The kernel drops a signal for which process 1 has no handler. This one acts until a command adds its own.
  if (process.pid === 1)
    for (const signal of ['SIGTERM', 'SIGINT'] as const)
      process.on(
        signal,
        () => process.listenerCount(signal) === 1 && process.exit(process.argv[2] === 'start' ? 0 : 1),
      );
  // Node reads this when it first needs such a thread, and aborts if it cannot create them all.
  if (process.argv[2] === 'start' && process.env.UV_THREADPOOL_SIZE === undefined) {
    const { allowedTasks } = await import('./config/cgroups.ts');
    const allowed = Math.ceil(FILE_THREADS.shareOfTasks * allowedTasks());
    process.env.UV_THREADPOOL_SIZE = String(Math.min(FILE_THREADS.max, allowed));
  }
  const cache = compileCache();
  if (cache) {
    nodeModule.enableCompileCache(cache);
    // Worker threads and child processes inherit the cache. With it, a worker takes 21 MB instead of 55.
    process.env.NODE_COMPILE_CACHE = cache;
  }
  setTimeout(nodeModule.flushCompileCache, FLUSH_MS).unref();

  const [{ EXIT, printError, runCli }, { processIo }] = await Promise.all([
    import('./cli/cli.ts'),
    import('./platform/terminal.ts'),
  ]);
  const io = processIo();

  // EPIPE is normal, as in `presage replicas | head`. The daemon keeps serving even if its output is closed.
  for (const stream of [process.stdout, process.stderr]) {
    stream.on('error', (error: NodeJS.ErrnoException) => {
      if (process.argv[2] !== 'start') process.exit(error.code === 'EPIPE' ? EXIT.done : EXIT.failed);
    });
  }

  const fatal = (error: unknown) => {
    printError(error, io, process.argv.includes('--json'));
    process.exit(EXIT.failed);
  };
  process.on('uncaughtException', fatal);
  process.on('unhandledRejection', fatal);

  process.exitCode = await runCli(process.argv.slice(2), io);
  // `start` returns only if it fails. A thread or timer that is left must not keep a supervisor from restarting it.
  if (process.argv[2] === 'start') setTimeout(() => process.exit(), EXIT_MS).unref();
}
