import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../../e2e/cluster.ts';
import { scratch } from '../../e2e/daemon.ts';
import { CASES } from './cases.ts';
import { prepare } from './play.ts';

it('gives the clients of a cluster with HTTP threads what the origin would give them', async () => {
  const cases = await Promise.all(
    Object.entries(CASES).map(async ([name, one], at) => {
      const host = `s${at}.test`;
      const [direct, cached] = [await prepare(one, host), await prepare(one, host)];
      onTestFinished(() => direct.close().then(cached.close));
      const toml = `[[sites]]\nid = "s${at}"\nhosts = ["${host}"]\norigin = "${cached.url}"\n${one.site ?? ''}\n`;
      return { name, right: one.right, direct, cached, toml };
    }),
  );
  const { pops, meshed } = await startCluster(scratch(onTestFinished), 2, {
    origin: cases[0]!.cached.url,
    site: cases.map(({ toml }) => toml).join(''),
    flags: () => ['--http-threads', '2'],
  });
  onTestFinished(async () => void (await Promise.all(pops.map((pop) => pop.stop('SIGKILL')))));
  await meshed();
  const servers = pops.map(({ ready }) => ready.http!);
  await Promise.all(
    cases.map(async ({ name, right, direct, cached }) =>
      expect
        .soft(await Promise.all([direct.play([direct.url]), cached.play(servers)]), name)
        .toEqual([right, right]),
    ),
  );
});
