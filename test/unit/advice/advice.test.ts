import { describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { propose, whyLittleIsStored } from '../../../protocol/advice/advice.ts';
import { type Fingerprint, UNCHANGED } from '../../../protocol/advice/evidence.ts';
import { type Wait, WaitLedger } from '../../../protocol/advice/ledger.ts';
import type { SiteId } from '../../../protocol/ids.ts';
import { rulingOf } from '../../../protocol/sites/ruling.ts';

const SITE = 'www' as SiteId;
const HOUR_MS = 3_600_000;

interface Fetch extends Partial<Omit<Wait, 'key' | 'field'>> {
  readonly content?: Fingerprint;
  readonly fields?: Readonly<Record<string, string>>;
  readonly waitMs?: number;
}

/** A ledger with a clock. */
class Visits {
  readonly ledger = new WaitLedger();
  now = 0;
  compared = 0;

  fetch(path: string, { content = 'same', fields = {}, waitMs = 10, ...given }: Fetch = {}, times = 1): this {
    const field = (name: string) => fields[name];
    const wait: Wait = {
      site: SITE,
      reason: 'no-lifetime',
      status: 200,
      hasCookie: false,
      isCollapsed: false,
      userAgent: '',
      ...given,
      key: `h${path}`,
      field,
    };
    for (let time = 0; time < times; time += 1) {
      const { compare, finish } = this.ledger.open(wait, this.now);
      if (compare) this.compared += 1;
      compare?.(content);
      finish(waitMs, 100);
      this.ledger.count(wait.site, 1, this.now);
    }
    return this;
  }

  get record() {
    return this.ledger.read(SITE, this.now)!;
  }

  get proposals() {
    return propose(this.record, { hasPreset: false });
  }
}

describe('A lifetime', () => {
  it.each<[string, Fetch[], boolean]>([
    ['equal content', [{}, {}], true],
    ['content that the origin confirms', [{ content: UNCHANGED }], true],
    ['a single fetch', [{}], false],
    ['one fetch for two clients', [{}, { isCollapsed: true }], false],
    ['content that changes', [{}, {}, { content: 'new' }], false],
    ['content that changes after a confirmation', [{ content: UNCHANGED }, { content: 'new' }], false],
    ['equal content for clients with cookies', [{ hasCookie: true }, { hasCookie: true }], false],
    [
      'content that changes only for clients with cookies',
      [{}, { hasCookie: true, content: 'own' }, {}],
      true,
    ],
    [
      'equal content in two codings',
      [{}, { content: 'zipped', fields: { 'content-encoding': 'gzip' } }, {}],
      true,
    ],
    [
      'equal content that the origin marks as private',
      [{ reason: 'no-store' }, { reason: 'no-store' }],
      false,
    ],
    ['equal redirects', [{ status: 302 }, { status: 302 }], false],
  ])('is proposed only if due, after %s', (_, fetches, isProposed) => {
    const visits = new Visits();
    for (const fetch of fetches) visits.fetch('/news/a.html', fetch);
    expect(visits.proposals).toMatchObject(isProposed ? [{ kind: 'lifetime', path: ['/news/*.html'] }] : []);
  });

  it('grows with the time for which the content stayed equal', () => {
    const visits = new Visits();
    const lifetimes = [0, 5_000, 70_000, 300_000, 700_000].flatMap((now) => {
      visits.now = now;
      return visits.fetch('/a.css').proposals.map((proposal) => 'lifetime' in proposal && proposal.lifetime);
    });
    expect(lifetimes).toEqual(['10s', '1m', '1m', '10m']);
  });

  it('applies, as a rule, to no observed path whose content changed or was seen once', () => {
    const stable = ['/about', '/blog/first/', '/2024/05/a.png', '/api/logo.svg'];
    const others = ['/api/time', '/blog/feed.xml', '/v2/once/', '/img/captcha.png'];
    const visits = new Visits();
    for (const path of stable) visits.fetch(path, {}, 2);
    for (const path of others) visits.fetch(path);
    for (const path of others.filter((one) => !one.includes('once'))) visits.fetch(path, { content: 'new' });
    const rules = visits.proposals.flatMap((one) =>
      one.kind === 'lifetime' ? { path: one.path, lifetime: one.lifetime } : [],
    );
    const site = readSite({ id: SITE, hosts: ['h'], origin: 'http://o', rules });
    expect([...stable, ...others].filter((path) => rulingOf(site, 'h', path).settings.lifetime)).toEqual(
      stable,
    );
  });
});

describe('propose', () => {
  const PAGE = { 'content-type': 'text/html; charset=UTF-8' };
  const FILE = { 'last-modified': 'Thu, 01 Jan 2026 00:00:00 GMT' };

  it.each<[string, Record<string, string>, string | undefined]>([
    ['/hello/', { ...PAGE, link: '<http://h/wp-json/>; rel="https://api.w.org/"' }, 'wordpress'],
    ['/wp-content/themes/a/style.css', FILE, 'wordpress'],
    ['/wp-content/probe.php', PAGE, undefined],
    ['/debian/pool/main/a/app_1_amd64.deb', FILE, 'apt'],
    ['/dists/stable/InRelease', FILE, 'apt'],
    ['/app/-/app-1.0.0.tgz', {}, 'npm'],
    ['/film/7.ts', { ...FILE, 'content-type': 'video/mp2t' }, 'hls'],
    ['/index.html', { ...FILE, ...PAGE }, 'static'],
  ])('recognises the software behind %s', (path, fields, preset) => {
    expect(new Visits().fetch(path, { fields }, 2).proposals).toMatchObject([
      preset ? { kind: 'preset', preset } : { kind: 'lifetime' },
    ]);
  });

  it('proposes no preset for a few signs, for changing files, or if the site has one', () => {
    const kinds = (visits: Visits, hasPreset = false) =>
      propose(visits.record, { hasPreset }).map(({ kind }) => kind);
    expect(kinds(new Visits().fetch('/a.deb').fetch('/page', {}, 9))).toEqual(['lifetime']);
    const changing = new Visits().fetch('/a.css', { fields: FILE }, 2).fetch('/b.json', { fields: FILE });
    expect(kinds(changing.fetch('/b.json', { fields: FILE, content: 'new' }))).toEqual(['lifetime']);
    expect(kinds(new Visits().fetch('/a.deb', {}, 2), true)).toEqual(['lifetime']);
  });

  it('orders by waiting time', () => {
    const visits = new Visits().fetch('/a.css', {}, 9).fetch('/slow/a', { reason: 'reload', waitMs: 500 });
    expect(visits.proposals).toMatchObject([
      { kind: 'reload', path: ['/slow/*'], cost: { requests: 1, waitMs: 500, bytes: 100 } },
      { kind: 'lifetime', path: ['*.css'], cost: { requests: 9, waitMs: 90, bytes: 900 } },
    ]);
  });
});

describe('whyLittleIsStored', () => {
  it('names the most frequent reason while most of at least 20 requests wait', () => {
    const visits = new Visits().fetch('/a', { waitMs: 900 }, 9).fetch('/b.css', { reason: 'set-cookie' }, 5);
    expect(whyLittleIsStored(visits.fetch('/c.js', { reason: 'set-cookie' }, 5).record)).toBeUndefined();
    visits.ledger.count(SITE, 1, 0);
    expect(whyLittleIsStored(visits.record)).toBe('set-cookie');
    visits.ledger.count(SITE, 18, 0);
    expect(whyLittleIsStored(visits.record)).toBeUndefined();
  });

  it.each(['first', 'expired', 'bypass', 'method', 'error'] as const)('ignores the reason %s', (reason) => {
    expect(whyLittleIsStored(new Visits().fetch('/a', { reason }, 100).record)).toBeUndefined();
  });
});

describe('WaitLedger', () => {
  it('counts all waits in a bounded number of groups, whatever paths clients invent', () => {
    const visits = new Visits();
    const sites = Array.from({ length: 20 }, (_, index) => `site${index}` as SiteId);
    for (const site of sites) for (let n = 0; n < 300; n += 1) visits.fetch(`/a.x${n}`, { site });
    const groups = sites.map((site) => [...visits.ledger.read(site, 0)!.groups.values()]);
    expect(groups[0]).toHaveLength(128 + 1);
    expect(groups.flat().length).toBeLessThanOrEqual(1_024 + sites.length);
    expect(groups.flat().reduce((sum, { requests }) => sum + requests, 0)).toBe(6_000);

    for (const site of sites) visits.ledger.forget(site);
    expect(visits.fetch('/a.css', {}, 2).proposals).toHaveLength(1);
  });

  it('asks for few bodies', () => {
    const visits = new Visits();
    for (let n = 0; n < 100; n += 1) visits.fetch(`/a?${n}`, {}, 100);
    expect(visits.compared).toBe(16 * 4);
  });

  it('keeps no query, token or character that means something in a rule', () => {
    const visits = new Visits();
    for (const path of ['/a1b2c3/x?secret=1', '/*"\u001b/x', '/!/x."']) visits.fetch(path, {}, 2);
    expect(visits.proposals).toMatchObject([{ path: ['/*'] }]);
  });

  it('starts again after an hour, and shows the previous record for ten more minutes', () => {
    const visits = new Visits().fetch('/a', {}, 30);
    visits.now = HOUR_MS;
    expect(visits.fetch('/a').record.requests).toBe(30);
    visits.now += 600_000;
    expect(visits.record.requests).toBe(1);
    visits.now += 5 * HOUR_MS;
    expect(visits.record.requests).toBe(0);
  });
});
