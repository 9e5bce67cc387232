import { lookup } from 'node:dns/promises';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { AcmeSession } from '../../../node/http/tls/acme/session.ts';
import { OutgoingProxy } from '../../../node/platform/outgoing-proxy.ts';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { http } from '../../e2e/daemon.ts';
import { webSocketServer } from '../../integration/ingest/signals/web-socket-server.ts';
import { presage } from '../../support/command.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { installed } from '../../support/programs.ts';
import { selfSigned } from '../../support/self-signed.ts';
import { LOGIN, startTinyproxy } from './programs/tinyproxy.ts';
import { Stage } from './stage.ts';

const PATIENTLY = { timeout: 90_000, interval: 200 };
const portOf = (url: string) => Number(new URL(url).port);
/** Returns the URL of a local server under a name that only the proxy knows. */
const far = (url: string) => url.replace('127.0.0.1', 'far.test');
/** A name that goes through the proxy, and that a PoP can look up too. */
const MACHINE = hostname().toLowerCase();
const hasName =
  MACHINE !== 'localhost' && (await lookup(MACHINE).catch(() => undefined))?.address === '127.0.0.1';

describe.runIf(installed('tinyproxy', 'openssl'))('two PoPs behind Tinyproxy', { timeout: 240_000 }, () => {
  const stage = new Stage();
  const [own, mirror] = [new FileOrigin(), new FileOrigin()];
  const seen: string[] = [];
  let [secure, storage, hidden, closed, subscribers] = [0, 0, 0, 0, 0];
  let [secrets, ownUrl, jetstream] = ['', '', ''];
  let ca: Buffer;
  let proxy: Awaited<ReturnType<typeof startTinyproxy>>;
  let cluster: TestCluster;

  /** A registry with a token service, an authority and a Mastodon server, and whatever they redirect to. */
  const serve: RequestListener = ({ url = '', headers, socket }, response) => {
    seen.push(`${socket.localPort} ${url} ${headers['proxy-authorization'] ?? ''}`.trim());
    const redirect = (to: string) => response.writeHead(302, { location: to }).end();
    const base = `https://far.test:${secure}`;
    if (url === '/to-storage') return redirect(`http://far.test:${storage}/file`);
    if (url === '/to-hidden') return redirect(`http://${MACHINE}:${hidden}/file`);
    if (url === '/closing') response.setHeader('connection', 'close');
    if (url.startsWith('/token')) return response.end('{"token":"granted"}');
    if (url.startsWith('/api/')) return response.end('[]');
    if (url === '/dir')
      return response.end(
        JSON.stringify({ newNonce: base, newAccount: base, newOrder: base, revokeCert: base }),
      );
    if (url.startsWith('/v2/') && headers.authorization !== 'Bearer granted')
      return response.writeHead(401, { 'www-authenticate': `Bearer realm="${base}/token"` }).end();
    return response.writeHead(200, { 'cache-control': 'no-store' }).end(`${headers.host}${url}`);
  };

  beforeAll(async () => {
    const { certificate, key } = selfSigned(stage.folder('tls'), ['far.test']);
    ca = readFileSync(certificate);
    secure = await stage.listen(createSecureServer({ cert: ca, key: readFileSync(key) }, serve));
    [storage, hidden, closed] = [
      await stage.listen(createServer(serve)),
      await stage.listen(createServer(serve)),
      await stage.listen(createServer(serve)),
    ];
    const posts = await webSocketServer(() => void subscribers++);
    jetstream = far(posts.url);
    ownUrl = far(await own.listen());
    const mirrorUrl = far(await mirror.listen());
    stage.defer(() => Promise.all([posts.close(), own.close(), mirror.close()]));
    proxy = await startTinyproxy(stage, [
      secure,
      storage,
      hidden,
      ...[ownUrl, mirrorUrl, jetstream].map(portOf),
    ]);
    secrets = stage.folder('secrets');
    writeFileSync(join(secrets, 'proxy'), 'pop:expired');
    const site = (id: string, keys: string) => `[[sites]]\nid = "${id}"\nhosts = ["${id}.test"]\n${keys}\n`;
    const sites = [
      site(
        'tls',
        `origin = "https://far.test:${secure}"\noriginTls.ca = "${certificate}"\noriginAuth.kind = "registry"\nfollow = ["far.test"]`,
      ),
      site('follow', `origin = "http://near.test:${storage}"\nfollow = ["far.test:${storage}", "*"]`),
      site('closed', `origin = "http://${MACHINE}:${closed}"`),
      site('local', `origin = "http://localhost:${closed}"`),
      site('both', `origin = ["${ownUrl}", "${mirrorUrl}"]\nnextAfter404 = true\nignore = ["reload"]`),
    ];
    cluster = await startCluster(stage.folder('cluster'), 2, {
      origin: `http://far.test:${storage}`,
      waitsForPeers: true,
      founders: false,
      charter: (toml) => toml + sites.join(''),
      flags: (index) => [
        ...['--proxy-url', proxy.url, '--proxy-secret', 'proxy', '--secrets-directory', secrets],
        ...['--http-threads', '2', '--storage-max-object', '4MiB'],
        ...(index === 1 ? ['--proxy-except', MACHINE] : []),
        ...(index === 0
          ? ['--signals-jetstream', jetstream]
          : ['--signals-mastodon', `http://far.test:${storage}`]),
      ],
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
  }, 400_000);
  afterAll(() => stage.close());

  const get = (pop: number, site: string, path: string, headers = {}, method = 'GET') =>
    http({
      url: `${cluster.pops[pop]?.ready.http}${path}`,
      method,
      headers: { host: `${site}.test`, ...headers },
    }).then(({ status, body }) => ({ status, body: String(body) }));
  const problems = async () =>
    (await cluster.pops[0]!.rpc<Result<'status'>>('status')).problems.map(({ what }) => what);

  it('reports a refused secret, goes no other way, and takes a corrected one without a signal', async () => {
    expect((await get(0, 'main', '/first', {}, 'POST')).status).toBe(502);
    expect([await problems(), seen]).toEqual([
      expect.arrayContaining(['the proxy refuses the secret "proxy"']),
      [],
    ]);
    writeFileSync(join(secrets, 'proxy'), LOGIN);
    expect(await get(0, 'main', '/first', {}, 'POST')).toMatchObject({
      status: 200,
      body: 'main.test/first',
    });
    expect(await problems()).not.toContain('the proxy refuses the secret "proxy"');
    expect(seen).toContain(`${storage} /first`);
  });

  it('reaches origins with TLS, token services, followed hosts and signals, and leaves names to the proxy', async () => {
    expect((await get(0, 'tls', '/v2/app/tags/list')).status).toBe(200);
    expect((await get(0, 'follow', '/to-storage')).body).toBe(`far.test:${storage}/file`);
    await expect.poll(() => subscribers, PATIENTLY).toBe(1);
    expect(proxy.tunnels()).toEqual(
      expect.arrayContaining([`far.test:${secure}`, `far.test:${storage}`, new URL(jetstream).host]),
    );
    // The first poll came before the secret was corrected.
    const { signals } = await cluster.pops[1]!.rpc<Result<'status'>>('status');
    expect(signals).toContainEqual(
      expect.objectContaining({ source: expect.stringMatching(/^mastodon/), code: 'SIGNAL_SOURCE' }),
    );
  });

  it.runIf(hasName)('never asks for a private address that only a pattern allows', async () => {
    expect((await get(0, 'follow', '/to-hidden')).status).toBe(502);
    expect([...proxy.tunnels(), ...seen].join()).not.toContain(String(hidden));
  });

  it('goes directly to this machine', async () => {
    expect((await get(0, 'local', '/', { cookie: 'a=1' })).status).toBe(200);
    expect(proxy.tunnels().join()).not.toContain('localhost');
  });

  it.runIf(hasName)('goes directly to an exception, and from no thread around a refusal', async () => {
    const cookie = { cookie: 'a=1', authorization: 'Basic eA==' };
    for (let round = 0; round < 4; round += 1) expect((await get(0, 'closed', '/', cookie)).status).toBe(502);
    expect((await get(1, 'closed', '/', cookie)).status).toBe(200);
    await expect
      .poll(problems, PATIENTLY)
      .toContain(`the proxy answers CONNECT ${MACHINE}:${closed} with 403`);
  });

  it('takes the requests that HTTP threads pass on', async () => {
    const tunnels = () => proxy.tunnels().filter((target) => target === `far.test:${storage}`).length;
    const [before, requests] = [tunnels(), 24];
    for (let round = 0; round < requests; round += 1)
      expect((await get(0, 'main', '/closing')).status).toBe(200);
    // The first may have used an open tunnel.
    expect(tunnels() - before).toBeGreaterThanOrEqual(requests - 2);
  });

  it('is tested by `doctor`', async () => {
    const config = join(stage.folder('doctor'), 'presage.toml');
    const doctor = async (port: number, filePort = port) => {
      const site = `[[sites]]\nid = "a"\nhosts = ["a.test"]\norigin = "http://far.test:${port}"\nfileHosts = ["http://files.test:${filePort}"]`;
      const keys = `${site}\n[proxy]\nurl = "${proxy.url}"\nsecret = "proxy"\n[secrets]\ndirectory = "${secrets}"\n[http]\nlisten = "127.0.0.1:0"\n`;
      writeFileSync(config, keys);
      return (await presage(['doctor', '--config', config, '--data-dir', stage.folder('data')])).out;
    };
    expect(await doctor(storage)).toMatch(
      /opens a tunnel to far.test.*responds with 200 .* through the proxy/s,
    );
    expect(await doctor(closed)).toMatch(/the proxy answers CONNECT far.test:\d+ with 403.*Allow tunnels/s);
    expect(
      (await doctor(storage, closed)).match(/the proxy answers CONNECT files\.test:\d+ with 403/g),
    ).toHaveLength(2);
  });

  it('reaches a certificate authority, and checks its certificate', async () => {
    const login = { read: () => LOGIN, refused: () => false, accepted: () => undefined };
    const way = {
      signal: new AbortController().signal,
      proxy: new OutgoingProxy({ url: proxy.url, except: [] }, login),
    };
    const url = `https://far.test:${secure}/dir`;
    await expect(AcmeSession.open(url, way)).rejects.toThrow('self-signed');
    setDefaultCACertificates([...getCACertificates(), ca]);
    expect((await AcmeSession.open(url, way)).directory.newOrder).toContain('far.test');
    expect(proxy.tunnels()).toContain(`far.test:${secure}`);
  });

  it('searches two origins, and joins no slices of both although their ETags are equal', async () => {
    [own.fields, mirror.fields] = [{ etag: '"same"' }, { etag: '"same"' }];
    mirror.put('/large', Buffer.alloc(6 * MIB, 'm'));
    expect(await get(0, 'both', '/large', { range: 'bytes=0-9' })).toMatchObject({
      status: 206,
      body: 'm'.repeat(10),
    });
    own.put('/large', Buffer.alloc(6 * MIB, 'o'));
    for (const pop of [0, 1]) expect((await get(pop, 'both', '/large')).body).toMatch(/^(?:m+|o+)$/);
    await cluster.pops[0]!.rpc('purge', { url: 'both.test/large' });
    await expect
      .poll(async () => [...new Set((await get(1, 'both', '/large')).body)], PATIENTLY)
      .toEqual(['o']);
  });

  it('preloads from the second origin, and lets it supply no new name while the first is down', async () => {
    mirror.put('/loaded', Buffer.from('loaded'));
    mirror.put('/acme', Buffer.from('a stranger'));
    const loaded = await presage([
      'preload',
      'http://both.test/loaded',
      '--wait',
      '--data-dir',
      cluster.pops[0]!.dataDir,
    ]);
    expect([loaded.code, (await problems()).filter((what) => what.includes(ownUrl))]).toEqual([0, []]);
    own.close();
    const asked = mirror.requests.length;
    for (const pop of [0, 1, 0, 1, 0, 1, 0, 1])
      expect((await get(pop, 'both', '/acme')).status).toBeGreaterThanOrEqual(502);
    expect([(await get(1, 'both', '/loaded')).body, mirror.requests.length]).toEqual(['loaded', asked]);
    await expect.poll(problems, PATIENTLY).toContain('the origin of both does not respond');
  });
});
