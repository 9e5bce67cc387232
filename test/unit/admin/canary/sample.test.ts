import { describe, expect, it } from 'vitest';
import {
  RequestSample,
  type SampledRequest,
  testsHiddenValue,
} from '../../../../protocol/admin/canary/sample.ts';

const REQUEST: SampledRequest = {
  method: 'GET',
  host: 'www.test',
  target: '/',
  secure: true,
  address: '192.0.2.1',
  raw: [],
  status: 200,
  isCacheable: true,
  weight: 1,
};

describe('RequestSample', () => {
  it('keeps names, but no value that may be a credential', () => {
    const sample = new RequestSample();
    const headers = {
      Cookie: 'session=SECRET; SECRET',
      Authorization: 'Bearer SECRET',
      'X-Api-Key': 'SECRET',
      Referer: 'https://other.test/reset?token=SECRET',
      'User-Agent': 'bot',
    };
    sample.keep({ ...REQUEST, target: '/a?token=SECRET&SECRET', raw: Object.entries(headers).flat() });
    const [{ target, raw }] = sample.requests() as [SampledRequest];
    expect(target).toBe('/a?token=&=');
    expect(raw.join('|')).toBe(
      'cookie|session=;=|authorization||x-api-key||referer|https://other.test/|user-agent|bot',
    );
  });

  it('stays bounded, and its weights add up to the requests', () => {
    const sample = new RequestSample();
    for (let at = 0; at < 50_000; at += 1) {
      const weight = sample.weigh(at / 10);
      if (weight > 0) sample.keep({ ...REQUEST, weight });
    }
    expect(sample.requests().length).toBeLessThan(1_000);
    expect(sample.requests().reduce((sum, { weight }) => sum + weight, 0)).toBeGreaterThan(49_000);
    for (let at = 0; at < 5_000; at += 1) sample.keep(REQUEST);
    expect(sample.requests()).toHaveLength(4_000);
  });

  it('knows which conditions it cannot evaluate', () => {
    expect(testsHiddenValue({ cookie: ['cart', 'a=*'], header: ['User-Agent=*bot*', 'x-debug'] })).toBe(
      false,
    );
    expect(testsHiddenValue({ header: ['!x-key=1'] })).toBe(true);
    expect(testsHiddenValue({ query: ['preview=1'] })).toBe(true);
  });
});
