import { createServer } from 'node:http';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { http } from '../../e2e/daemon.ts';
import { isAudit } from '../../support/audits.ts';
import { elapse } from '../../support/real-time.ts';
import { Stage } from '../real/stage.ts';

/** Four times the lock timeout. */
const STALL_MS = 2_000;

describe('A crowd at two PoPs', () => {
  const stage = new Stage();
  let cluster: TestCluster;
  let stalled = 0;
  let requests = 0;

  beforeAll(async () => {
    const origin = createServer(async (request, response) => {
      const { process } = cluster.pops[stalled]!;
      if (!isAudit(request) && ++requests === 1) {
        // The other clients join in the meantime.
        await elapse(100, 'slowness');
        process.kill('SIGSTOP');
        void elapse(STALL_MS, 'slowness').then(() => process.kill('SIGCONT'));
      }
      response.writeHead(200, { 'cache-control': 'max-age=600' }).end('new');
    });
    cluster = await startCluster(stage.folder('cluster'), 2, {
      origin: `http://127.0.0.1:${await stage.listen(origin)}`,
      site: 'shield = "home"',
      founders: false,
      waitsForPeers: true,
    });
    stage.defer(() => Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL'))));
    await cluster.meshed();
  });
  afterAll(() => stage.close());

  it.each([
    [0, '/a/file'],
    [1, '/b/file'],
    [0, '/c/file'],
    [1, '/d/file'],
  ])('costs the origin one request although PoP %i stalls during %s', async (pop, path) => {
    [stalled, requests] = [pop, 0];
    const crowd = cluster.pops.flatMap(({ ready }) =>
      Array.from({ length: 5 }, () => http({ url: ready.http + path, headers: { host: 'files.example' } })),
    );
    for (const { text } of await Promise.all(crowd)) expect(text).toBe('new');
    expect(requests).toBe(1);
  });
});
