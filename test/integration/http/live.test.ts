import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import type { Part } from '../../../protocol/placement/replica-utility.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { freePort } from '../../support/ports.ts';
import { StepClock } from '../../support/step-clock.ts';

it('serves the new version of a live playlist once its new segment is stored', async () => {
  const header = '#EXTM3U\n#EXT-X-TARGETDURATION:20\n';
  let segment = 'old.ts';
  const origin = createServer(({ url }, response) => {
    response.setHeader('cache-control', 'max-age=600').end(url === '/live.m3u8' ? header + segment : 'video');
  });
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  const clock = new StepClock();
  const ordered: Part[] = [];
  const { edge, url, site, demand, close } = await startEdge({
    origin: `http://127.0.0.1:${(origin.address() as AddressInfo).port}`,
    site: { prefetch: true },
    deps: { clock, prefetch: (parts) => void ordered.push(...parts) },
  });
  onTestFinished(() => close().then(() => void origin.close()));
  const playlist = async () => (await fetch(`${url}/live.m3u8`, { headers: { connection: 'close' } })).text();

  await playlist();
  await expect.poll(() => ordered).toHaveLength(1);
  expect(await playlist()).toContain('old.ts');
  segment = 'new.ts';
  demand.push(301_000);
  await clock.advance(250);
  await expect.poll(() => ordered.at(-1)?.key).toContain('new.ts');
  const { key, key16 } = ordered.at(-1) as Part;
  expect(await playlist()).toContain('old.ts');

  await edge.replication.copy(site, { key, key16 }, { source: 'plan', pace: async () => undefined });
  await expect.poll(playlist).toContain('new.ts');
});
