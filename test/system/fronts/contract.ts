import { finished } from 'node:stream/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import type { FrontKind } from '../../../protocol/purge/invalidation/fronts.ts';
import { until } from '../../e2e/daemon.ts';
import { elapse } from '../../support/real-time.ts';
import { isInstalled, PROGRAMS } from './programs.ts';
import { HOST, type Options, REGIONS, type Rig, SPEED, startRig } from './rig.ts';

const SIZES = { rounds: 20, leaseRounds: 2, quietMs: 30_000, burst: 10_000, largeBytes: 48 << 20 };

/** Settings with which each front ignores leases. */
const FIXED_LIFETIME: Partial<Record<FrontKind, [string, string]>> = {
  nginx: ['proxy_cache_lock off;', 'proxy_ignore_headers X-Accel-Expires; proxy_cache_valid 1h;'],
  varnish: ['std.duration(beresp.http.Presage-Lease, 0s)', '1h'],
};

let rig: Rig;

/** The behavior that every kind of front must show. */
export function describeContract(kind: FrontKind): void {
  describe.skipIf(!isInstalled(kind))(`Two PoPs behind ${PROGRAMS[kind]}`, () => {
    const cleanups: (() => unknown)[] = [];
    beforeAll(async () => {
      rig = await startRig(kind, (cleanup) => cleanups.unshift(cleanup));
    });
    afterAll(async () => {
      for (const cleanup of cleanups) await cleanup();
    });
    // First, because the log lines of other tests arrive late.
    testCounting(kind);
    testCaching(kind);
    testPurgesUnderLoad(kind);
    testPurges();
    testDaemonFailure();
    if (kind !== 'lease') testFrontFailure(kind);
  });
}

const check = (front = rig.fronts[1]) => front.pop().rpc<Result<'front.check'>>('front.check');

/** Repeats a step until the returned function is called. */
function repeat(step: () => Promise<void>, pauseMs: number): () => Promise<void> {
  let isRunning = true;
  const done = (async () => {
    while (isRunning) await step().then(() => elapse(pauseMs, 'pace'));
  })();
  return () => {
    isRunning = false;
    return done;
  };
}

function testCaching(kind: FrontKind): void {
  it('pass `front check`', async () => {
    expect((await check()).checks.filter(({ status }) => status !== 'ok')).toEqual([]);
  });

  it('keep large and personal responses out of the front', async () => {
    const [front] = rig.fronts;
    const large = rig.site.add({ size: (1 << 20) + 1 });
    const personal = [
      { 'cache-control': 'max-age=60', 'set-cookie': 'a=b' },
      { 'cache-control': 'public, max-age=60', 'set-cookie': 'a=b' },
      { 'cache-control': 'private', 'x-accel-expires': '60', 'presage-lease': '60s' },
    ];
    for (const page of [large, ...personal.map((headers) => rig.site.add({ headers }))]) {
      const before = await front.metric('http_requests_total');
      for (let round = 0; round < 4; round++) await front.get(page);
      // The PoP counts a request when it has sent the response, which the client may have by then.
      await expect.poll(() => front.metric('http_requests_total')).toBeGreaterThanOrEqual(before + 4);
    }
    expect((await front.get(large, { headers: { range: 'bytes=1000000-' } })).status).toBe(206);
    expect((await front.get(large, { headers: { 'if-none-match': '"1"' } })).status).toBe(304);
  });

  it('keep variants apart, and hide their own headers', async () => {
    const page = rig.site.add({ headers: { vary: 'accept-language' } });
    for (const language of ['de', 'de', 'de', 'fr', 'fr', 'de']) {
      const { headers } = await rig.fronts[0].get(page, { headers: { 'accept-language': language } });
      expect(headers['x-language']).toBe(language);
      expect(Object.keys(headers).join()).not.toMatch(/presage|accel/);
    }
  });

  it.each([
    ['GET', 'max-age=60'],
    ['GET', 'private'],
    ['POST', 'private'],
  ])('answer a %s with %s although the origin sends interim responses', async (method, cacheControl) => {
    const page = rig.site.add({ hasInterim: true, headers: { 'cache-control': cacheControl } });
    for (let round = 0; round < 3; round++)
      expect(await rig.fronts[0].get(page, { method })).toMatchObject({ status: 200, version: 1 });
  });

  if (kind !== 'lease')
    it('recall a page after a POST to it', async () => {
      const [[front], page] = [rig.fronts, rig.site.add()];
      await front.warm(page);
      await front.get(page, { method: 'POST' });
      await until('the page has left the front', async () => !(await front.isHit(page)), 20_000);
    });
}

function testCounting(kind: FrontKind): void {
  it('count each request once, in the region of its client', async () => {
    // varnishncsa attaches late, and misses the hits until then. Those of a check do not count as requests.
    const isLogging = async (front: Rig['fronts'][0]) =>
      (await check(front)).checks.some(({ name, status }) => name === 'counting' && status === 'ok');
    if (kind === 'varnish')
      await Promise.all(rig.fronts.map((front) => until('the front logs hits', () => isLogging(front))));
    const page = rig.site.add();
    const kinds: Options[] = [
      {},
      { method: 'HEAD' },
      { headers: { 'if-none-match': '"1"' } },
      { headers: { range: 'bytes=0-9' } },
      { headers: { 'x-forwarded-for': '127.12.0.9' } },
    ];
    const planned = [0.5, 0.3, 0.2].map((share) => share * SIZES.burst);
    const sent = REGIONS.map(() => 0);
    // `recent` covers an hour of demand time, so a slow machine must end the burst early.
    const endAt = Date.now() + (30 * 60_000) / SPEED;
    const total = async () => {
      const series = ['http_requests_total', 'front_log_lines_total{outcome="counted"'];
      const counts = await Promise.all(rig.fronts.flatMap((front) => series.map(front.metric)));
      return counts.reduce((a, b) => a + b);
    };
    const before = await total();
    const clients = REGIONS.flatMap((region) =>
      rig.fronts.flatMap((front) =>
        kinds.map(async (options) => {
          for (let count = 0; count < planned[region]! / 10 && Date.now() < endAt; count++) {
            await front.get(page, { ...options, region });
            sent[region]! += 1;
          }
        }),
      ),
    );
    await Promise.all(clients);
    const counted = async () => {
      const { regions } = await rig.fronts[0]
        .pop()
        .rpc<Result<'forecast'>>('forecast', { resource: `http://${HOST}${page.path}` });
      return REGIONS.map((at) =>
        regions.find(({ region }) => region === `r${at}`)?.recent.reduce((a, b) => a + b, 0),
      );
    };
    // The history estimates the regions of the first two dozen requests.
    const isNear = (wanted: number) =>
      expect.toSatisfy((count) => Math.abs(count - wanted) <= Math.max(20, wanted / 100), `${wanted}`);
    await expect.poll(counted, { interval: 500, timeout: 40_000 }).toEqual(sent.map(isNear));
    await expect.poll(total, { interval: 500 }).toBe(sent.reduce((a, b) => a + b, before));
  });
}

function testPurgesUnderLoad(kind: FrontKind): void {
  it.each(['url', 'tag', 'prefix'] as const)(
    'serve nothing old after a purge by %s, under load',
    async (scope) => {
      const seen = { responses: 0, stale: 0, errors: 0 };
      for (let round = 0; round < (kind === 'lease' ? SIZES.leaseRounds : SIZES.rounds); round++) {
        const page = rig.site.add();
        // In odd rounds, the purge races with the responses that fill the front.
        for (let count = 0; count < (round % 2 ? 1 : 3); count++)
          await Promise.all(rig.fronts.map((front) => front.get(page)));
        if (round === 0) await Promise.all(rig.fronts.map((front) => front.warm(page)));
        let acknowledged = 0;
        const request = async (front: Rig['fronts'][0]) => {
          const least = acknowledged;
          const { version, status } = await front.get(page);
          seen.responses += 1;
          if (version < least) seen.stale += 1;
          if (status !== 200) seen.errors += 1;
        };
        const stops = [...rig.fronts, ...rig.fronts].map((front) => repeat(() => request(front), 4));
        const result = await rig.publish(page, scope);
        acknowledged = page.version;
        await Promise.all([...rig.fronts.map(request), elapse(50, 'pace')]);
        await Promise.all(stops.map((stop) => stop()));
        expect(result).toMatchObject({
          complete: true,
          fronts: [
            { name: 'pop0', kind },
            { name: 'pop1', kind },
          ],
        });
      }
      expect(seen).toMatchObject({ stale: 0, errors: 0 });
    },
  );
}

function testPurges(): void {
  it('purge during an origin fetch', async () => {
    const gate = Promise.withResolvers<void>();
    const [[, front], page] = [rig.fronts, rig.site.add({ gate: gate.promise })];
    const early = front.get(page);
    await until('the origin has the request', () => page.requests > 0);
    await rig.publish(page);
    gate.resolve();
    await early;
    expect((await front.get(page)).version).toBe(2);
  });

  it.each([1 << 20, SIZES.largeBytes])('purge during a body of %i bytes', async (size) => {
    const [[, front], page] = [rig.fronts, rig.site.add({ size })];
    await front.get(page);
    const { body } = await front.open(page, { region: 1 });
    expect((await rig.publish(page)).complete).toBe(true);
    await finished(body.resume());
    expect((await front.get(page)).version).toBe(2);
  });

  it('purge both variants in both orders, a page that became 404, and a quiet page', async () => {
    const [, front] = rig.fronts;
    const variants = [
      ['gzip', 'identity'],
      ['identity', 'gzip'],
    ].flatMap((codings) => {
      const page = rig.site.add({ headers: { vary: 'accept-encoding' } });
      return codings.map((coding) => [page, { headers: { 'accept-encoding': coding } }] as const);
    });
    const [removed, quiet] = [rig.site.add(), rig.site.add()];
    for (const variant of variants) await front.warm(...variant);
    for (const page of [removed, quiet]) await front.warm(page);
    Object.assign(removed, { status: 404, headers: { 'cache-control': 'no-store' } });
    await Promise.all(
      [removed, quiet, ...new Set(variants.map(([page]) => page))].map((page) => rig.publish(page)),
    );
    for (const variant of variants) expect((await front.get(...variant)).version).toBe(2);
    expect((await front.get(removed)).status).toBe(404);
    await elapse(SIZES.quietMs, 'expiry');
    expect((await front.get(quiet)).version).toBe(2);
  });
}

function testDaemonFailure(): void {
  it.each(['SIGKILL', 'SIGTERM'] as const)(
    'serve without errors and stay purgeable through %s and a restart',
    async (signal) => {
      const [[backup, front], cached, borrowed] = [rig.fronts, rig.site.add(), rig.site.add()];
      await front.warm(cached);
      await backup.warm(borrowed);
      const statuses = new Set<number>();
      const stop = repeat(async () => void statuses.add((await front.get(rig.site.add())).status), 10);
      await front.pop().stop(signal);
      await rig.cluster.meshed();
      await front.get(borrowed);
      const [result] = await Promise.all([rig.publish(cached), rig.publish(borrowed)]);
      expect(result).toMatchObject({ complete: false, missing: [{ name: 'pop1' }] });
      expect((await front.get(borrowed)).version).toBe(2);
      await rig.cluster.restart(1);
      await front.healthy();
      await stop();
      expect((await front.get(cached)).version).toBe(2);
      expect([...statuses]).toEqual([200]);
    },
  );
}

function testFrontFailure(kind: FrontKind): void {
  it('clear a front that was down during a purge, with its disk cache', async () => {
    const [[, front], page] = [rig.fronts, rig.site.add()];
    await front.warm(page);
    await front.stop();
    // Long enough for pop1 to acknowledge on a busy machine, and well below the lease of 60 s.
    const result = await rig.publish(page, 'url', { timeoutMs: 15_000 });
    // The files of nginx can be deleted while it is down.
    if (kind !== 'nginx') {
      expect(result).toMatchObject({
        complete: false,
        missing: [{ name: 'pop1', code: 'FRONT_UNREACHABLE' }],
      });
      expect(result.fronts[1]?.reason).toContain('ECONNREFUSED');
    }
    await front.start().then(front.healthy);
    expect((await front.get(page)).version).toBe(2);
  });

  const mistake = FIXED_LIFETIME[kind];
  if (mistake)
    it('explain a wrong configuration', async () => {
      const [, front] = rig.fronts;
      await front.stop();
      await front.start((content) =>
        content
          .replace(...mistake)
          .replace('keys_zone', 'levels=1:2 keys_zone')
          .replace('obj.http.Presage-Tokens', 'obj.http.Other')
          .replace(/ if=\$presage_hit| -q '.*?'/, '')
          .replace(/.* backup;|return \(retry\);/, ''),
      );
      // varnishncsa attaches late. If it saw only the check's hit and not its miss, the log would look correct.
      await front.logging(rig.site.add());
      const failed = (await check()).checks.filter(({ status, remedy }) => status === 'error' && remedy);
      expect(failed.map(({ name }) => name)).toEqual(['clearing', 'expiry', 'counting', 'failover']);
    });
}
