import { once } from 'node:events';
import { mkdirSync, readFileSync } from 'node:fs';
import { Agent, type IncomingHttpHeaders, request } from 'node:http';
import { type ClientHttp2Session, connect } from 'node:http2';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { expect } from 'vitest';
import type { Call, Result } from '../../../node/admin/rpc/methods/methods.ts';
import type { FrontKind } from '../../../protocol/purge/invalidation/fronts.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { http, scratch, until } from '../../e2e/daemon.ts';
import { freePort } from '../../support/ports.ts';
import { type Place, startProgram } from './programs.ts';
import { type Page, startSite } from './site.ts';

export const HOST = 'www.example.net';
export const REGIONS = [0, 1, 2];
/** Speed of the demand clock, so that a minute of history takes two seconds. */
export const SPEED = 30;

export interface Options {
  readonly method?: string;
  readonly headers?: Record<string, string>;
  readonly region?: number;
}

/** Clients of region `rN` have the address 127.1N.0.1. */
const withThreeRegions = (toml: string) =>
  toml.replace(
    /regions = .*?(?=\[\[sites)/s,
    [
      'regions = ["r0", "r1", "r2"]\n',
      ...REGIONS.map(
        (from) =>
          `[distances.r${from}]\n${REGIONS.map((to) => `r${to} = ${from === to ? 5 : 50}\n`).join('')}`,
      ),
      ...REGIONS.map((at) => `[[networks]]\ncidr = "127.1${at}.0.0/16"\nregion = "r${at}"\n`),
    ].join(''),
  );

/** A client of one front: HTTP/2 over TLS for nginx, otherwise HTTP/1.1. */
function clientOf(kind: FrontKind, { port, tlsPort }: Place) {
  const agent = new Agent({ keepAlive: true });
  const sessions = new Map<string, ClientHttp2Session>();
  const sessionFrom = (localAddress: string) => {
    const known = sessions.get(localAddress);
    if (known && !known.closed && !known.destroyed) return known;
    const options = { localAddress, rejectUnauthorized: false };
    const session = connect(`https://127.0.0.1:${tlsPort}`, options).on('error', () => undefined);
    sessions.set(localAddress, session);
    return session;
  };
  async function open(
    { path }: Page,
    { method = 'GET', headers, region = 0 }: Options = {},
  ): Promise<{ status: number; headers: IncomingHttpHeaders; body: Readable }> {
    const localAddress = `127.1${region}.0.1`;
    if (kind === 'nginx') {
      const body = sessionFrom(localAddress).request(
        { ':path': path, ':method': method, ':authority': HOST, ...headers },
        { endStream: true },
      );
      const [head] = await once(body, 'response');
      return { status: head[':status'], headers: head, body };
    }
    const sent = request({
      host: '127.0.0.1',
      port,
      path,
      method,
      agent,
      localAddress,
      headers: { host: HOST, ...headers },
    });
    const [body] = await once(sent.end(), 'response');
    return { status: body.statusCode, headers: body.headers, body };
  }
  async function get(page: Page, options?: Options) {
    const { status, headers, body } = await open(page, options);
    await finished(body.resume());
    return { status, headers, version: Number(headers['x-version']) };
  }
  return { open, get };
}

export type Rig = Awaited<ReturnType<typeof startRig>>;

/** Starts two PoPs, each behind a real cache with the configuration that `front config` prints. */
export async function startRig(kind: FrontKind, finish: (cleanup: () => unknown) => void, epoch = '2s') {
  const root = scratch(finish);
  const site = await startSite();
  finish(site.close);
  const placeOf = async (name: string) => {
    mkdirSync(join(root, name));
    return {
      directory: join(root, name),
      port: await freePort(),
      tlsPort: await freePort(),
      daemon: await freePort(),
    };
  };
  const places = [await placeOf('front0'), await placeOf('front1')] as const;
  const offset = (1 - SPEED) * Date.now();
  const cluster = await startCluster(root, 2, {
    origin: site.url,
    epoch,
    charter: withThreeRegions,
    flags(index) {
      const { directory, port, daemon } = places[index]!;
      return [
        ...['--http', `127.0.0.1:${daemon}`, '--http-trusted', '127.0.0.1', '--front-kind', kind],
        ...['--front-address', `127.0.0.1:${port}`, '--front-log', join(directory, 'hits.log')],
        ...[
          '--front-cache',
          join(directory, 'cache'),
          `--clock-speed=${SPEED}`,
          `--clock-offset=${offset}ms`,
        ],
      ];
    },
  });
  finish(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
  await cluster.meshed();

  const frontOf = (index: 0 | 1) => {
    const pop = () => cluster.pops[index]!;
    const client = clientOf(kind, places[index]);
    let program: ReturnType<typeof startProgram> | undefined;
    finish(() => program?.stop());
    /** Returns the sum of the daemon's series that start with a text. */
    const metric = async (start: string) => {
      const { text } = await http({ socketPath: join(pop().dataDir, 'rpc.sock'), path: '/metrics' });
      const lines = text.split('\n').filter((line) => line.startsWith(`presage_${start}`));
      return lines.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
    };
    const isHit = async (page: Page, options?: Options) => {
      const before = await metric('http_requests_total');
      await client.get(page, options);
      return before === (await metric('http_requests_total'));
    };
    return {
      ...client,
      pop,
      metric,
      isHit,
      stop: () => program?.stop(),
      warm: (page: Page, options?: Options) =>
        until('the front has the page', () => isHit(page, options), 30_000),
      async start(change = (content: string) => content) {
        const { files } = await pop().rpc<Result<'front.config'>>('front.config', { kind });
        program = startProgram(
          kind,
          places[index],
          files.map((file) => ({ ...file, content: change(file.content) })),
        );
        await until('the front responds', async () => {
          expect(program?.failure()).toBeUndefined();
          return (await client.get(site.add())).status === 200;
        });
      },
      logging(page: Page) {
        return until('the front logs requests', async () => {
          await client.get(page);
          return readFileSync(join(places[index].directory, 'hits.log'), 'utf8').includes(page.path);
        });
      },
      healthy: () =>
        until('the front passes its check', async () => {
          const { lacks, ready } = await pop().rpc<Result<'status'>>('status');
          if (lacks.join().includes('front')) throw new Error(lacks.join());
          return ready;
        }),
    };
  };
  const fronts = [frontOf(0), frontOf(1)] as const;
  await Promise.all(fronts.map((front) => front.start().then(front.healthy)));

  /** Changes a page at the origin, and purges it at the first PoP. */
  const publish = (page: Page, scope: 'url' | 'tag' | 'prefix' = 'url', params: Call<'purge'> = {}) => {
    page.version += 1;
    const url = `http://${HOST}${page.path}`;
    const target = { url, tag: page.path, prefix: url.replace(/page$/, '') }[scope];
    return fronts[0]
      .pop()
      .rpc<Result<'purge'>>('purge', { [scope]: target, wait: true, timeoutMs: 30_000, ...params });
  };
  return { site, cluster, fronts, publish };
}
