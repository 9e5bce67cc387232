import { randomBytes } from 'node:crypto';
import { until } from '../../e2e/daemon.ts';
import { FileOrigin, MIB } from '../../support/file-origin.ts';
import { CHECKOUT, Cluster, type Pop, statusOf } from './cluster.ts';
import type { Report } from './report.ts';

const FILE = randomBytes(12 * MIB);
/** Some of them have their parent at each PoP. */
const COPIES = [1, 2, 3, 4];

/** Checks that large files pass between the releases, and stay hits after the upgrade. */
export async function largeFiles(old: string, directory: string, report: Report): Promise<void> {
  const origin = new FileOrigin();
  origin.isStreaming = true;
  const cluster = new Cluster(directory, await origin.listen(), 2);
  const awaitPeers = () =>
    until('the PoPs are connected', async () =>
      (await Promise.all(cluster.pops.map(statusOf))).every(({ peers }) => peers.connected > 0),
    );
  const sentOf = (path: string) =>
    origin.sent.reduce((sum, one) => sum + (one.path === path ? one.end - one.start : 0), 0);
  const read = async (pop: Pop, path: string) => {
    const { body, headers } = await cluster.get(pop, path);
    if (!FILE.equals(body)) report.check(`${pop.name} sends the bytes of ${path}`, false);
    return String(headers['cache-status']);
  };

  report.step('passing large files between the releases');
  await cluster.found(old);
  await cluster.sign(old, 2, { shield: 'home' });
  await cluster.start([old, CHECKOUT], { flags: () => ['--cluster-audit', '0'] });
  await awaitPeers();
  const [older, newer] = cluster.pops as [Pop, Pop];
  const paths: string[] = [];
  for (const copy of COPIES)
    for (const first of [older, newer]) {
      const path = `/${first.name}/${copy}.zip`;
      paths.push(path);
      origin.put(path, FILE);
      for (const pop of [first, older, newer]) await read(pop, path);
    }
  const most = Math.max(...paths.map(sentOf)) / FILE.length;
  report.check(`the origin sends each large file about once (at most ${most.toFixed(2)} times)`, most < 1.5);

  await older.daemon.stop();
  older.daemon = await cluster.launch(CHECKOUT, older);
  await awaitPeers();
  const statuses: string[] = [];
  for (const path of paths) statuses.push(await read(older, path));
  report.check(
    'the large files of the old release are hits',
    statuses.every((status) => /; hit/.test(status)),
  );
  await cluster.stop();
  await origin.close();
}
