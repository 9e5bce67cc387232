import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../e2e/daemon.ts';
import { filesIn } from '../../support/files.ts';
import { freePort } from '../../support/ports.ts';
import { CHECKOUT, Cluster, type Pop, statusOf } from './cluster.ts';
import type { Report } from './report.ts';
import { SECRET, SESSION, TOKEN_LEAKS } from './tokens.ts';

/** The request with which Alice leaves her page in the store of an old release, by the path of the page. */
const VISITS: Readonly<Record<string, Record<string, string>>> = {
  '/ntlm': { authorization: 'NTLM alice' },
  '/middleware': { cookie: 'session=alice' },
  '/surrogate': { cookie: 'session=alice' },
  '/validator': { cookie: 'session=alice' },
  '/form': { referer: 'http://alice.test/' },
  '/staff': { cookie: 'session=alice' },
};
const PATHS = Object.keys({ ...VISITS, ...TOKEN_LEAKS });

/** Starts an origin with one page for each way in which earlier releases shared a personal page. */
async function startOrigin() {
  const signedIn = new WeakSet<Socket>();
  const server = createServer((request, response) => {
    const { url, headers, socket } = request;
    const leak = TOKEN_LEAKS[url?.split('?')[0] ?? ''];
    if (leak) return leak.respond(request, response);
    const send = (status: number, fields: Record<string, string>, body = '') =>
      void response.writeHead(status, { 'content-type': 'text/html', ...fields }).end(body);
    if (headers.authorization) signedIn.add(socket);
    if (url?.startsWith('/ntlm')) {
      if (!signedIn.has(socket)) return send(401, { 'www-authenticate': 'NTLM' });
      return send(200, { 'cache-control': 'max-age=3600' }, SECRET);
    }
    if (url?.startsWith('/validator'))
      return send(headers['if-none-match'] ? 304 : 200, { etag: '"1"' }, headers.cookie && SECRET);
    if (url?.startsWith('/form'))
      return send(
        200,
        { 'cache-control': 'public, max-age=3600', 'set-cookie': 'token=1' },
        headers.referer && SECRET,
      );
    // The address of the PoP is on the allow list.
    if (url?.startsWith('/staff') && (headers.cookie || !headers['x-forwarded-for']))
      return send(200, { 'cache-control': 'max-age=3600' }, SECRET);
    if (!headers.cookie) return send(307, { location: '/login' });
    if (url?.startsWith('/middleware'))
      return send(200, { 'cache-control': 's-maxage=31536000', 'set-cookie': 'session=alice' }, SECRET);
    send(200, { 'cache-control': 'private', 'surrogate-control': 'max-age=3600' }, SECRET);
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  return server;
}

/** Lets the release in `old` store personal pages, and checks that no upgraded PoP gives them to a guest. */
export async function personalPages(old: string, directory: string, report: Report): Promise<void> {
  const origin = await startOrigin();
  const cluster = new Cluster(directory, `http://127.0.0.1:${(origin.address() as AddressInfo).port}`, 2);
  const isConnected = (pop: Pop) => statusOf(pop).then(({ peers }) => peers.connected > 0);
  const leaks = async (pop: Pop, path: string) => {
    const { text, headers } = await cluster.get(pop, path);
    return (text + JSON.stringify(headers)).includes(SECRET);
  };
  const hasSession = ({ daemon }: Pop) =>
    [...filesIn(daemon.dataDir)].some((bytes) => bytes.includes(SESSION));
  const upgrade = async (pop: Pop) => {
    await pop.daemon.stop();
    if (hasSession(pop)) report.step(`the old release has left a session on the disk of ${pop.name}`);
    pop.daemon = await cluster.launch(CHECKOUT, pop);
    await until('the PoPs are connected', () => isConnected(pop));
    // The PoPs tell each other what they store.
    await sleep(3_000);
  };
  const checkAnonymous = async (pop: Pop, query: string, source: string) => {
    for (const path of PATHS)
      report.check(
        `a guest does not get ${path} from ${source}`,
        !(await leaks(pop, path + query)) && !(await leaks(pop, path + query)),
      );
  };

  report.step('storing personal pages with the old release');
  await cluster.found(old);
  await cluster.sign(old, 2, { shield: 'home' });
  await cluster.start([old, old]);
  const [first, second] = cluster.pops as [Pop, Pop];
  await until('the PoPs are connected', () => isConnected(first));
  for (const path of PATHS)
    for (const query of ['?own', '?old', '?new']) {
      await TOKEN_LEAKS[path]?.cause((headers) => cluster.get(first, path + query, headers));
      for (const _ of [1, 2]) if (VISITS[path]) await cluster.get(first, path + query, VISITS[path]);
      const outcome = (await leaks(first, path + query)) ? 'leaks' : 'does not leak';
      if (query === '?own') report.step(`the old release ${outcome} ${path}`);
    }
  await cluster.get(second, '/varied?own', { cookie: SESSION });

  await upgrade(second);
  await cluster.get(second, '/varied?old', { cookie: SESSION });
  await checkAnonymous(second, '?old', 'a peer with the old release');
  await upgrade(first);
  await checkAnonymous(second, '?new', 'the old data of an upgraded peer');
  await checkAnonymous(first, '?own', 'its own old data');
  await cluster.stop();
  for (const pop of cluster.pops) report.check(`no session is on the disk of ${pop.name}`, !hasSession(pop));
  origin.close().closeAllConnections();
}
