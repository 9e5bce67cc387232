import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { request } from 'undici';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, scratch } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { freePort } from '../support/ports.ts';
import type { BenchOptions, BenchResult } from './bench.ts';

export const USAGE = 'npm run bench -- apply [bad] [killed]';

const HOSTS = ['www.test', 'img.test'];
const FILES = 20;
const PAUSE_MS = 25;

/** Clients that request stored files from all PoPs, and note each response that is no correct one from a cache. */
function startClients(pops: readonly Daemon[]) {
  let harmed: { pop: string; at: number }[] = [];
  let sent = 0;
  const ask = async ({ ready }: Daemon, turn: number) => {
    const path = `/file-${(turn >> 1) % FILES}`;
    const { statusCode, headers, body } = await request(`${ready.http}${path}`, {
      headers: { host: HOSTS[turn % 2] ?? '' },
    });
    const isRight = bodyOf(path, 1, 4_000).equals(await body.bytes());
    return statusCode === 200 && isRight && !String(headers['cache-status']).includes('bypass');
  };
  const timers = pops.map((pop) => {
    let turn = 0;
    return setInterval(async () => {
      sent += 1;
      if (!(await ask(pop, turn++).catch(() => false)))
        harmed.push({ pop: pop.ready.name ?? '', at: performance.now() });
    }, PAUSE_MS);
  });
  return {
    stop: () => timers.map(clearInterval),
    /** Returns the harm since the last call. */
    take() {
      const seconds = ((harmed.at(-1)?.at ?? 0) - (harmed[0]?.at ?? 0)) / 1000;
      const harm = { harmed: harmed.length, sent, pops: new Set(harmed.map(({ pop }) => pop)).size, seconds };
      [harmed, sent] = [[], 0];
      return harm;
    },
  };
}

/** Applies bad charters to three real PoPs under load, with a charter key. */
export async function run({ cases }: BenchOptions): Promise<BenchResult> {
  const cleanups: (() => void)[] = [];
  const directory = scratch((remove) => cleanups.push(remove));
  const origin = await startOrigin();
  const general = 'epoch = "5s"\nregions = ["r0", "r1", "r2"]\n';
  const site = (more = '', url = origin.url, hosts = HOSTS) =>
    `${general}[[sites]]\nid = "www"\nhosts = ${JSON.stringify(hosts)}\norigin = "${url}"\n${more}\n`;
  const cluster = await startCluster(directory, 3, { origin: origin.url, charter: () => site() });
  await cluster.meshed();
  const clients = startClients(cluster.pops);
  const rows: object[] = [];
  let worstPops = 0;

  const presage = async (args: string[], isKilled = false) => {
    const startedAt = performance.now();
    const child = spawn(process.execPath, ['node/presage.ts', ...args]);
    let errors = '';
    child.stderr.on('data', (chunk) => {
      errors += chunk;
      if (isKilled && errors.includes('Trying')) child.kill('SIGKILL');
    });
    const [output, [code]] = await Promise.all([text(child.stdout), once(child, 'close')]);
    return {
      said: output + (code === 1 ? errors : ''),
      code,
      tookSeconds: (performance.now() - startedAt) / 1000,
    };
  };
  const key = join(directory, 'ci.key');
  const apply = async (name: string, toml: string, options: string[], isKilled = false) => {
    writeFileSync(join(directory, 'next.toml'), toml);
    clients.take();
    const { said, ...ended } = await presage(
      ['apply', join(directory, 'next.toml'), '--key', key, ...options],
      isKilled,
    );
    if (ended.code !== 0) await sleep(isKilled ? 13_000 : 1_000);
    const row = { name, ...ended, ...clients.take() };
    rows.push({ ...row, said });
    worstPops = Math.max(worstPops, row.pops);
    process.stderr.write(`${said}${JSON.stringify(row)}\n\n`);
    return row;
  };

  try {
    await presage([
      'keys',
      'delegate',
      'ci',
      '--dir',
      directory,
      '--out',
      key,
      '--via',
      cluster.pops[0]?.ready.p2p ?? '',
    ]);
    await sleep(3_000);
    const wants = (name: string) => cases.length === 0 || cases.includes(name);
    const bad = {
      '403 for all': site('rules = [{ respond = 403 }]'),
      'a wrong origin': site('', `http://127.0.0.1:${await freePort()}`),
      'a removed host': site('', origin.url, HOSTS.slice(0, 1)),
      'no site': general,
      'a redirect loop': site('rules = [{ path = ["/*"], respond = 301, location = "/$1" }]'),
      'a bypass of everything': site('rules = [{ bypass = true }]'),
    };
    for (const [name, toml] of wants('bad') ? Object.entries(bad) : []) {
      await apply(name, toml, []);
      await apply(`${name}, --force`, toml, ['--force']);
    }
    if (wants('killed')) {
      await apply('403 for all, killed', bad['403 for all'], ['--force'], true);
      // The trial accepts this share, so only the silence of the command ends it.
      await apply(
        '403 for one file, killed',
        site('rules = [{ path = ["/file-0"], respond = 403 }]'),
        ['--force'],
        true,
      );
    }
  } finally {
    clients.stop();
    await Promise.all([...cluster.pops.map((pop) => pop.stop('SIGKILL')), origin.close()]);
    for (const remove of cleanups) remove();
  }
  return {
    name: 'apply',
    unit: 'PoPs harmed by a change',
    ours: worstPops,
    peer: 3,
    ratio: worstPops / 3,
    runs: [],
    rows,
  };
}
