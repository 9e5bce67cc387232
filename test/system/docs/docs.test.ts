import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { PRESAGE, scratch } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { STEP_LINES, scriptOf } from './page.ts';

const root = resolve(import.meta.dirname, '../../..');
const cleanups: (() => void)[] = [];
let directory: string;

// Set up a fresh copy of the repository, and an npm that downloads nothing.
beforeAll(() => {
  directory = scratch((fn) => cleanups.push(fn));
  const copied = [
    'package.json',
    'package-lock.json',
    'tsconfig.json',
    'tsconfig.build.json',
    '.ci/prepare',
    '.ci/declare',
  ];
  for (const name of [...copied, 'protocol', 'forecasting', 'actors', 'node', 'docs'])
    cpSync(join(root, name), join(directory, 'presage', name), { recursive: true });
  symlinkSync(join(root, 'node_modules'), join(directory, 'presage/node_modules'));
  mkdirSync(join(directory, 'bin'));
  // The packages are here already, or this test would not run.
  const npm = `#!/bin/sh
[ "$1" = ci ] && exit
PATH='${process.env.PATH}' exec npm "$@"
`;
  writeFileSync(join(directory, 'bin/npm'), npm);
  chmodSync(join(directory, 'bin/npm'), 0o755);
});
afterAll(() => {
  for (const cleanup of cleanups) cleanup();
});

/** The pages also use the default ports, without naming them. */
const DEFAULT_PORTS = 'export PRESAGE_HTTP_LISTEN=127.0.0.1:8080 PRESAGE_DNS_LISTEN=127.0.0.1:5353';

/** Replaces the ports of the pages by free ones, the same in all pages. */
async function withFreePorts(script: string): Promise<string> {
  const PORTS = /\b(?:53|74|75|80|90)\d\d\b/g;
  const ports = new Map<string, number>();
  for (const port of new Set(script.match(PORTS))) ports.set(port, await freePort());
  return script.replace(PORTS, (port) => String(ports.get(port)));
}

/** Longest run of a script, ms: below the deadline of a test, so that a failure shows the output. */
const SCRIPT_MS = 580_000;

/**
 * Runs a script in bash. Returns the exit code, null if it took too long, and all output, which ends with the
 * start of each step.
 */
async function run(script: string): Promise<{ code: number | null; output: string }> {
  const shell = spawn('bash', ['-c', script], {
    cwd: join(directory, 'presage'),
    // A process group, which also contains the daemons that the script leaves running.
    detached: true,
    env: {
      // The pages start several PoPs on this machine, and each would take threads for all its cores.
      PRESAGE_HTTP_THREADS: '1',
      HOME: directory,
      TMPDIR: directory,
      PATH: `${directory}/bin:${process.env.PATH}`,
      NODE_COMPILE_CACHE: join(directory, 'cache'),
      npm_config_offline: 'true',
    },
  });
  const end = () => void (shell.pid && process.kill(-shell.pid, 'SIGKILL'));
  process.on('exit', end);
  const timer = setTimeout(end, SCRIPT_MS);
  let output = '';
  for (const stream of [shell.stdout, shell.stderr])
    stream.on('data', (chunk: Buffer) => {
      output += chunk.toString();
    });
  const [code] = await once(shell, 'exit');
  clearTimeout(timer);
  process.off('exit', end);
  try {
    end();
  } catch {
    // No process of the group was left.
  }
  return { code, output: [output, ...(output.match(STEP_LINES) ?? [])].join('\n') };
}

const PAGES = [
  'docs/start/first-pop.md',
  'docs/start/first-cluster.md',
  'docs/guides/cluster.md',
  'docs/start/install.md',
];

it(`runs all commands in ${PAGES.join(', ')} as written`, async () => {
  const scripts = [DEFAULT_PORTS, ...PAGES.map((page) => scriptOf(readFileSync(join(root, page), 'utf8')))];
  const { code, output } = await run(await withFreePorts(scripts.join('\n')));
  expect(code, output).toBe(0);
});

/** The parts of the tutorial's output that depend on the time or the machine, such as rows and widths of tables. */
const VARYING = /^\d{4}-\d\d-\d\d .*|(?<=\S) {2,}|ttl=\d+|\(chance .*|clients waited about .*/gm;

it('makes the first request a hit in docs/start/prediction.md', async () => {
  const page = readFileSync(join(root, 'docs/start/prediction.md'), 'utf8');
  const script = [
    DEFAULT_PORTS,
    `presage() { node '${PRESAGE}' "$@"; }`,
    scriptOf(page.replace(VARYING, '…')),
    // A step is repeated until its output matches, so only the counts prove that the hit was the first request.
    'presage gain --json > ~/gain.json',
    'cp origin.log ~',
    'presage explain http://www.example.net/menu.pdf > ~/explain.txt',
  ];
  const { code, output } = await run(await withFreePorts(script.join('\n')));
  expect(code, output).toBe(0);
  const saved = (name: string) => readFileSync(join(directory, name), 'utf8');
  expect(JSON.parse(saved('gain.json')).total).toMatchObject({
    requests: 1,
    uses: 1,
    replaced: { originBytes: 50_000 },
  });
  expect(saved('explain.txt')).toContain('decision: this PoP expects');
  expect(saved('origin.log').match(/GET \/menu\.pdf/g)).toHaveLength(1);
});
