import { expect, it, onTestFinished } from 'vitest';
import { Crowd, type Page } from './crowd.ts';

it('A spot check leaves its client the script that a deploy has removed', async () => {
  let page: Page = { body: 'view', headers: { 'content-type': 'text/javascript' } };
  const crowd = await Crowd.start('lifetime = "1h"\nkey.cookies = []\nkeepRemoved = "1d"', () => page);
  onTestFinished(() => crowd.under.close());
  await crowd.get({ ...crowd.visitor('guest'), cookies: {} }, '/assets/view-B3xk_9aQ.js');
  page = { status: 404, body: 'missing' };
  for (let visit = 0; visit < 20_000 && crowd.counts.origin < 2; visit += 1) {
    expect((await crowd.get(crowd.visitor(visit), '/assets/view-B3xk_9aQ.js')).status).toBe(200);
    crowd.now += 100;
  }
  expect(crowd.counts.origin).toBe(2);
});
