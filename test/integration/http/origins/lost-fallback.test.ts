import { expect, it, onTestFinished } from 'vitest';
import { demandClock } from '../../../../node/platform/clock.ts';
import { http, until } from '../../../e2e/daemon.ts';
import { startEdge } from '../../../support/edge-under-test.ts';
import { elapse } from '../../../support/real-time.ts';
import { StepClock } from '../../../support/step-clock.ts';
import { startOrigin } from '../origin.ts';

const TIMEOUT_MS = 2_000;

it.each([{}, { authorization: 'Bearer a' }])(
  'keeps waiting for a slow origin if the stale response is lost in the meantime: %j',
  async (headers) => {
    const origin = await startOrigin((_, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=100, stale-if-error=100' }).end('old');
    });
    const time = new StepClock();
    const under = await startEdge({
      origin: origin.url,
      originOptions: { responseTimeoutMs: TIMEOUT_MS },
      deps: { demand: demandClock(time) },
    });
    onTestFinished(async () => {
      await under.close();
      await origin.close();
    });
    const url = `${under.url}/a`;
    await until('it is stored', async () =>
      /; hit; ttl/.test((await http({ url })).headers['cache-status'] ?? ''),
    );
    await time.advance(120_000);
    origin.handler = (_, response) => {
      void time.advance(120_000);
      void elapse(1.5 * TIMEOUT_MS, 'slowness').then(() => response.end('new'));
    };
    expect(await http({ url, headers })).toMatchObject({ status: 200, text: 'new' });
    expect(origin.seen).toHaveLength(2);
  },
);
