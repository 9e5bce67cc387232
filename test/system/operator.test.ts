import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { rpcClient } from '../../node/admin/rpc/client.ts';
import { openCharterKey } from '../../node/cluster/charter-keys.ts';
import { openOperator } from '../../node/cluster/issue.ts';
import { dialCluster, openLink } from '../../node/p2p/operator/connect.ts';
import { RemoteRpc } from '../../node/p2p/operator/remote-rpc.ts';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { resolve } from '../e2e/resolver.ts';
import { presage, presageIn } from '../support/command.ts';

interface Status {
  readonly peers: { readonly connected: number };
  readonly agreement: { readonly members: number } | null;
}

const NEW_SITE = 'films.example';

let origin: TestOrigin;
let cluster: TestCluster;
/** The operator's directory. */
let directory: string;
const cleanups: (() => void)[] = [];

beforeAll(async () => {
  origin = await startOrigin();
  directory = scratch((fn) => cleanups.push(fn));
  cluster = await startCluster(
    directory,
    3,
    // The last PoP must learn the founders from its peers and request admission.
    { origin: origin.url, founders: (index) => index < 2 },
  );
  await cluster.meshed();
});

afterAll(async () => {
  await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
  await origin.close();
  for (const cleanup of cleanups) cleanup();
});

const film = (pop: Daemon, path: string) =>
  http({ url: `${pop.ready.http}${path}`, headers: { host: NEW_SITE } });

/** Whether a PoP serves the new site, whose origin has a base path of its own. */
const servesFilms = async (pop: Daemon, path: string) =>
  (await film(pop, path)).body.equals(bodyOf(`/films${path}`, 1, origin.sizeOf(path)));

it('logs the PoP name from the certificate', () => {
  const names = cluster.pops.map((pop) => /"pop":"([^"]+)"/.exec(pop.log())?.[1]);
  expect(names).toEqual(cluster.names);
});

describe("The operator's directory", () => {
  const run = (...args: string[]) => presageIn(directory, ...args);
  const addressOfFirst = async () =>
    (await rpcClient(cluster.pops[0]!.dataDir).call('status', {})).addresses.p2p[0]!;

  it('runs commands at any PoP, or at the named one', async () => {
    const port = /tcp\/(\d+)/.exec(await addressOfFirst())?.[1];
    expect((await run('peers', '--via', `127.0.0.1:${port}`)).said).toMatch(/pop2.*\(from pop0/s);
    expect(JSON.parse((await run('status', '--on', 'pop1', '--json')).said)).toMatchObject({ name: 'pop1' });
    expect((await run('purge', '--tag', 'news', '--wait')).said).toContain('all PoPs have acknowledged');
    expect(await run('status', '--on', 'pop9')).toMatchObject({
      code: 1,
      said: expect.stringContaining('pop0, pop1, pop2'),
    });
    expect(await run('drain')).toMatchObject({
      code: 1,
      said: expect.stringContaining('presage drain NAME'),
    });
    expect((await run('export')).said).toContain('Run it on the machine of a PoP');
    expect((await run('config', '--running')).said).toMatch(/dataDir .*\(from pop0/s);
    // A script that checks a local PoP must not get the health of another.
    expect((await run('status', '--data-dir', 'none')).said).toContain('RPC_UNREACHABLE');
  });

  it('refuses a charter key, and methods that work with files of the PoP', async () => {
    const call = async (connect: ConstructorParameters<typeof RemoteRpc>[0], method: string) => {
      const remote = new RemoteRpc(connect, {});
      const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method });
      return remote.send(body, String, new AbortController().signal).finally(() => remote.close());
    };
    const operator = await openOperator(directory);
    expect(await call(() => openLink(operator), 'export')).toContain('OPERATOR_REFUSED');
    const file = join(directory, 'ci.key');
    expect((await run('keys', 'delegate', 'ci', '--dir', directory, '--out', file)).code).toBe(0);
    const key = openCharterKey(readFileSync(file, 'utf8'), file);
    await expect(call(async () => dialCluster(key, [await addressOfFirst()]), 'status')).rejects.toThrow(
      'needs operator.key',
    );
  });

  it('serves the dashboard on loopback, only with its token', async () => {
    const command = presage(['dashboard', '--read-only'], { cwd: directory });
    await until('the link is printed', () => command.printed.out.endsWith('\n'));
    const { origin: url, hash } = new URL(command.printed.out);
    const client = rpcClient({ url, token: hash.replace('#token=', '') });
    const [overview] = await Promise.all([
      client.call('overview', {}),
      client.call('gain', {}),
      client.call('top', {}),
    ]);
    expect([overview.pops.length, overview.readOnly]).toEqual([3, true]);
    await expect(client.call('purge', { tag: 'a' })).rejects.toMatchObject({ code: 'RPC_READ_ONLY' });
    await expect(rpcClient({ url, token: 'wrong' }).call('overview', {})).rejects.toMatchObject({
      code: 'RPC_UNAUTHORISED',
    });
    process.emit('SIGINT');
    expect((await command).code).toBe(0);
  });
});

describe('A new charter', () => {
  it('spreads from one PoP to all, and survives a restart with the old file', async () => {
    for (const pop of cluster.pops) expect(await servesFilms(pop, '/before')).toBe(false);
    await cluster.updateCharter(
      1,
      (toml) =>
        `${toml}\n[[sites]]\nid = "films"\nhosts = ["${NEW_SITE}"]\norigin = "${origin.url}/films"\nzone = "films.test"\n`,
    );
    for (const [index, pop] of cluster.pops.entries()) {
      await until(`pop${index} serves the new site`, () => servesFilms(pop, `/${index}`));
      await until(
        `pop${index} answers for its zone`,
        async () => (await resolve(pop, 'films.test', '10.0.7.0'))[0] === '127.0.0.1',
      );
    }
    expect(await cluster.pops[2]?.stop()).toBe(0);
    const again = await cluster.restart(2);
    expect(await servesFilms(again, '/again')).toBe(true);
  });
});

it('disconnects a revoked PoP everywhere and removes it from the roster', async () => {
  const [first, second, third] = cluster.pops as [Daemon, Daemon, Daemon];
  const statusOf = async (pop: Daemon) => {
    const { peers, agreement } = await pop.rpc<Status>('status');
    return { connected: peers.connected, members: agreement?.members };
  };
  await until('all three are members', async () => (await statusOf(third)).members === 3);
  await cluster.revoke(2, 1);
  for (const pop of [first, second]) {
    await until('the two are left', async () => {
      const { connected, members } = await statusOf(pop);
      return connected === 1 && members === 2;
    });
  }
  await until('the third is alone', async () => (await statusOf(third)).connected === 0);
});
