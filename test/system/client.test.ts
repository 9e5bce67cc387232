import { generateKeyPairSync } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { globalAgent } from 'node:http';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { METHODS } from '../../node/admin/rpc/methods/methods.ts';
import { connect, purgeRemotely, type RemotePurge, signUrl } from '../../node/client/index.ts';
import { rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { type Daemon, http, scratch, startDaemon } from '../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { freePort } from '../support/ports.ts';

const SECRET = 'ab'.repeat(32);
const { privateKey } = generateKeyPairSync('ed25519');
const directory = scratch(afterAll);
let origin: TestOrigin;
let daemon: Daemon;
let rpcUrl: string;
let pop: { url: string; token: string };

function get(url: string) {
  const { host, pathname, search } = new URL(url);
  return http({ url: daemon.ready.http + pathname + search, headers: { host } });
}

const connectReader = () =>
  connect({ url: rpcUrl, token: readFileSync(join(daemon.dataDir, 'rpc.read.token'), 'utf8') });

beforeAll(async () => {
  origin = await startOrigin();
  const [config, rpc] = [join(directory, 'presage.toml'), `127.0.0.1:${await freePort()}`];
  const site = (id: string) =>
    `[[sites]]\nid = "${id}"\nhosts = ["${id}.example"]\norigin = "${origin.url}"\n`;
  const keys = `{ id = "a", secret = "${SECRET}" }, { id = "b", publicKey = "${Buffer.from(rawPublicKey(privateKey)).toString('hex')}" }`;
  writeFileSync(
    config,
    `${site('www')}watch = ["/feed?key=sesame"]\n${site('films')}private = true\naccessKeys = [${keys}]`,
  );
  daemon = await startDaemon(join(directory, 'data'), [
    '--config',
    config,
    '--rpc',
    rpc,
    '--http-threads',
    '1',
  ]);
  rpcUrl = `http://${rpc}`;
  const { token } = await connect(daemon).call('token.create', { name: 'cms', site: 'www' });
  pop = { url: daemon.ready.http!, token };
});

afterAll(async () => {
  await daemon?.stop('SIGKILL');
  await origin?.close();
});

describe('The client', () => {
  it('calls over the port as far as its token allows', async () => {
    const reader = connectReader();
    expect((await reader.call('status', {})).mode).toBe('alone');
    await expect(reader.call('config', {})).rejects.toMatchObject({ code: 'RPC_READ_ONLY' });
    await expect(connect({ url: rpcUrl, token: 'wrong' }).events()).rejects.toMatchObject({
      code: 'RPC_UNAUTHORISED',
    });
  });

  it('gets no credential in a URL with the token that only reads', async () => {
    const [url, key] = ['http://www.example/s/Xk3pQ9zL2sesame?code=sesame', 'www.example/s/Xk3pQ9…?code=…'];
    const [owner, reader] = [connect(daemon), connectReader()];
    await get(url);
    await owner.call('announce', { url, at: Date.now() + 60_000, expect: 1_000 });
    for (const purge of [{ url }, { prefix: url }, { url: `${url} sesame` }, { prefix: `${url} sesame` }])
      await owner.call('purge', { ...purge, soft: true }).catch(() => undefined);
    await expect.poll(async () => (await owner.call('watched', {})).indexes[0]?.checkedAt).toBeTruthy();
    const { key16 } = await owner.call('link', { url });
    const params: Record<string, object> = {
      forecast: { resource: key16 },
      'dns.route': { address: '10.0.0.1' },
    };
    const revealing = async (client: typeof owner) => {
      const names: string[] = [];
      for (const [name] of Object.entries(METHODS).filter(([, { rights }]) => rights === 'read')) {
        const reply = await client.call(name as 'status', params[name] ?? {}).catch(String);
        if (JSON.stringify(reply).includes('sesame')) names.push(name);
      }
      return names;
    };
    expect(await revealing(owner)).toEqual(expect.arrayContaining(['purges', 'watched', 'spread']));
    expect(await revealing(reader)).toEqual([]);
    expect((await reader.call('spread', { resource: key16 })).resources).toMatchObject([{ key, key16 }]);
  });

  it.each<[RemotePurge, string, string]>([
    [{ url: 'https://www.example/a(1).*' }, '/a(1).*', '/a(1).b'],
    [{ prefix: 'http://www.example/b+$' }, '/b+$/1', '/bb/1'],
    [{ tags: ['dir-c', 'größe'], soft: true }, '/c/1', '/d/1'],
  ])('purges %j from afar, and nothing else', async (purge, ...paths) => {
    const request = () => Promise.all(paths.map((path) => get(`http://www.example${path}`)));
    await request();
    expect((await purgeRemotely(pop, purge)).missing).toEqual([]);
    await request();
    expect(paths.map((path) => origin.asked.get(path))).toEqual([2, 1]);
  });

  it('keeps no connection, which the daemon could close unnoticed', async () => {
    globalAgent.destroy();
    await purgeRemotely(pop, { tags: ['none'] });
    expect([...Object.values(globalAgent.freeSockets), ...Object.values(globalAgent.sockets)].flat()).toEqual(
      [],
    );
  });

  it('reports a purge that has not happened', async () => {
    await expect(purgeRemotely(pop, { url: 'http://films.example/' })).rejects.toMatchObject({
      code: 'PURGE_SCOPE',
    });
    const url = 'http://www.example/';
    await expect(purgeRemotely(pop, { url, tags: ['a'] })).rejects.toThrow('exactly one');
    expect((await purgeRemotely(pop, { url, tags: undefined } as RemotePurge)).purged).toEqual([
      'www.example/',
    ]);
    await expect(purgeRemotely(pop, { tags: [] })).rejects.toMatchObject({ code: 'RPC_PARAMS' });
    await expect(purgeRemotely({ ...pop, url: origin.url }, { all: true })).rejects.toThrow('like a PoP');
  });

  it.each([
    ['a', SECRET],
    ['b', String(privateKey.export({ format: 'pem', type: 'pkcs8' }))],
  ])('signs URLs with the key %s', async (key, secret) => {
    const options = { key, secret, expires: new Date(Date.now() + 3_600_000) };
    const url = 'http://films.example/süß/one file.mp4?b=1&a=2';
    const [one, folder] = [signUrl(url, options), signUrl(url, { ...options, prefix: '/süß/' })];
    const responses = await Promise.all(
      [one, one.replace('one', 'two'), folder.replace('one', 'two')].map(get),
    );
    expect(responses.map(({ status }) => status)).toEqual([200, 403, 200]);
  });
});
