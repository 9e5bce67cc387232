import { describe, expect, it } from 'vitest';
import type { DemandSignal } from '../../../../forecasting/signals/signals.ts';
import { LinkTally, linksOf } from '../../../../node/ingest/signals/jetstream.ts';
import { SignalValidator } from '../../../../node/ingest/signals/validator.ts';
import { SignatureCheck, signatureOf, WINDOW_MS } from '../../../../node/ingest/signals/webhook.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../../../protocol/core/errors.ts';
import { key16Of, type RegionId, type ResourceKey, type SiteId } from '../../../../protocol/core/ids.ts';
import { Names } from '../../../../protocol/sites/resources.ts';
import { Sites } from '../../../../protocol/sites/sites.ts';
import { StepClock } from '../../../support/step-clock.ts';

const eu = 'eu' as RegionId;
const site = (id: string, hosts: string[]): Site => ({
  id: id as SiteId,
  hosts,
  origin: 'http://origin.invalid',
  secret: new Uint8Array(32).fill(id.charCodeAt(0)),
  normalise: { dropParameters: ['utm_*'], sortParameters: true, ignoreQuery: false },
  allow: ['*'],
  private: false,
  shield: 'home',
  prefetch: true,
  cutOff: 'revalidate',
});
const www = site('www', ['www.example.net']);

function validator(sites: readonly Site[] = [www]) {
  const clock = new StepClock();
  const names = new Names();
  const delivered: DemandSignal[] = [];
  const made = new SignalValidator({
    sites: new Sites({ sites }),
    names,
    regions: () => [eu],
    horizonMs: () => 7_200_000,
    clock,
    demand: { speed: 1, now: () => clock.now(), at: (real) => real },
    metrics: { count: () => undefined, gauge: () => undefined, observe: () => undefined },
    deliver: (signals) => void delivered.push(...signals),
  });
  return { made, clock, names, delivered };
}

describe('SignalValidator', () => {
  it('normalizes a URL by the rules of its site and records the key', () => {
    const { made, names, delivered } = validator();
    const url = 'https://WWW.example.net/a/../film?b=2&a=1&utm_source=feed#now';
    expect(made.take('rpc', [{ url, strength: 3, region: 'eu' }])).toEqual(['taken']);
    const key16 = key16Of('www.example.net/film?a=1&b=2' as ResourceKey, www.secret);
    expect(delivered).toMatchObject([{ source: 'rpc', key16, strength: 3, region: 'eu' }]);
    expect(names.get(key16)?.key).toBe('www.example.net/film?a=1&b=2');
  });

  it('rejects invalid signals with an error code', () => {
    const { made, delivered, clock } = validator();
    const verdict = (url: string, more: object = {}) => made.take('rpc', [{ url, strength: 1, ...more }])[0];
    expect(verdict('https://elsewhere.example/')).toBe('HTTP_UNKNOWN_SITE');
    expect(verdict('ftp://www.example.net/')).toBe('INPUT_MALFORMED');
    expect(verdict('/film')).toBe('INPUT_MALFORMED');
    expect(verdict(`https://www.example.net/${'x'.repeat(9_000)}`)).toBe('HTTP_TOO_LARGE');
    expect(verdict('https://www.example.net/film?token=secret')).toBe('HTTP_FORBIDDEN');
    expect(verdict('https://www.example.net/film', { strength: 0 })).toBe('INPUT_MALFORMED');
    expect(verdict('https://www.example.net/film', { strength: Number.NaN })).toBe('INPUT_MALFORMED');
    expect(verdict('https://www.example.net/film', { region: 'moon' })).toBe('INPUT_MALFORMED');
    expect(verdict('https://www.example.net/film', { at: clock.now() + 3_600_000 })).toBe('INPUT_MALFORMED');
    expect(delivered).toEqual([]);
    expect(made.counts()).toMatchObject([{ source: 'rpc', taken: 0, refused: 9 }]);
  });

  it('accepts only known resources for a catch-all site', () => {
    const { made, names, delivered } = validator([site('any', ['*'])]);
    expect(made.concerns('https://news.example/story')).toBe(false);
    const { secret } = site('any', ['*']);
    const key = 'news.example/story' as ResourceKey;
    names.learn(key16Of(key, secret), { key, site: 'any' as SiteId });
    expect(made.take('jetstream', [{ url: 'https://news.example/story', strength: 1 }])).toEqual(['taken']);
    expect(delivered).toHaveLength(1);
  });

  it('ignores a repeated signal until it doubles in strength or expires', async () => {
    const { made, clock } = validator();
    const send = (strength: number) =>
      made.take('feed', [{ url: 'https://www.example.net/film', strength }])[0];
    expect([send(2), send(2), send(3), send(4)]).toEqual(['taken', 'repeated', 'repeated', 'taken']);
    await clock.advance(7_200_000);
    expect(send(1)).toBe('taken');
  });

  it('limits the rate per source and the number of sources', async () => {
    const { made, clock } = validator();
    const send = (source: string, n: number) =>
      made.take(source, [{ url: `https://www.example.net/${n}`, strength: 1 }])[0];
    const verdicts = Array.from({ length: 700 }, (_, n) => send('feed', n));
    expect(verdicts.filter((one) => one === 'taken')).toHaveLength(600);
    expect(verdicts.at(-1)).toBe('MAILBOX_FULL');
    expect(send('other', 1)).toBe('taken');
    await clock.advance(60_000);
    expect(send('feed', 1_000)).toBe('taken');
    for (let i = 0; i < 100; i += 1) send(`source ${i}`, 1);
    expect(made.counts()).toHaveLength(64);
    expect(send('one more', 1)).toBe('MAILBOX_FULL');
  });
});

describe('SignatureCheck', () => {
  const secret = Buffer.from('a secret of some length');
  const body = Buffer.from('{"url":"https://www.example.net/film"}');
  const now = 1_700_000_000_000;
  const stamp = String(now / 1000);
  const check = (
    timestamp: unknown,
    signature: unknown,
    bytes = body,
    at = now,
    made = new SignatureCheck(secret),
  ) => {
    try {
      made.check(timestamp, signature, bytes, at);
      return 'good';
    } catch (error) {
      return codeOf(error);
    }
  };

  it('accepts a signature only once, for its own body and a recent timestamp', () => {
    const signature = signatureOf(secret, stamp, body);
    expect(check(stamp, signature)).toBe('good');
    expect(check(stamp, signature, Buffer.from('{}'))).toBe('SIGNAL_SIGNATURE');
    expect(check(String(now / 1000 + 1), signature)).toBe('SIGNAL_SIGNATURE');
    expect(check(stamp, signature, body, now + WINDOW_MS + 1000)).toBe('SIGNAL_SIGNATURE');
    expect(check(stamp, signature, body, now - WINDOW_MS - 1000)).toBe('SIGNAL_SIGNATURE');
    expect(check(undefined, signature)).toBe('SIGNAL_SIGNATURE');
    expect(check(stamp, undefined)).toBe('SIGNAL_SIGNATURE');
    expect(check(stamp, 'sha256=00')).toBe('SIGNAL_SIGNATURE');
    expect(check(stamp, signatureOf(Buffer.from('another'), stamp, body))).toBe('SIGNAL_SIGNATURE');
    const once = new SignatureCheck(secret);
    expect(check(stamp, signature, body, now, once)).toBe('good');
    expect(check(stamp, signature, body, now, once)).toBe('SIGNAL_SIGNATURE');
  });
});

describe('Links in posts', () => {
  it('extracts the distinct links of the preview card and the text', () => {
    const facet = (uri: unknown, type = 'app.bsky.richtext.facet#link') => ({
      index: { byteStart: 0, byteEnd: 3 },
      features: [{ $type: type, uri }],
    });
    expect(
      linksOf({
        embed: { $type: 'app.bsky.embed.external', external: { uri: 'https://a.example/', title: 't' } },
        facets: [
          facet('https://a.example/'),
          facet('https://b.example/'),
          facet('did:plc:x', 'app.bsky.richtext.facet#mention'),
          facet(7),
        ],
      }),
    ).toEqual(['https://a.example/', 'https://b.example/']);
    const quote = {
      record: { record: { uri: 'at://post' } },
      media: { external: { uri: 'https://c.example/' } },
    };
    expect(linksOf({ embed: quote })).toEqual(['https://c.example/']);
    for (const record of [{}, { embed: null, facets: 3 }, { embed: { external: 7 }, facets: [{}] }])
      expect(linksOf(record)).toEqual([]);
  });

  it('reports a link when more accounts have shared it, until it expires', () => {
    const tally = new LinkTally();
    for (const account of ['a', 'b', 'a']) tally.add('https://a.example/', account, 0);
    expect(tally.take(1)).toEqual([{ url: 'https://a.example/', strength: 2 }]);
    expect(tally.take(2)).toEqual([]);
    tally.add('https://a.example/', 'c', 3);
    expect(tally.take(4)).toEqual([{ url: 'https://a.example/', strength: 3 }]);
    for (let i = 0; i < 10_000; i += 1) tally.add(`https://a.example/${i}`, 'a', 5);
    expect(tally.size).toBeLessThanOrEqual(2_000);
    expect(tally.size).toBeGreaterThan(1_900);
    expect(tally.take(10_000_000)).toEqual([]);
    expect(tally.size).toBe(0);
  });
});
