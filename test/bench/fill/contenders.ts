import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { key16Of, type PopId, type ResourceKey } from '../../../protocol/core/ids.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import { type Daemon, http, until } from '../../e2e/daemon.ts';
import { startPresagePair } from '../bystander/contenders.ts';
import { certificates, printing, type Served, startNginx, stop } from '../http-servers.ts';
import { pathOf } from '../large/origin.ts';
import { HOST } from '../typical/traffic.ts';
import { Clients, type File } from './clients.ts';

export const WAYS = ['direct', 'parent', 'replica'] as const;
export type Way = (typeof WAYS)[number];

export interface Cache {
  readonly pid: number | undefined;
  readonly clients: Clients;
  /** Absent for nginx and the floor, which work in one thread. */
  readonly pop?: Daemon;
}

/** A member on the first core, and its parent on the core of the origin and the clients. */
export interface Contender {
  readonly parent: Cache;
  memberFor(way: Way): Cache;
  /** Returns a file that no cache has seen, and that the member fetches in this way. */
  newFile(size: number, way: Way): File;
}

export interface Stage {
  readonly directory: string;
  readonly origin: string;
  /** Stops the servers and their clients at the end. */
  readonly stack: AsyncDisposableStack;
}

const SECRET = Buffer.alloc(32, 1);
let files = 0;

const newFile = (size: number): File => ({ path: pathOf(size, ++files), size });

function cacheOf({ stack }: Stage, { process, url }: Served): Cache {
  return { pid: process.pid, clients: stack.adopt(new Clients(url), (clients) => clients.close()) };
}

/** A program with one upstream needs a member for the origin, and another for the parent. PoPs encrypt, so these do too. */
const rival =
  (start: (directory: string, upstream: string, core: 0 | 1) => Promise<Served>) =>
  async (stage: Stage): Promise<Contender> => {
    const serve = async (upstream: string, core: 0 | 1) =>
      stage.stack.adopt(await start(await mkdtemp(join(stage.directory, 'rival-')), upstream, core), stop);
    const parent = await serve(stage.origin, 1);
    const child = cacheOf(stage, await serve(parent.url, 0));
    const direct = cacheOf(stage, await serve(stage.origin, 0));
    return {
      parent: cacheOf(stage, parent),
      memberFor: (way) => (way === 'direct' ? direct : child),
      newFile,
    };
  };

export const nginx = rival(async (directory, upstream, core) => {
  const { process, url, secure } = await startNginx(directory, upstream, { core });
  await until('nginx listens', () => http({ url: url + pathOf(1, 0) }).then(() => true));
  return { process, url: secure };
});

export const floor = rival(async (directory, upstream, core) => {
  const { certificate, key } = await certificates(directory);
  const served = await printing('./fill/floor.ts', [upstream, certificate, key, directory], core);
  return { ...served, url: served.url.replace('http:', 'https:') };
});

/** Two PoPs of a checkout. A file goes through the parent if that is its home PoP, so its name selects the way. */
export const presage =
  (checkout: string, flags: readonly string[]) =>
  async (stage: Stage): Promise<Contender> => {
    const directory = await mkdtemp(join(stage.directory, 'presage-'));
    const site = `secret = "${SECRET.toString('hex')}"`;
    const pair = await startPresagePair(directory, stage.origin, checkout, { site, flags });
    stage.stack.defer(async () => void (await pair.stop()));
    const cacheAt = (pop: Daemon) => ({ ...cacheOf(stage, { ...pop, url: pop.ready.http ?? '' }), pop });
    const [member, parent] = [cacheAt(pair.pops.member), cacheAt(pair.pops.parent)];
    const ids = [member, parent].map(({ pop }) => pop.ready.id as PopId);
    return {
      parent,
      memberFor: () => member,
      newFile(size, way) {
        for (;;) {
          const file = newFile(size);
          const [home] = rendezvous(key16Of((HOST + file.path) as ResourceKey, SECRET), ids);
          if (home === ids[way === 'direct' ? 0 : 1]) return file;
        }
      },
    };
  };
