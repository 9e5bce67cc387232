import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';

const RULE = 'normalise = { dropParameters = ["x"] }\n';
const TARGET = '/text?x=1';

it('does not revive a purged response when a change of `normalise` is undone', async () => {
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const cluster = await startCluster(scratch(onTestFinished), 1, { origin: origin.url });
  const pop = cluster.pops[0]!;
  onTestFinished(async () => void (await pop.stop('SIGKILL')));

  const get = (target: string) => http({ url: `${pop.ready.http}${target}` });
  const versionOf = (target: string, body: Buffer) =>
    [1, 2].find((version) => body.equals(bodyOf(target, version, origin.sizeOf(target))));
  let probes = 0;
  const dropsParameter = async () => {
    const path = `/probe/${probes++}`;
    // The first request for a URL goes as it came.
    for (const x of [1, 2]) expect((await get(`${path}?x=${x}`)).status).toBe(200);
    return origin.asked.has(path);
  };

  await until('the response is stored', async () =>
    /; hit/.test((await get(TARGET)).headers['cache-status']!),
  );
  expect(versionOf(TARGET, (await get(TARGET)).body)).toBe(1);

  await cluster.updateCharter(0, (toml) => toml + RULE);
  await until('the rule applies', dropsParameter);
  origin.versions.set(TARGET, 2);
  await pop.rpc('purge', { url: `${pop.ready.http}${TARGET}`, wait: true });

  await cluster.updateCharter(0, (toml) => toml.replace(RULE, ''));
  await until('the rule is gone', async () => !(await dropsParameter()));
  expect(versionOf(TARGET, (await get(TARGET)).body)).toBe(2);
});
