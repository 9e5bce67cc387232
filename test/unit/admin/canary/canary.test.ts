import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { Canary, HOLD_MS } from '../../../../node/admin/canary/canary.ts';
import { differencesOf } from '../../../../node/admin/canary/difference.ts';
import { NO_PREVIEW } from '../../../../node/admin/canary/plan.ts';
import { assess } from '../../../../node/admin/canary/risks.ts';
import { effectOf } from '../../../../node/admin/rehearsal/effect.ts';
import { charterFromToml } from '../../../../node/cluster/charter-toml.ts';
import { standaloneGenesis } from '../../../../node/cluster/standalone.ts';
import { RequestSample, withoutSecrets } from '../../../../protocol/admin/canary/sample.ts';
import { ResponseCounts } from '../../../../protocol/admin/monitoring/response-counts.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import type { Log } from '../../../../protocol/core/ports/log.ts';
import { Sites } from '../../../../protocol/sites/sites.ts';

const { privateKey } = generateKeyPairSync('ed25519');
const charter = (more = '', hosts = '"www.test", "img.test"') =>
  charterFromToml(
    `version = 1\nregions = ["eu"]\n[[sites]]\nid = "www"\nhosts = [${hosts}]\norigin = "http://a.test"\n${more}`,
    'test',
    standaloneGenesis(privateKey),
    privateKey,
  );
const BEFORE = charter();

describe('The risks of a change', () => {
  const request = { method: 'GET', host: 'www.test', target: '/a', secure: true, address: '', raw: [] };
  const risksOf = ({ sites }: { sites: readonly Site[] }, weights = [100]) => {
    const sample = weights.map((weight) => ({ ...request, status: 200, isCacheable: true, weight }));
    const effect = effectOf(new Sites(BEFORE), new Sites({ sites }), sample);
    return assess(BEFORE.sites, sites, { effect, unreachable: [] }).risks.join('\n');
  };

  it.each([
    ['would get an error', charter('rules = [{ respond = 403 }]')],
    ['in a loop', charter('rules = [{ path = ["/*"], respond = 301, location = "https://img.test/$1" }]')],
    ['would bypass it', charter('bypass = true')],
    [
      'would get an error',
      charter(`private = true\naccessKeys = [{ id = "k", secret = "${'ab'.repeat(32)}" }]`),
    ],
    ['the host img.test is removed', charter('', '"www.test"')],
    ['no site remains', { sites: [] }],
  ])('include "%s", with and without traffic', (words, after) => {
    expect(risksOf(after)).toContain(words);
    expect(risksOf(after, [])).toContain(words);
  });

  it('come with a warning for a rate, which no sample predicts', () => {
    const { sites } = charter('rate = "1/m"');
    const preview = { effect: effectOf(new Sites(BEFORE), new Sites({ sites }), []), unreachable: [] };
    expect(assess(BEFORE.sites, sites, preview).warnings).toEqual([expect.stringContaining('429')]);
    expect(assess(sites, sites, preview).warnings).toEqual([]);
  });

  it('come with a warning, and so with a canary, for a key that no rehearsal tests', () => {
    const { sites } = charter('compress = false');
    const warningsOf = (before: readonly Site[], after: readonly Site[]) =>
      assess(before, after, NO_PREVIEW).warnings;
    expect(warningsOf(BEFORE.sites, sites)).toEqual([expect.stringContaining('`compress` of www')]);
    expect(warningsOf(sites, BEFORE.sites)).toHaveLength(1);
    expect(warningsOf(sites, charter('compress = false\nlifetime = "1h"').sites)).toEqual([]);
  });

  it('include what only admission refuses, such as an ambiguous path beside a new guard', () => {
    const guarded = new Sites(charter('rules = [{ path = ["/admin/*"], respond = 403 }]'));
    const sample = [{ ...request, target: '/a/..%2fb', status: 200, isCacheable: false, weight: 1 }];
    expect(effectOf(new Sites(BEFORE), guarded, sample).shifts).toMatchObject([{ kind: 'error', to: '400' }]);
  });

  it('are found for a kept request whose headers have lost their values', () => {
    const raw = ['host', '', 'transfer-encoding', '', 'content-length', '', 'authorization', '', 'via', ''];
    const sample = [{ ...request, method: 'POST', raw, status: 200, isCacheable: false, weight: 1 }];
    const { shifts } = effectOf(new Sites(BEFORE), new Sites(charter('rules = [{ respond = 403 }]')), sample);
    expect(shifts).toMatchObject([{ site: 'www', kind: 'error', from: '200', to: '403' }]);
  });

  it('are found for a request over HTTP/2', () => {
    const raw = [':method', 'GET', ':authority', 'www.test', ':path', '/a', 'user-agent', 'Mozilla/5.0'];
    const sample = [withoutSecrets({ ...request, raw, status: 200, isCacheable: true, weight: 1 })];
    const blocking = new Sites(charter('rules = [{ header = ["user-agent=Mozilla*"], respond = 403 }]'));
    expect(effectOf(new Sites(BEFORE), blocking, sample).shifts).toMatchObject([{ site: 'www', to: '403' }]);
  });

  it('are unknown for a request that cannot be replayed, unless its client was refused too', () => {
    const shiftsOf = (status: number) =>
      effectOf(new Sites(BEFORE), new Sites(BEFORE), [
        { ...request, target: 'cut', status, isCacheable: false, weight: 1 },
      ]).shifts;
    expect(shiftsOf(200)).toMatchObject([{ site: 'www', to: expect.stringContaining('cannot be replayed') }]);
    expect(shiftsOf(400)).toEqual([]);
  });

  it('are none for a redirect that ends', () => {
    expect(risksOf(charter('rules = [{ path = ["/a"], respond = 301, location = "/b" }]'))).toBe('');
  });
});

it('shows a difference without secrets', () => {
  const after = charter(`secret = "${'ab'.repeat(32)}"\nrules = [{ requestHeaders = { X-Key = "abab" } }]`);
  expect(differencesOf(BEFORE, after).map(({ key }) => key)).toEqual(['secret', '']);
  expect(JSON.stringify(differencesOf(BEFORE, after))).not.toContain('abab');
  expect(differencesOf(BEFORE, charter('warm = true'))).toEqual([]);
});

describe('A trial', () => {
  const silent = () => undefined;
  const log: Log = { debug: silent, info: silent, warn: silent, error: silent, child: () => log };

  /** Starts a trial after a minute in which one of 20 responses was an error. */
  async function start() {
    const responses = new ResponseCounts();
    const state = { now: 0, tick: silent as () => void, served: undefined as readonly Site[] | undefined };
    const after = (_ms: number, tick: () => void) => {
      state.tick = tick;
      return silent;
    };
    const canary = new Canary({
      clock: { now: () => state.now, monotonic: () => state.now, after },
      log,
      responses,
      sample: new RequestSample(),
      standing: () => BEFORE.sites,
      serve: (sites) => Object.assign(state, { served: sites }),
      waitingFor: () => [],
      unreachable: async () => [],
    });
    const pass = (ms: number, good: number, bad: number) => {
      responses.add('www', 200, true, 0, 0, good);
      responses.add('www', 502, false, 0, 0, bad);
      state.now += ms;
      state.tick();
    };
    pass(60_000, 1_900, 100);
    await canary.try('a', charter('lifetime = "1h"').sites, 5_000);
    return { canary, state, pass };
  }

  it('passes with the usual errors, and keeps other runs out', async () => {
    const { canary, pass } = await start();
    pass(5_000, 185, 15);
    expect(canary.hold('a')?.state).toBe('passed');
    expect(() => canary.hold('b')).toThrow('another');
  });

  it('goes back as soon as errors rise, and cannot be confirmed then', async () => {
    const { canary, state, pass } = await start();
    pass(250, 10, 30);
    expect(state.served).toBeUndefined();
    expect(() => canary.checkHold('a')).toThrow('5xx for 30 of 40 requests');
  });

  it('goes back when the command falls silent', async () => {
    const { canary, state, pass } = await start();
    pass(HOLD_MS - 1, 100, 0);
    expect(state.served).toBeDefined();
    pass(1, 1, 0);
    expect(state.served).toBeUndefined();
    expect(canary.hold('b')).toBeNull();
  });
});
