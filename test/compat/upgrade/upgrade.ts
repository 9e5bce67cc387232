import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { CHECKOUT } from './cluster.ts';
import { personalPages } from './leaks.ts';
import { leftBehind } from './left-behind.ts';
import { startOrigin } from './load.ts';
import { Report } from './report.ts';
import { rollingUpgrade } from './rolling.ts';

/** The first release that works in one cluster with later ones. */
const FIRST_COMPATIBLE = 'a4e6b54';
const LATEST = '7bf2d8a5';
const USAGE = `Usage: npm run test:upgrade -- [COMMIT]

Upgrades five PoPs from COMMIT [${LATEST}] to this checkout, one at a time, under load with purges, and checks
that personal pages which COMMIT has stored are not served afterwards. For a commit before ${FIRST_COMPATIBLE}, checks that the
cluster reports a PoP of it instead. Needs Linux, git, tar and the npm registry.`;

const execute = promisify(execFile);
const git = (...args: string[]) => execute('git', args, { cwd: CHECKOUT });
const succeeds = (running: Promise<unknown>) =>
  running.then(
    () => true,
    () => false,
  );

const [commit = LATEST, ...surplus] = process.argv.slice(2);
if (commit.startsWith('-') || surplus.length > 0) {
  console.log(USAGE);
  process.exit(commit === '--help' ? 0 : 2);
}
if (!(await succeeds(git('rev-parse', '--verify', `${commit}^{commit}`)))) {
  console.error(`${commit} is not in this clone. Fetch the whole history, or name another commit.`);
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

const isCompatible = await succeeds(git('merge-base', '--is-ancestor', FIRST_COMPATIBLE, commit));
const origin = await startOrigin();
try {
  if (isCompatible) await personalPages(old, mkdtempSync(join(directory, 'personal-')), report);
  await (isCompatible ? rollingUpgrade : leftBehind)(old, directory, origin, report);
} catch (error) {
  report.check(String(error), false);
}
report.step(report.failures === 0 ? 'passed' : `${report.failures} checks failed`);
process.exit(report.failures === 0 ? 0 : 1);
