import { describe, expect, it, onTestFinished } from 'vitest';
import type { EdgeDependencies } from '../../../node/http/cache/context.ts';
import { demandClock } from '../../../node/platform/clock.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { http, until } from '../../e2e/daemon.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { StepClock } from '../../support/step-clock.ts';
import { startOrigin } from './origin.ts';

const LIFETIME_MS = 1_000_000;
/** A time at which the refresh has started, and the response has not expired. */
const DUE_MS = LIFETIME_MS - 29_000;

/** Starts an edge whose clock the test advances, and uses one stored response. */
async function start(deps: Partial<EdgeDependencies> = {}, fields = {}, headers = {}, site = {}) {
  const state = { status: 200, body: 'one', fills: 0, cookies: [] as string[] };
  const origin = await startOrigin((request, response) => {
    const etag = `"${state.body}"`;
    const status = request.headers['if-none-match'] === etag ? 304 : state.status;
    response.setHeader('set-cookie', state.cookies);
    response.writeHead(status, { etag, 'cache-control': 'public, max-age=1000', ...fields }).end(state.body);
  });
  const clock = new StepClock();
  const under = await startEdge({
    origin: origin.url,
    site,
    deps: {
      clock,
      demand: demandClock(clock),
      isExpectedWithin: () => true,
      cluster: { hasPeers: () => true, peers: { timeoutMs: 10_000, fill: async () => void state.fills++ } },
      ...deps,
    },
  });
  onTestFinished(async () => {
    await under.close();
    await origin.close();
  });
  const get = async () => {
    const response = await http({ url: `${under.url}/a`, headers });
    return `${/; hit; ttl/.test(response.headers['cache-status'] ?? '') ? 'hit' : 'waited'} ${response.text}`;
  };
  const counted = (outcome: string, count = 1) =>
    until(outcome, () => under.metrics.counts.get(`edge_refreshes_total ${outcome}`) === count);
  await until('the response is stored', async () => (await get()) === 'hit one');
  state.fills = 0;
  return { state, origin, clock, under, get, counted };
}

describe('Refresh before expiry', () => {
  it('revalidates once per lifetime, and fetches changed content', async () => {
    const { state, origin, clock, get, counted } = await start();
    await clock.advance(DUE_MS);
    await counted('unchanged');
    state.body = 'two';
    await clock.advance(DUE_MS);
    await counted('changed');
    await clock.advance(LIFETIME_MS / 2);
    expect(await get()).toBe('hit two');
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual([undefined, '"one"', '"one"']);
  });

  it('refreshes a response that a corrected clock has left in the near future', async () => {
    const clock = new StepClock();
    let backMs = 0;
    const demand = demandClock({ now: () => clock.now() - backMs });
    let checks = 0;
    const { counted } = await start({ clock, demand, isExpectedWithin: () => ++checks < 10 });
    await clock.advance(DUE_MS - 5_000);
    backMs = DUE_MS + 10_000;
    await clock.advance(5_000);
    expect(checks).toBe(1);
    await counted('unchanged');
  });

  it('spreads the refreshes of responses that expire together, and repeats none', async () => {
    const { clock, under, origin, counted } = await start();
    for (let file = 1; file < 50; file += 1) {
      await until('the response is stored', async () => {
        const { headers } = await http({ url: `${under.url}/${file}` });
        return String(headers['cache-status']).includes('; hit');
      });
    }
    await clock.advance(LIFETIME_MS / 2 - 1_000);
    expect(origin.seen).toHaveLength(50);
    await clock.advance(LIFETIME_MS / 2 - 31_000);
    const refreshed = () => under.metrics.counts.get('edge_refreshes_total unchanged') ?? 0;
    await until('most are refreshed early', () => refreshed() >= 30);
    await clock.advance(3_000);
    await counted('unchanged', 50);
    expect(origin.seen).toHaveLength(100);
  });

  it('requests the stored variant, without the cookies of a client', async () => {
    const negotiated = { 'accept-language': 'de', 'accept-encoding': 'identity' };
    const vary = 'accept-language, accept-encoding, accept';
    const { origin, clock, counted } = await start({}, { vary }, { ...negotiated, cookie: '_ga=1' });
    await clock.advance(DUE_MS);
    await counted('unchanged');
    const { cookie, accept, ...sent } = origin.seen.at(-1)?.headers ?? {};
    expect(sent).toMatchObject(negotiated);
    expect([cookie, accept]).toEqual([undefined, undefined]);
  });

  it.each([
    ['is not expected again', { isExpectedWithin: () => false }, {}, {}],
    ['only clients with sessions have read', {}, {}, { cookie: 'a=b' }],
    ['varies by cookie', {}, { vary: 'accept, cookie' }, { cookie: 'a=b' }],
    ['was requested with an unknown header', {}, {}, { 'x-api-key': 'a' }],
    ['was requested with credentials', {}, {}, { authorization: 'Basic YTpi' }],
  ])('skips a response that %s', async (_, deps, fields, headers) => {
    const { state, clock, get } = await start(deps, fields, headers);
    await clock.advance(LIFETIME_MS);
    expect(state.fills).toBe(0);
    expect(await get()).toBe('waited one');
  });

  it('skips a replica that only clients with credentials have read', async () => {
    const { state, clock, under, counted } = await start();
    const key = `127.0.0.1:${under.port}/copied` as ResourceKey;
    const name = { key, key16: key16Of(key, under.site.secret) };
    await under.edge.replication.copy(under.site, name, { source: 'plan', pace: async () => undefined });
    const { headers } = await http({ url: `${under.url}/copied`, headers: { authorization: 'Basic YTpi' } });
    expect(headers['cache-status']).toContain('; hit');
    state.fills = 0;
    await clock.advance(DUE_MS);
    await counted('unchanged');
    expect(state.fills).toBe(1);
  });

  it('skips a replica that is stored with its cookie', async () => {
    const { state, clock, under, counted } = await start({}, {}, {}, { shareCookies: true });
    const key = `127.0.0.1:${under.port}/copied` as ResourceKey;
    const name = { key, key16: key16Of(key, under.site.secret) };
    state.cookies = ['a=b'];
    const copy = await under.edge.replication.copy(under.site, name, {
      source: 'plan',
      pace: async () => undefined,
    });
    expect(copy?.headers).toContainEqual(['set-cookie', 'a=b']);
    Object.assign(state, { cookies: [], fills: 0 });
    await clock.advance(DUE_MS);
    // Only the response without a cookie is refreshed.
    expect(state.fills).toBe(1);
    await counted('unchanged');
  });

  it('renews an expired response when demand is reported late', async () => {
    let isExpected = false;
    const { clock, get, counted } = await start({ isExpectedWithin: () => isExpected });
    await clock.advance(2 * LIFETIME_MS);
    isExpected = true;
    await clock.advance(LIFETIME_MS / 4);
    await counted('unchanged');
    expect(await get()).toBe('hit one');
  });

  it('keeps the fresh response if the origin sends an error, and does not try again', async () => {
    const { state, clock, get, counted } = await start();
    Object.assign(state, { status: 403, body: 'forbidden' });
    await clock.advance(DUE_MS);
    await counted('not-stored');
    expect(await get()).toBe('hit one');
    await clock.advance(5_000);
    expect(state.fills).toBe(1);
  });

  it('turns to the origin before expiry if the home PoP does not respond', async () => {
    const { clock, counted } = await start({
      cluster: {
        hasPeers: () => true,
        peers: {
          timeoutMs: 10_000,
          fill: (_, { maxAgeMs, signal }) =>
            new Promise((resolve) => {
              if (maxAgeMs === undefined) resolve(undefined);
              signal.addEventListener('abort', () => resolve(undefined));
            }),
        },
      },
    });
    await clock.advance(LIFETIME_MS - 10_000);
    await counted('unchanged');
  });
});
