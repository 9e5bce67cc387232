import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { resolve } from '../e2e/resolver.ts';

interface Status {
  readonly peers: { readonly connected: number };
  readonly agreement: { readonly members: number } | null;
}

const NEW_SITE = 'films.example';

let origin: TestOrigin;
let cluster: TestCluster;
const cleanups: (() => void)[] = [];

beforeAll(async () => {
  origin = await startOrigin();
  cluster = await startCluster(
    scratch((fn) => cleanups.push(fn)),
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
