import { createServer, type IncomingHttpHeaders } from 'node:http';
import { describe, expect, it, onTestFinished } from 'vitest';
import { type HttpResponse, http } from '../../../e2e/daemon.ts';
import { Relay } from '../relay.ts';
import { Stage } from '../stage.ts';
import { Oracle } from './oracle.ts';
import { Run, type User } from './run.ts';

type Fields = Readonly<Record<string, string | undefined>>;
/** `pass` sends the request on, with changed headers or to another target. */
type Proxy = (pass: (changes?: Fields, target?: string) => Promise<HttpResponse>) => Promise<HttpResponse>;

/** Returns a proxy that gives its first response to everybody. */
function keeping(ttl: number): Proxy {
  let kept: HttpResponse | undefined;
  return async (pass) => {
    kept ??= await pass();
    return { ...kept, headers: { ...kept.headers, 'cache-status': `pop; hit; ttl=${ttl}` } };
  };
}

interface Case {
  readonly proxy: Proxy;
  /** Headers of the origin's responses. */
  readonly fields?: Fields;
  /** Whether the origin shows the cookie of a request. */
  readonly isPersonal?: boolean;
  readonly hasRules?: boolean;
  readonly change?: 'publish' | 'deploy';
}

const defined = (fields: Fields | IncomingHttpHeaders) =>
  Object.fromEntries(
    Object.entries(fields).flatMap(([name, value]) => (value ? [[name, String(value)]] : [])),
  );

/** Lets two users read a page before and after a change, directly and through the proxy. Returns the faults. */
async function faultsOf({ proxy, fields = {}, isPersonal, hasRules = false, change }: Case): Promise<string> {
  const stage = new Stage();
  onTestFinished(() => stage.close());
  let edition = 1;
  const port = await stage.listen(
    createServer(({ headers }, response) =>
      response.writeHead(200, defined(fields)).end(`${edition} ${isPersonal && headers.cookie}`),
    ),
  );
  const origin = await Relay.start(stage, { port });
  const proxyPort = await stage.listen(
    createServer(async ({ headers, url, socket }, response) => {
      const passed = await proxy((changes, target = url) =>
        http({
          url: origin.url + target,
          headers: defined({ ...headers, 'x-forwarded-for': socket.remoteAddress, ...changes }),
        }),
      );
      response.writeHead(passed.status, passed.headers).end(passed.body);
    }),
  );

  async function play(run: Run): Promise<Run> {
    const read = async (user: User) => (await user.send('GET', '/', { cookie: `id=${user.address}` })).text;
    edition = 1;
    await run.step('read', run.users[0], read);
    if (change) await run[change](() => ++edition);
    await run.step('read', run.users[1], read);
    await run.finish();
    return run;
  }
  const direct = await play(new Run(stage, await Relay.start(stage, { port }), () => port));
  const door = await Relay.start(stage, { port: proxyPort });
  const oracle = new Oracle(door, origin, hasRules);
  const comparison = { direct: direct.sights, oracle, origin, purge: async () => undefined };
  return (await play(new Run(stage, door, () => proxyPort, comparison))).faults.join('\n');
}

const PRIVATE = { 'cache-control': 'private' };
const A_DAY = { 'cache-control': 'max-age=86400' };
const MARK = { 'user-agent': 'Presage' };
const adding =
  (changes: Fields, target?: string): Proxy =>
  (pass) =>
    pass().finally(() => pass(changes, target));

describe('The oracle', () => {
  it.each<[string, Case]>([
    ['passes on', { proxy: (pass) => pass(), fields: PRIVATE, isPersonal: true, change: 'publish' }],
    [
      "hides a change for the origin's lifetime",
      { proxy: keeping(80_000), fields: A_DAY, change: 'publish' },
    ],
    ['hides a change for a minute under rules', { proxy: keeping(60), hasRules: true, change: 'publish' }],
    ['prefetches with a mark', { proxy: adding({ ...MARK, cookie: undefined }, '/next') }],
  ])('accepts a proxy that %s', async (_, one) => expect(await faultsOf(one)).toBe(''));

  it.each<[string, Case]>([
    ['the user saw', { proxy: keeping(60), fields: A_DAY, isPersonal: true }],
    ['the private response of another', { proxy: keeping(60), fields: PRIVATE }],
    ['the cookie of another', { proxy: keeping(60), fields: { ...A_DAY, 'set-cookie': 'a=1' } }],
    ['hidden for 60 s', { proxy: keeping(60), change: 'publish' }],
    ['hidden for 3600 s', { proxy: keeping(3600), hasRules: true, change: 'publish' }],
    ['the site was purged', { proxy: keeping(60), fields: A_DAY, change: 'deploy' }],
    ['the origin got cookie: undefined', { proxy: (pass) => pass({ cookie: undefined }), fields: PRIVATE }],
    [
      "lacks the client's address",
      { proxy: (pass) => pass({ 'x-forwarded-for': undefined }), fields: PRIVATE },
    ],
    ['repeated', { proxy: adding({}), fields: PRIVATE }],
    ['made up without a mark', { proxy: adding({}, '/next') }],
    ['made up with credentials', { proxy: adding(MARK, '/next') }],
    ['no response was shareable', { proxy: adding({ ...MARK, cookie: undefined }), fields: PRIVATE }],
  ])('reports "%s"', async (fault, one) => expect(await faultsOf(one)).toContain(fault));
});
