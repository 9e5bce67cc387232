import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../../e2e/cluster.ts';
import { http, scratch } from '../../e2e/daemon.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { elapse } from '../../support/real-time.ts';

const HOUR_MS = 3_600_000;
/** A day takes a minute. */
const SPEED = 1_440;
const HOST = 'www.test';
const PEAKS = 5;
const READERS = 30;
const [SMALL, BUILD, VISITED] = ['/menu.pdf', '/nightly.bin', '/report.pdf'];

it('has the files of a daily peak in place after a restart, a nightly change and an early visitor', async () => {
  const origin = new FileOrigin();
  origin.fields = { 'cache-control': 'max-age=5400' };
  for (const path of [SMALL, VISITED]) origin.put(path, randomBytes(50_000));
  const offset = Date.now() * (1 - SPEED);
  const now = () => offset + SPEED * Date.now();
  const cluster = await startCluster(scratch(onTestFinished), 2, {
    origin: await origin.listen(),
    charter: (toml) => toml.replace('"*"', `"${HOST}"`).replace('horizon = "10m"', ''),
    flags: () => [`--clock-speed=${SPEED}`, `--clock-offset=${offset}ms`],
  });
  onTestFinished(async () => {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    origin.close();
  });
  await cluster.meshed();
  const get = (path: string) => http({ url: cluster.pops[1]!.ready.http + path, headers: { host: HOST } });
  const until = (at: number) => elapse(Math.max(0, at - now()) / SPEED, 'pace');

  const first = HOUR_MS * Math.ceil(now() / HOUR_MS + 1);
  for (let day = 0; day < PEAKS; day += 1) {
    const peak = first + 24 * HOUR_MS * day;
    const isLast = day === PEAKS - 1;
    await until(peak - 18 * HOUR_MS);
    const build = origin.put(BUILD, randomBytes(9 * MIB));
    if (isLast) {
      await Promise.all(cluster.pops.map((pop) => pop.stop()));
      await Promise.all([0, 1].map((pop) => cluster.restart(pop)));
      await until(peak - (100 / 60) * HOUR_MS);
      await get(VISITED);
    }
    await until(peak);
    if (isLast) {
      const responses = await Promise.all([SMALL, BUILD, VISITED].map(get));
      const hit = expect.stringContaining('; hit');
      expect(responses.map(({ headers }) => headers['cache-status'])).toEqual([hit, hit, hit]);
      expect(responses[1]?.body.equals(build)).toBe(true);
    } else
      for (let reader = 0; reader < READERS; reader += 1) await Promise.all([SMALL, BUILD, VISITED].map(get));
  }
});
