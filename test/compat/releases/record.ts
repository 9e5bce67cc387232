import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Daemon } from '../../e2e/daemon.ts';
import { execute, ROOT } from '../../support/package.ts';
import { hasFeatures, openAuthority } from './features.ts';
import { pathOf, RELEASES } from './fixtures.ts';
import { openOrigin } from './origin.ts';
import { jsonOf, type Program, programIn } from './program.ts';
import {
  createOperator,
  DOCUMENTS,
  flagsOf,
  POPS,
  type PopName,
  type State,
  signRequests,
  writeRecords,
} from './state.ts';
import { addCommands, addDaemon, addDeclared, addEvents, addMetrics, Surface } from './surface.ts';

const USAGE = `Usage: npm run release:record -- COMMIT

Installs the commit in a temporary directory, runs it, and writes what it offers and stores to
test/compat/releases/fixtures/COMMIT/. Needs git, tar, pebble and the npm registry, and takes about three minutes.
`;

/** Each release gets ten ports above this one. Linux and the other tests choose lower ones. */
const FIRST_PORT = 61_100;

const report = (step: string): void => void process.stderr.write(`${step}\n`);

async function install(commit: string, root: string): Promise<Program> {
  mkdirSync(root);
  await execute('git', ['archive', '--output', `${root}.tar`, commit], { cwd: ROOT });
  await execute('tar', ['--extract', '--file', `${root}.tar`, '--directory', root]);
  await execute('npm', ['ci', '--prefer-offline', '--no-audit', '--no-fund'], { cwd: root });
  return programIn(root);
}

async function recordState(
  program: Program,
  directory: string,
  port: number,
  surface: Surface,
  authority: Awaited<ReturnType<typeof openAuthority>> | undefined,
): Promise<State> {
  const operator = join(directory, 'operator');
  report('reading commands and creating keys');
  const printed = await createOperator(program, operator, port);
  await addCommands(surface, program, operator, printed);
  const signed = await signRequests(program, operator);
  const invite = ['keys', 'invite', '--bootstrap', `/ip4/127.0.0.1/tcp/${port + 1}`, '--dir', operator];
  const canInvite = (await program.run(['keys', '--help'])).out.includes('\n  invite ');
  const invitation = canInvite ? (await jsonOf<{ token: string }>(program, invite)).token : undefined;

  report('running three PoPs');
  const { out: help } = await program.run(['start', '--help']);
  const pops = {} as Record<PopName, Daemon>;
  for (const name of POPS) {
    pops[name] = await program.start(join(directory, name), flagsOf(name, directory, port, help));
    authority?.delegateTo(pops.fra1);
  }
  const events = Promise.all(Object.values(pops).map((pop) => addEvents(surface, pop)));
  await addDaemon(surface, program, pops.standalone);
  const records = await writeRecords(pops, signed, authority !== undefined, (pop) =>
    addMetrics(surface, pop),
  );
  await events;
  const documents = Object.fromEntries(
    DOCUMENTS.map((file) => [file, printed[`keys show ${file}`] as object]),
  );
  return { recordedAt: Date.now(), port, documents, signed, invitation, ...records };
}

async function recordFormats({ root }: Program, result: string): Promise<void> {
  const folder = join(root, 'test/compat/releases');
  const { stdout } = await execute(process.execPath, [join(folder, 'print-formats.ts')]);
  writeFileSync(join(result, 'formats.json'), stdout);
}

async function record(release: string, work: string): Promise<void> {
  const [directory, result] = [join(work, 'state'), join(work, 'fixtures')];
  const port = FIRST_PORT + 10 * (Number.parseInt(release, 16) % 400);
  report(`installing ${release}`);
  const program = await install(release, join(work, 'release'));
  mkdirSync(result);
  await recordFormats(program, result);
  const surface = new Surface();
  addDeclared(surface, program);
  const closeOrigin = await openOrigin(port);
  const authority = (await hasFeatures(program)) ? await openAuthority(work, port) : undefined;
  const state = await recordState(program, directory, port, surface, authority).finally(() => {
    closeOrigin();
    return authority?.close();
  });
  writeFileSync(join(result, 'surface.txt'), String(surface));
  writeFileSync(join(result, 'state.json'), `${JSON.stringify(state, undefined, 2)}\n`);
  await execute('tar', ['--create', '--gzip', '--file', join(result, 'state.tar.gz'), 'operator', ...POPS], {
    cwd: directory,
  });
  cpSync(result, pathOf(release, ''), { recursive: true });
}

const [commit, ...rest] = process.argv.slice(2);
if (commit === undefined || commit.startsWith('-') || rest.length > 0) {
  process.stderr.write(USAGE);
  process.exit(commit === '--help' ? 0 : 2);
}
const work = mkdtempSync(join(tmpdir(), 'presage-'));
process.on('exit', () => rmSync(work, { recursive: true, force: true, maxRetries: 5 }));
try {
  const { stdout } = await execute('git', ['rev-parse', '--verify', `${commit}^{commit}`], { cwd: ROOT });
  const release = stdout.slice(0, 7);
  if (RELEASES.includes(release))
    throw new Error(`${release} is recorded already, and its fixtures never change`);
  await record(release, work);
  report(`wrote ${pathOf(release, '')}`);
} catch (error) {
  report(`error: ${(error as Error).message}`);
  process.exit(1);
}
