#!/usr/bin/env node
import { enableCompileCache, flushCompileCache } from 'node:module';
import { fileURLToPath } from 'node:url';

// When running from the sources, cache the compiled code: stripping types costs 200 ms and 20 MB per start. The cache
// is inside the package, because other users could plant code in a shared directory.
if (import.meta.url.endsWith('.ts') && process.env.NODE_COMPILE_CACHE === undefined) {
  const directory = fileURLToPath(new URL('../node_modules/.cache/presage', import.meta.url));
  enableCompileCache(directory);
  // Worker threads and child processes inherit the cache. With it, a worker takes 21 MB instead of 55.
  process.env.NODE_COMPILE_CACHE = directory;
}
/** Delay until the compile cache is written, ms. Node writes it on exit, but not if the daemon is killed. */
const FLUSH_MS = 5000;
setTimeout(flushCompileCache, FLUSH_MS).unref();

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
