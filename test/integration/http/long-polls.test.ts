import type { OutgoingHttpHeaders, ServerResponse } from 'node:http';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { realClock } from '../../support/edge-under-test.ts';
import { begin, end, get, held, origin, under } from './fill-fixture.ts';

afterEach(end);

const SHARED = { 'cache-control': 'max-age=60' };
const PERSONAL = { 'cache-control': 'no-store' };
const RULED = { rules: [{ name: 'all', lifetime: '1m' }] };

/** The responses that the origin holds. */
let open: ServerResponse[];
/** Time that the edge believes to have passed in addition, ms. */
let skippedMs: number;
/** Set while the clock of the edge stands still. */
let stoppedAt: number | undefined;

async function beginHolding(collapseTimeoutMs: number, head?: OutgoingHttpHeaders): Promise<void> {
  open = [];
  skippedMs = 0;
  stoppedAt = undefined;
  const clock: Clock = { ...realClock, monotonic: () => (stoppedAt ?? realClock.monotonic()) + skippedMs };
  await begin(
    (_request, response) => {
      open.push(response);
      if (head) response.writeHead(200, head).write(`from ${origin.seen.length};`);
    },
    { options: { collapseTimeoutMs }, deps: { clock }, site: head ? RULED : {} },
  );
}

const holds = (count: number) => expect.poll(() => open.length).toBe(count);
const text = async (path: string) => String((await get(path)).bytes);
const crowd = (path: string) => Promise.all([path, path, path].map(text));

function answer(fields: OutgoingHttpHeaders, body = 'event'): void {
  for (const response of open.splice(0)) response.writeHead(200, fields).end(body);
}

/** Lets the origin take `ms` for a shareable response. */
async function learn(path: string, ms = 0): Promise<void> {
  const response = text(path);
  await holds(1);
  skippedMs += ms;
  answer(SHARED);
  await response;
  await expect.poll(() => held(path).length).toBe(1);
}

describe('Collapsed requests', () => {
  it('all reach an origin that holds them', async () => {
    await beginHolding(10);
    const polls = crowd('/poll');
    await holds(3);
    answer(PERSONAL);
    expect(await polls).toEqual(['event', 'event', 'event']);
    expect(origin.seen).toHaveLength(3);
  });

  it('all reach the origin if the URL resembles shareable ones', async () => {
    await beginHolding(10);
    await learn('/slow', 600_000);
    for (const path of ['/about', '/news']) await learn(path);
    const polls = crowd('/poll');
    await holds(3);
    answer(PERSONAL);
    await polls;
  });

  it('take the first response if it is shareable, and cancel their own', async () => {
    await beginHolding(10);
    const responses = crowd('/slow');
    await holds(3);
    // The wait for the body has the same short interval, which one pause of the process would use up.
    stoppedAt = realClock.monotonic();
    open.shift()?.writeHead(200, SHARED).end('page');
    expect(await responses).toEqual(['page', 'page', 'page']);
    await expect.poll(() => open.every((response) => response.destroyed)).toBe(true);
  });
});

describe('A response without a length, under the lifetime of a rule', () => {
  async function view(path = '/live') {
    const { body, headers } = await request(under.url + path);
    const pieces = body[Symbol.asyncIterator]();
    const next = async () => String((await pieces.next()).value);
    return { first: await next(), next, status: String(headers['cache-status']) };
  }

  it.each(['multipart/x-mixed-replace; boundary=x', 'audio/mpeg', 'application/x-ndjson', 'text/plain'])(
    'starts at the present for a second viewer of %s',
    async (type) => {
      await beginHolding(10, { 'content-type': type });
      expect([(await view()).first, (await view()).first]).toEqual(['from 1;', 'from 2;']);
    },
  );

  it.each(['audio/mpeg', 'text/html'])('is not stored if %s ends after a long time', async (type) => {
    await beginHolding(10, { 'content-type': type });
    const viewer = await view();
    skippedMs += 60_000;
    open[0]?.write('more');
    expect(await viewer.next()).toBe('more');
    expect((await view()).first).toBe('from 2;');
    open[0]?.end('last');
    expect(await viewer.next()).toBe('last');
    await viewer.next();
    expect((await view()).first).toBe('from 3;');
    expect(held('/live')).toEqual([]);
  });

  it.each([
    ['/live', { 'content-type': 'video/mp4', etag: '"1"' }],
    ['/1.m4s', { 'content-type': 'video/mp4' }],
  ])('is shared while it arrives, and stored, as %s with %j', async (path, head) => {
    await beginHolding(600_000, head);
    expect([(await view(path)).first, (await view(path)).first]).toEqual(['from 1;', 'from 1;']);
    open[0]?.end();
    await expect.poll(() => held(path).length).toBe(1);
  });

  it.each(['application/json', 'text/html', 'application/gzip'])(
    'is shared and stored as %s if it ends in time',
    async (type) => {
      await beginHolding(600_000, { 'content-type': type });
      await view();
      const second = text('/live');
      await get('/other', { 'cache-control': 'only-if-cached' });
      open[0]?.end('end');
      expect(await second).toBe('from 1;end');
      await expect.poll(() => held('/live').length).toBe(1);
      expect(origin.seen).toHaveLength(1);
    },
  );
});
