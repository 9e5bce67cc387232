import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { LATEST } from '../releases/fixtures.ts';
import { CHECKOUT } from './cluster.ts';
import { largeFiles } from './large-files.ts';
import { leftBehind } from './left-behind.ts';
import { startOrigin } from './load.ts';
import { Report } from './report.ts';
import { rollingUpgrade } from './rolling.ts';

const USAGE = `Usage: npm run test:upgrade -- [COMMIT]

Upgrades five PoPs from COMMIT [${LATEST.slice(0, 8)}] to this checkout, one at a time, under load with purges. For another commit,
checks that one PoP of it and three of the checkout all report that they do not work together. Needs Linux, git, tar and the npm registry.`;

const execute = promisify(execFile);
const git = (...args: string[]) => execute('git', args, { cwd: CHECKOUT });

const [commit = LATEST, ...surplus] = process.argv.slice(2);
if (commit.startsWith('-') || surplus.length > 0) {
  console.log(USAGE);
  process.exit(commit === '--help' ? 0 : 2);
}
try {
  await git('rev-parse', '--verify', `${commit}^{commit}`).catch(() => git('fetch', 'origin', commit));
} catch (error) {
  console.error(
    `${commit} is neither in this clone nor at its origin. Use a clone with the whole history.\n${error}`,
  );
  process.exit(2);
}

const report = new Report();
const directory = mkdtempSync(join(tmpdir(), 'presage-upgrade-'));
const old = join(directory, 'release');
// Daemons are killed on exit, and a signal alone would skip that.
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(130));
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));

report.step(`installing ${commit}`);
mkdirSync(old);
await git('archive', '--output', `${old}.tar`, commit);
await execute('tar', ['--extract', '--file', `${old}.tar`, '--directory', old]);
await execute('npm', ['ci', '--omit=dev', '--prefer-offline', '--no-audit', '--no-fund'], { cwd: old });

const hash = (await git('rev-parse', `${commit}^{commit}`)).stdout.trim();
const origin = await startOrigin();
try {
  if (hash === LATEST) await largeFiles(old, mkdtempSync(join(directory, 'large-')), report);
  if (hash === LATEST) await rollingUpgrade(old, directory, origin, report);
  else await leftBehind(old, directory, origin, report);
} catch (error) {
  report.check(String(error), false);
}
report.step(report.failures === 0 ? 'passed' : `${report.failures} checks failed`);
process.exit(report.failures === 0 ? 0 : 1);
