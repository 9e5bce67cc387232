import { spawn } from 'node:child_process';
import { createCipheriv, hash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { Agent, createServer, get } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { startDaemon } from '../e2e/daemon.ts';
import { execute, ROOT } from '../support/package.ts';
import { freePort } from '../support/ports.ts';
import { FINISHED, killRepeatedly, STARTED, Starting } from '../system/migrations/kills.ts';
import type { BenchResult } from './bench.ts';

const RELEASE = '429bf85';
const RESPONSES = Number(process.env.MIGRATE_RESPONSES ?? 100_000);
/** Further responses, which are stored and then purged. */
const PURGED = 100;
const KILLS = 20;
const CLIENTS = 32;
/** Time for which the daemon runs between two measurements of the disk. */
const SAMPLE_MS = 200;
/** The installed release and the directory that it wrote stay here for the next run. */
const HOME = join(tmpdir(), 'presage-bench-migrate');
const SOURCE = join(HOME, String(RESPONSES));
const OLD_MAIN = join(HOME, RELEASE, 'node/presage.ts');

const report = (text: string): void => void process.stderr.write(`${text}\n`);
const megabytes = (bytes: number): string => `${(bytes / 1e6).toFixed(0)} MB`;

/** One in 1,000 bodies has 1 to 3 MB, one in 100 has 70 to 470 kB, and the others up to 8 kB. None compresses. */
function bodyOf(number: number): Buffer {
  const key = hash('sha256', String(number), 'buffer');
  const share = key.readUInt32BE() / 2 ** 32;
  const [least, range] = number % 1_000 === 0 ? [1e6, 2e6] : number % 100 === 0 ? [7e4, 4e5] : [100, 8e3];
  return createCipheriv('aes-256-ctr', key, Buffer.alloc(16)).update(
    Buffer.alloc(Math.floor(least + share * range)),
  );
}

/** Every seventh response belongs to a private site, and is encrypted on disk. */
const hostOf = (number: number): string => (number % 7 === 0 ? 'vip.example' : 'www.example');

const FLAGS = [
  ...['--dns', '127.0.0.1:0', '--listen', '/ip4/127.0.0.1/tcp/0'],
  ...['--cluster-key', join(SOURCE, 'keys/fra1.key'), '--cluster-certificate', join(SOURCE, 'keys/fra1.pem')],
  ...['charter', 'founders'].flatMap((kind) => [`--cluster-${kind}`, join(SOURCE, `keys/${kind}.pem`)]),
];
const NEW_FLAGS = [...FLAGS, '--http', '127.0.0.1:0', '--transfer', '127.0.0.1:0'];

/** Requests the responses with these numbers, and returns the numbers of those that are not hits with the right body. */
async function notHits(url: string, numbers: readonly number[]): Promise<number[]> {
  const authorization = `Bearer ${readFileSync(join(SOURCE, 'token'), 'utf8')}`;
  const agent = new Agent({ keepAlive: true });
  const queue = numbers.values();
  const others: number[] = [];
  const client = async () => {
    for (const number of queue) {
      const host = hostOf(number);
      const headers = host === 'vip.example' ? { host, authorization } : { host };
      const [response] = await once(get(`${url}/${number}`, { agent, headers }), 'response');
      const isRight = (await buffer(response)).equals(bodyOf(number));
      if (!isRight || !/; hit(?!.*storing)/.test(response.headers['cache-status'])) others.push(number);
    }
  };
  await Promise.all(Array.from({ length: CLIENTS }, client));
  agent.destroy();
  return others;
}

const numbersFrom = (first: number, length: number): number[] => Array.from({ length }, (_, i) => first + i);

async function installRelease(): Promise<void> {
  const root = join(HOME, RELEASE);
  if (existsSync(join(root, 'node_modules/.package-lock.json'))) return;
  report(`installing ${RELEASE}`);
  mkdirSync(root, { recursive: true });
  await execute('git', ['archive', '--output', `${root}.tar`, RELEASE], { cwd: ROOT });
  await execute('tar', ['--extract', '--file', `${root}.tar`, '--directory', root]);
  await execute('npm', ['ci', '--omit=dev', '--prefer-offline', '--no-audit', '--no-fund'], { cwd: root });
}

async function createKeys(origin: string): Promise<void> {
  const old = (...args: string[]) =>
    execute(process.execPath, [OLD_MAIN, ...args, '--dir', join(SOURCE, 'keys')]);
  const site = (id: string) => `[[sites]]\nid = "${id}"\nhosts = ["${id}.example"]\norigin = "${origin}"\n`;
  const charter = join(SOURCE, 'charter.toml');
  writeFileSync(charter, `version = 1\nregions = ["eu"]\n${site('www')}${site('vip')}private = true\n`);
  await old('keys', 'cluster', '--name', 'bench');
  await old('keys', 'charter', charter);
  await old('keys', 'pop', '--name', 'fra1', '--region', 'eu', '--address', '127.0.0.1');
  await old('keys', 'founders');
  const { stdout } = await old(
    'sign',
    'http://vip.example/',
    '--prefix',
    '/',
    '--token',
    '--expires',
    '300d',
    '--json',
  );
  writeFileSync(join(SOURCE, 'token'), JSON.parse(stdout).token);
}

/** Lets a daemon of the old release fetch all responses. The origin is closed afterwards, so a later miss fails. */
async function writeSource(): Promise<void> {
  await installRelease();
  report(`${RELEASE} stores ${RESPONSES} responses in ${SOURCE}`);
  rmSync(SOURCE, { recursive: true, force: true });
  mkdirSync(SOURCE);
  const origin = createServer(({ url = '' }, response) => {
    const number = Number(url.slice(1));
    response.setHeader('cache-control', 'public, max-age=31536000');
    response.setHeader('etag', `"${number}"`);
    response.setHeader('surrogate-key', number < RESPONSES ? 'kept' : 'purged');
    response.end(bodyOf(number));
  });
  const [originPort, port] = [await freePort(), await freePort()];
  await once(origin.listen(originPort, '127.0.0.1'), 'listening');
  await createKeys(`http://127.0.0.1:${originPort}`);
  const dataDir = join(SOURCE, 'data');
  const flags = ['--data-dir', dataDir, '--http', `127.0.0.1:${port}`, '--log-level', 'error', ...FLAGS];
  const daemon = spawn(process.execPath, [OLD_MAIN, 'start', ...flags], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  try {
    await once(daemon.stdout, 'data');
    let missing = numbersFrom(0, RESPONSES + PURGED);
    for (let round = 0; missing.length > 0; round += 1) {
      if (round === 10) throw new Error(`${RELEASE} does not store ${missing.length} responses`);
      missing = await notHits(`http://127.0.0.1:${port}`, missing);
    }
    await execute(process.execPath, [OLD_MAIN, 'purge', '--tag', 'purged', '--data-dir', dataDir]);
  } finally {
    daemon.kill();
    await once(daemon, 'exit');
    origin.close().closeAllConnections();
  }
  writeFileSync(join(SOURCE, 'complete'), '');
}

/** Runs `use` on a copy of the source. */
async function withCopy<T>(use: (dataDir: string) => Promise<T>): Promise<T> {
  const dataDir = join(HOME, `copy-${process.pid}`);
  try {
    await execute('cp', ['-a', join(SOURCE, 'data'), dataDir]);
    await execute('sync', ['--file-system', dataDir]);
    return await use(dataDir);
  } finally {
    rmSync(dataDir, { recursive: true, force: true });
  }
}

const diskUse = async (path: string): Promise<number> =>
  Number.parseInt((await execute('du', ['--summarize', '--block-size=1', path])).stdout, 10);

/** Starts the daemon and requests every response. Returns its log and the number of wrong results. */
async function check(dataDir: string): Promise<{ log: string; readyMs: number; wrong: number }> {
  const daemon = await startDaemon(dataDir, NEW_FLAGS);
  try {
    const url = daemon.ready.http!;
    const lost = (await notHits(url, numbersFrom(0, RESPONSES))).length;
    const revived = PURGED - (await notHits(url, numbersFrom(RESPONSES, PURGED))).length;
    report(`${RESPONSES - lost} of ${RESPONSES} responses are hits, and ${revived} of ${PURGED} purged ones`);
    return { log: daemon.log(), readyMs: daemon.readyMs, wrong: lost + revived };
  } finally {
    await daemon.stop();
  }
}

async function measureTime(dataDir: string): Promise<{ seconds: number; wrong: number }> {
  const { log, readyMs, wrong } = await check(dataDir);
  const seconds = JSON.parse(log.split('\n').find((line) => line.includes(FINISHED))!).tookMs / 1_000;
  report(`time: migrated in ${seconds.toFixed(1)} s, ready after ${(readyMs / 1_000).toFixed(1)} s`);
  return { seconds, wrong };
}

/** Suspends the daemon for each measurement, so that no file moves meanwhile. */
async function measureDisk(dataDir: string): Promise<void> {
  const samples = [await diskUse(dataDir)];
  const daemon = new Starting(dataDir, NEW_FLAGS);
  try {
    await daemon.until(() => daemon.log.includes(STARTED));
    while (!daemon.log.includes(FINISHED) && daemon.process.exitCode === null) {
      await sleep(SAMPLE_MS);
      daemon.process.kill('SIGSTOP');
      await sleep(20);
      samples.push(await diskUse(dataDir));
      daemon.process.kill('SIGCONT');
    }
  } finally {
    await daemon.kill();
  }
  const [before, peak, after] = [samples[0]!, Math.max(...samples), samples.at(-1)!].map(megabytes);
  report(`disk: ${before} before, at most ${peak} in ${samples.length} samples, ${after} afterwards`);
}

/** Returns the number of wrong results, and of kills that came too late. */
async function checkKills(dataDir: string): Promise<number> {
  const messages = await killRepeatedly(dataDir, NEW_FLAGS, { kills: KILLS, largeMs: RESPONSES / 100 });
  const during = messages.filter((message) => message !== FINISHED);
  const counts = [...new Set(during)].map(
    (one) => `${during.filter((other) => other === one).length} after "${one}"`,
  );
  report(`kills: ${during.length} during the migration: ${counts.join(', ')}`);
  return KILLS - during.length + (await check(dataDir)).wrong;
}

/**
 * Migrates copies of a data directory that the first release wrote. The cases are `time`, `disk` and `kills`. Compares
 * the seconds of the migration with those of `cp` and `sync` of the directory.
 */
export async function run({ cases }: { cases: readonly string[] }): Promise<BenchResult> {
  const isWanted = (name: string): boolean => cases.length === 0 || cases.includes(name);
  if (!existsSync(join(SOURCE, 'complete'))) await writeSource();
  let [ours, peer, wrong] = [0, 0, 0];
  if (isWanted('time')) {
    const startedAt = performance.now();
    ({ seconds: ours, wrong } = await withCopy((dataDir) => {
      peer = Math.round(performance.now() - startedAt) / 1_000;
      return measureTime(dataDir);
    }));
  }
  if (isWanted('disk')) await withCopy(measureDisk);
  if (isWanted('kills')) wrong += await withCopy(checkKills);
  if (wrong > 0) process.exitCode = 1;
  return { name: 'migrate', unit: 's', ours, peer, ratio: peer && ours / peer, runs: [ours] };
}
