import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { type Daemon, http, PRESAGE, scratch, startDaemon, until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { elapse } from '../../support/real-time.ts';
import { SEED } from '../../support/seed.ts';

const NAMES = ['a', 'b', 'c'];
const PAGES = 20;
/** The PoPs that die together in each step. */
const STEPS = [['a'], ['b'], ['c'], ['a'], ['b'], ['c'], ['a', 'b']];

it('a cluster outlives all of its machines, twice', async ({ onTestFinished }) => {
  const directory = scratch(onTestFinished);
  const at = (...path: string[]) => join(directory, ...path);
  const keys = (...args: string[]) =>
    promisify(execFile)(process.execPath, [PRESAGE, 'keys', ...args, '--dir', at('operator')]);
  const versions = Array.from({ length: PAGES }, () => 0);
  /** The version of each page that a complete purge has promised. */
  const promised = [...versions];
  const origin = createServer(({ url = '' }, response) => {
    response.setHeader('cache-control', 'max-age=3600');
    response.end(`${url} ${versions[Number(url.slice(1))]}`);
  }).listen(await freePort(), '127.0.0.1');
  await once(origin, 'listening');
  const living = new Map<string, Daemon>();
  let isRunning = true;
  onTestFinished(async () => {
    isRunning = false;
    await Promise.all([...living.values()].map((pop) => pop.stop('SIGKILL')));
    origin.close();
  });
  const peers = () => [...living.values()].map(({ ready }) => ready.p2p ?? '');
  const random = seededRandom(SEED);
  const any = () => [...living][Math.floor(random.float() * living.size)]!;

  let version = 0;
  const sign = async () => {
    const site = `id = "www"\nhosts = ["*"]\norigin = "http://127.0.0.1:${(origin.address() as AddressInfo).port}"`;
    const rules = `rules = [{ path = ["/leak${++version}"], respond = 403 }]`;
    writeFileSync(
      at('charter.toml'),
      `version = ${version}\nepoch = "1s"\nregions = ["eu"]\n[[sites]]\n${site}\n${rules}\n`,
    );
    await keys('charter', at('charter.toml'));
  };
  const start = async (name: string, home: string) => {
    copyFileSync(at('operator', 'charter.pem'), join(home, 'charter.pem'));
    const pop = await startDaemon(join(home, 'data'), [
      ...['--cluster-key', join(home, `${name}.key`), '--cluster-certificate', join(home, `${name}.pem`)],
      ...[
        '--cluster-charter',
        join(home, 'charter.pem'),
        '--cluster-founders',
        at('operator', 'founders.pem'),
      ],
      ...['--listen', '/ip4/127.0.0.1/tcp/0', ...peers().flatMap((address) => ['--bootstrap', address])],
    ]);
    living.set(name, pop);
  };
  const changeRule = async () => {
    await sign();
    const [, first] = any();
    copyFileSync(at('operator', 'charter.pem'), join(first.dataDir, '..', 'charter.pem'));
    first.process.kill('SIGHUP');
    for (const [name, { ready }] of living) {
      const url = `${ready.http}/leak${version}`;
      await until(`${name} obeys version ${version}`, async () => (await http({ url })).status === 403);
    }
  };
  const purge = (pop: Daemon, page: number) =>
    pop.rpc<Result<'purge'>>('purge', { url: `http://www.test/${page}`, wait: true });
  const isWell = async () => {
    for (const [name, pop] of living) {
      let height: number | undefined;
      await until(`${name} decides with all ${living.size}`, async () => {
        const { agreement } = await pop.rpc<Result<'status'>>('status');
        if (agreement?.members !== living.size) return false;
        height = Math.min(height ?? agreement.height, agreement.height);
        return agreement.height > height;
      });
      await until(`a purge at ${name} is complete`, async () => (await purge(pop, 0)).complete);
    }
  };

  await keys('cluster', '--name', 'theseus');
  await sign();
  for (const name of NAMES) await keys('pop', '--name', name, '--region', 'eu', '--out', at(name));
  await keys('founders');
  for (const name of NAMES) await start(name, at(name));
  await isWell();

  const faults: string[] = [];
  const counts = { requests: 0, purges: 0, complete: 0 };
  /** Repeats an action at random PoPs. A failure counts unless the PoP was killed meanwhile. */
  const repeat = async (pauseMs: number, act: (pop: Daemon, page: number) => Promise<void>) => {
    while (isRunning) {
      const [name, pop] = any();
      await act(pop, Math.floor(random.float() * PAGES)).catch((error: unknown) => {
        if (isRunning && living.get(name) === pop) faults.push(`${name}: ${String(error)}`);
      });
      await elapse(pauseMs, 'pace');
    }
  };
  const request = async ({ ready }: Daemon, page: number) => {
    const least = promised[page]!;
    const { status, text } = await http({ url: `${ready.http}/${page}`, headers: { host: 'www.test' } });
    const [path, served] = text.split(' ');
    counts.requests += 1;
    if (status !== 200 || path !== `/${page}` || !(Number(served) >= least))
      faults.push(`/${page}: ${status} ${text}, after the purge of ${least}`);
  };
  const publish = async (pop: Daemon, page: number) => {
    const published = ++versions[page]!;
    const { complete } = await purge(pop, page);
    counts.purges += 1;
    counts.complete += Number(complete);
    if (complete) promised[page] = published;
  };
  const load = Promise.all([repeat(20, request), repeat(20, request), repeat(200, publish)]);

  for (const [step, names] of STEPS.entries()) {
    const dying = names.map((name) => living.get(name)!);
    for (const name of names) living.delete(name);
    await Promise.all(dying.map((pop) => pop.stop('SIGKILL')));
    await changeRule();
    expect((await purge(any()[1], 0)).missing.map(({ name }) => name).sort()).toEqual(names);
    for (const name of names)
      await keys('replace', name, '--out', at(`${name}${step}`), '--via', peers()[0]!);
    await changeRule();
    for (const name of names) await start(name, at(`${name}${step}`));
    await isWell();
    await changeRule();
    for (const pop of living.values()) {
      const listed = (await pop.rpc<Result<'peers'>>('peers')).peers;
      expect(listed.map(({ name }) => name).sort()).toEqual(NAMES);
    }
    expect(faults).toEqual([]);
    console.log(`replaced ${names.join(' and ')}`, counts);
  }
  isRunning = false;
  await load;
  expect(faults).toEqual([]);
});
