import { describe, expect, it } from 'vitest';
import { METHODS } from '../../../node/admin/rpc/methods/methods.ts';
import { deliveryTable } from '../../../node/admin/rpc/results/delivery.ts';
import { siteOfHost } from '../../../node/admin/rpc/results/names.ts';
import { checkPaths } from '../../../node/http/front/settings.ts';
import { jsonText } from '../../../node/platform/terminal.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { presage } from '../../support/command.ts';
import { SAMPLES } from '../admin/rpc/samples.ts';

describe('Output for people', () => {
  it('prints the variant of a replica as header fields', () => {
    const variant = 'accept\n=*/*\ncookie\n-\n';
    const replicas = SAMPLES.replicas.replicas.map((replica) => ({ ...replica, variant }));
    expect(METHODS.replicas.print!({ ...SAMPLES.replicas, replicas })).toContain('[accept: */*; no cookie]');
  });

  it('starts with the problems of a PoP, and shows only the limits that need attention', () => {
    const limit = (name: string, used: number, rejected: number) => ({
      name,
      unit: 'count' as const,
      max: 10,
      used,
      rejected,
    });
    const limits = [limit('idle.limit', 1, 0), limit('full.limit', 9, 0), limit('enforced.limit', 0, 3)];
    const status = {
      ...SAMPLES.status,
      limits,
      lacks: ['the disk is full'],
      storage: { ...SAMPLES.status.storage, replicas: 1 },
    };
    const brief = METHODS.status.print!(status);
    expect(brief).toMatch(/^.* It began .*\n {2}→ .*\nproblem: the disk is full\n.* 1 response,/s);
    expect(brief.match(/\w+\.limit/g)).toEqual(['full.limit', 'enforced.limit']);
    expect(METHODS.status.print!(status, true)).toContain('idle.limit');
  });

  it('tells a new cluster from one that cannot decide', () => {
    const printed = (degraded: boolean) =>
      METHODS.status.print!({
        ...SAMPLES.status,
        agreement: { ...SAMPLES.status.agreement!, height: 0, degraded },
      });
    expect(printed(false)).toMatch(/^mode +degraded until the first decision$/m);
    expect(printed(true)).toMatch(/^mode +degraded$/m);
  });

  it('shows the figures of an explanation on request, and rounds them', () => {
    const step = {
      step: 'proposals' as const,
      verdict: 'few',
      code: null,
      at: null,
      facts: { mean: 0.19824808110630737 },
    };
    const explanation = { ...SAMPLES.explain, steps: [step] };
    expect(METHODS.explain.print!(explanation)).toMatch(/\nforecast: few$/);
    expect(METHODS.explain.print!(explanation, true)).toMatch(/mean: 0\.20$/);
  });

  it('sums up past requests, and says that there is nothing to show', () => {
    const regions = SAMPLES.forecast.regions.map((one) => ({ ...one, recent: [0, 0, 0, 2, 0, 1] }));
    expect(METHODS.forecast.print!({ ...SAMPLES.forecast, regions })).toContain('; 3 recent requests\n');
    expect(METHODS.plan.print!({ ...SAMPLES.plan, placements: [] })).toMatch(/\nnothing is planned.*$/);
    expect(METHODS.accuracy.print!({ ...SAMPLES.accuracy, copies: [] })).toMatch(
      /^nothing has been replicated/,
    );
  });

  it('lists PoPs by name, and calls none missing that was not awaited', () => {
    const missing = ['pop10', 'pop2'].map((name) => ({ name, pop: 'id', code: 'not-awaited' }));
    const text = deliveryTable({ ...SAMPLES.purge, missing });
    expect(text).toMatch(/pop2 +sent.*pop10 +sent.*--wait/s);
    expect(text).not.toContain('missing');
  });

  it('escapes all control characters in JSON', () => {
    const value = { key: '\u001b\u009b2J\u202e\u007f' };
    expect(jsonText(value)).toMatch(/^[ -~]+$/);
    expect(JSON.parse(jsonText(value))).toEqual(value);
  });
});

describe('Remedies', () => {
  it.each([
    ['simulate --log missing.log', /missing\.log: no such file\nINPUT_UNREADABLE/],
    ['simulate --log missing.log --bandwidth much', /`presage simulate --help`/],
    ['keys show missing.pem', /missing\.pem: no such file\n.*`presage keys show --help`/],
    ['config --storage-budget much', /`presage start --help`/],
  ])('of presage %s fit the command', async (line, expected) => {
    expect((await presage(line.split(' '))).err).toMatch(expected);
  });

  it('name the hosts after a typo', () => {
    const sites = new Sites({ sites: [{ id: 'www', hosts: ['www.example'] } as unknown as Site] });
    const remedy = 'Check the host name in the URL. The sites serve www.example.';
    expect(() => siteOfHost(sites, 'ww.example')).toThrow(expect.objectContaining({ remedy }));
  });

  it.each(['/var/log/a"b', "/var/log/a'b", '/var/log/$host', '/var/log/a\nb'])(
    'name front.log = %j, which a front would misread',
    (log) => {
      expect(() => checkPaths({ log, cache: '/var/cache/a b' })).toThrow(/^front\.log = /);
    },
  );
});
