import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { FileOrigin, MIB } from '../support/file-origin.ts';

const METHODS = ['PUT', 'POST'];

const send = ({ ready }: Daemon, method: string, path: string) =>
  http({ url: ready.http + path, method, headers: { host: 'www.test' } });

/** Starts an origin with a video for each method, which is stored in slices. All versions of a file have the same size and ETag. */
async function begin() {
  const origin = new FileOrigin();
  origin.fields = { 'content-type': 'video/mp4' };
  const url = await origin.listen();
  onTestFinished(() => origin.close());
  const replace = (path: string) => origin.put(path, randomBytes(10 * MIB), '"same"');
  const store = (pop: Daemon, path: string) =>
    until(`${path} is stored`, async () => {
      const before = origin.requests.length;
      await send(pop, 'GET', path);
      return origin.requests.length === before;
    });
  const write = async (pop: Daemon, method: string) => {
    const body = replace(`/${method}`);
    origin.refuse = () => [204];
    await send(pop, method, `/${method}`);
    origin.refuse = () => undefined;
    return async (reader: Daemon) => (await send(reader, 'GET', `/${method}`)).body.equals(body);
  };
  for (const method of METHODS) replace(`/${method}`);
  return { url, store, write };
}

it('serves no old slice after a restart and writes that keep size and ETag', async () => {
  const { url, store, write } = await begin();
  const directory = scratch(onTestFinished);
  let pop = await startDaemon(directory, ['--origin', url]);
  onTestFinished(async () => void (await pop.stop('SIGKILL')));
  for (const method of METHODS) await store(pop, `/${method}`);
  await pop.stop();
  pop = await startDaemon(directory, ['--origin', url]);
  for (const method of [...METHODS, ...METHODS])
    expect(await (await write(pop, method))(pop), method).toBe(true);
});

it.each([0, 1])('nor does a cluster, if the write goes through PoP %i', async (writer) => {
  const { url, store, write } = await begin();
  const { pops, restart, meshed } = await startCluster(scratch(onTestFinished), 2, {
    origin: url,
    waitsForPeers: true,
  });
  onTestFinished(async () => void (await Promise.all(pops.map((pop) => pop.stop('SIGKILL')))));
  await meshed();
  for (const method of METHODS) await store(pops[0]!, `/${method}`);
  await Promise.all(pops.map((pop) => pop.stop()));
  for (const index of [0, 1]) await restart(index);
  await meshed();
  for (const method of METHODS) {
    const isCurrentAt = await write(pops[writer]!, method);
    expect(await isCurrentAt(pops[writer]!), method).toBe(true);
    await until(`the ${method} has reached the peer`, () => isCurrentAt(pops[1 - writer]!));
  }
});
