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

it.each<[string, Page, string, string]>([
  ['keeps a page for a cookie out of further caches', { body: 'member' }, 'member', 'max-age=600, private'],
  ['costs no page if the origin cannot read the cookies', { body: '', status: 400 }, 'guest', 'max-age=600'],
])('A spot check %s', async (_, own, body, control) => {
  const crowd = await Crowd.start('stripCookies = true', ({ cookies }) => ({
    ...(cookies.user ? own : { body: 'guest' }),
    headers: { 'cache-control': 'max-age=600' },
  }));
  onTestFinished(() => crowd.under.close());
  const visitor = { ...crowd.visitor(1), cookies: { user: 'a' } };
  let last = await crowd.get(visitor, '/page');
  while (crowd.counts.origin === 1 && crowd.counts.requests < 1_000) last = await crowd.get(visitor, '/page');
  expect(crowd.counts.origin).toBeGreaterThan(1);
  expect([String(last.body), last.headers.get('cache-control')]).toEqual([body, control]);
});
