import { describe, expect, it } from 'vitest';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { propose, whyLittleIsStored } from '../../../../protocol/admin/advice/advice.ts';
import { NO_COOKIES, UNCHANGED } from '../../../../protocol/admin/advice/evidence.ts';
import { type Wait, WaitLedger } from '../../../../protocol/admin/advice/ledger.ts';
import { fingerprintOf } from '../../../../protocol/core/fingerprint.ts';
import type { SiteId } from '../../../../protocol/core/ids.ts';
import { effectiveRulesOf } from '../../../../protocol/sites/effective-rules.ts';

const SITE = 'www' as SiteId;
const HOUR_MS = 3_600_000;
const PAGE = { 'content-type': 'text/html; charset=UTF-8' };
const FILE = { 'last-modified': 'Thu, 01 Jan 2026 00:00:00 GMT' };

interface Fetch extends Partial<Omit<Wait, 'key' | 'field'>> {
  readonly content?: string | typeof UNCHANGED;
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
      method: 'GET',
      hasAuthorization: false,
      cookies: NO_COOKIES,
      isCollapsed: false,
      userAgent: '',
      ...given,
      key: `h${path}`,
      field,
    };
    for (let time = 0; time < times; time += 1) {
      const { compare, finish } = this.ledger.open(wait, this.now);
      if (compare) this.compared += 1;
      compare?.(content === UNCHANGED ? content : fingerprintOf({ status: 200, headers: [] }, content));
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

  /** The proposed presets and patterns. */
  get proposed(): string[] {
    return this.proposals
      .flatMap((one) => (one.kind === 'preset' ? one.preset : one.kind === 'headers' ? one.names : one.path))
      .sort();
  }

  /** Fetches each path twice. */
  repeat(paths: string, fetch?: Fetch): this {
    for (const path of paths.split(' ')) this.fetch(path, fetch, 2);
    return this;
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
    ['equal content for clients with cookies', [{ cookies: 1 }, { cookies: 2 }], false],
    ['content that changes only for clients with cookies', [{}, { cookies: 1, content: 'own' }, {}], true],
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
    for (const fetch of fetches)
      visits.fetch('/news/a.html', { ...fetch, fields: { ...PAGE, ...fetch.fields } });
    expect(visits.proposed).toEqual(isProposed ? ['/news/a.html'] : []);
  });

  it('is proposed for documents, but not for those that only one user has fetched', () => {
    const visits = new Visits().repeat('/docs/a.pdf /docs/b.pdf');
    expect(visits.repeat('/bills/a.pdf /bills/b.pdf', { cookies: 1 }).proposed).toEqual(['/docs/*.pdf']);
  });

  it('grows with the time for which the content stayed equal', () => {
    const visits = new Visits();
    const lifetimes = [0, 5_000, 70_000, 300_000, 700_000].flatMap((now) => {
      visits.now = now;
      return visits.fetch('/a.css').proposals.map((proposal) => 'lifetime' in proposal && proposal.lifetime);
    });
    expect(lifetimes).toEqual(['10s', '1m', '1m', '10m']);
  });

  it('applies, as a rule, to no path whose content changed, was seen once, or is unlike the observed ones', () => {
    const stable = [
      '/about',
      '/blog/first/',
      '/blog/next/',
      '/2024/05/a.png',
      '/a.css',
      '/b.css',
      '/img/a.png',
      '/img/b.png',
    ];
    const changing = ['/time', '/blog/new/', '/img/captcha.png'];
    const unseen = ['/token', '/blog/draft/', '/2024/05/b.png', '/user/theme.css', '/img/c.png'];
    const visits = new Visits();
    const fieldsOf = (path: string) => (path.includes('.') ? {} : PAGE);
    for (const path of stable) visits.fetch(path, { fields: fieldsOf(path) }, 2);
    for (const path of [...changing, '/once']) visits.fetch(path, { fields: fieldsOf(path) });
    for (const path of changing) visits.fetch(path, { fields: fieldsOf(path), content: 'new' });
    const rules = visits.proposals.flatMap((one) =>
      one.kind === 'lifetime' ? { path: one.path, lifetime: one.lifetime } : [],
    );
    const site = readSite({ id: SITE, hosts: ['h'], origin: 'http://o', rules });
    const paths = [...stable, ...changing, '/once', ...unseen];
    expect(paths.filter((path) => effectiveRulesOf(site, 'h', path).settings.lifetime)).toEqual(stable);
  });

  it('covers the deepest folder that several assets share', () => {
    const visits = new Visits().repeat('/static/app/a/1.css /static/app/b/2.css /static/app.js');
    expect(visits.proposed).toEqual(['/static/app.js', '/static/app/*.css']);
  });

  it.each<[string, Fetch[], boolean]>([
    ['different cookies', [{ cookies: 1 }, { cookies: 2 }], true],
    ['a second cookie after many requests', [...Array(9).fill({ cookies: 1 }), { cookies: 2 }], true],
    ['one cookie', [{ cookies: 1 }, { cookies: 1 }], false],
    ['different cookies with different content', [{}, {}, { cookies: 2, content: 'own' }], false],
    ['Vary: Cookie', [{}, {}, { fields: { vary: 'Accept\nCookie' } }], false],
    ['a page in its place', [{ fields: PAGE }, { fields: PAGE }], false],
  ])('for an asset is proposed only if due, after %s', (_, fetches, isProposed) => {
    const visits = new Visits();
    for (const fetch of fetches) visits.fetch('/static/a.png', fetch);
    expect(visits.proposed).toEqual(isProposed ? ['/static/a.png'] : []);
  });

  it('is not proposed for data, service workers, queries of pages, or pages beside writes', () => {
    expect(new Visits().repeat('/api/poll /a.json /sw.js').repeat('/a?b', { fields: PAGE }).proposed).toEqual(
      [],
    );
    const visits = new Visits().repeat('/list', { fields: PAGE });
    expect(visits.fetch('/add', { method: 'POST', reason: 'method' }).proposed).toEqual([]);
  });
});

describe('A repository', () => {
  it.each([
    [
      '/simple/a/index.html',
      '/packages/a-1.0-py3-none-any.whl /packages/b-2-py3-none-any.whl',
      '/packages/*.whl',
    ],
    ['/noarch/repodata.json.zst', '/noarch/a-1-0.conda /noarch/b-1-0.conda', 'conda'],
    [
      '/org/a/maven-metadata.xml /org/a/1/a-1.jar.sha1',
      '/org/a/1/a-1.jar /org/b/2/b-2.jar',
      '!*SNAPSHOT* /org/*.jar',
    ],
    ['/org/a/1-SNAPSHOT/a-1-SNAPSHOT.jar', '/org/a/maven-metadata.xml', ''],
    ['/config.json /se/rd/serde', '/crates/a/a-1.0.0.crate /crates/b/b-1.0.0.crate', '/crates/*.crate'],
    ['/m.test/a/@latest /m.test/a/@v/list /m.test/a/@v/main.info', '/m.test/a/@v/v1.0.0.zip', 'go'],
    [
      '/repodata/repomd.xml /repodata/repomd.xml.asc /p/latest.rpm',
      '/p/a-1-1.noarch.rpm /p/b-1-1.noarch.rpm',
      'rpm',
    ],
    ['/index.html', '/latest_specs.4.8.gz /gems/a-1.gem', ''],
    ['/index.html', '/daily.iso.zsync /daily.iso', ''],
    ['/unknown/index /unknown/index.sig', '/unknown/a.pkg', ''],
  ])('with %s gets its preset, or rules only for its packages', (indexes, packages, proposed) => {
    for (const reason of ['no-lifetime', 'reload'] as const) {
      const fields = indexes.includes('.html') ? { ...FILE, ...PAGE } : FILE;
      const visits = new Visits()
        .repeat(indexes, { fields, reason })
        .repeat(packages, { fields: FILE, reason });
      expect(visits.proposed.join(' ')).toBe(proposed);
    }
  });
});

describe('propose', () => {
  const IMAGES = Array.from({ length: 20 }, (_, index) => `/static/img/${index}.png`).join(' ');

  it.each<[string, Fetch]>([
    ['Set-Cookie', { reason: 'error', status: 403, fields: { 'set-cookie': 'a=1' } }],
    ['private', { reason: 'no-store', fields: { 'cache-control': 'max-age=0\nprivate' } }],
    ['no-store', { reason: 'no-store', fields: { 'cache-control': 'no-store' } }],
    ['Vary: Cookie', { reason: 'first', fields: { vary: 'Cookie' } }],
    ['a write', { reason: 'method', method: 'PROPFIND', status: 207 }],
    ['a challenge', { reason: 'error', status: 401 }],
    ['a forbidden image', { reason: 'error', status: 403 }],
    ['a generated page', { fields: PAGE }],
  ])('proposes the folder of the assets instead of static, even hours after %s', (_, fetch) => {
    const visits = new Visits().fetch('/admin/a.png', fetch);
    visits.now = 3 * HOUR_MS;
    expect(visits.repeat(IMAGES, { fields: FILE }).proposed).toEqual(['/static/img/*.png']);
  });

  it('proposes static although scanners try to write', () => {
    const visits = new Visits().fetch('/xmlrpc.php', { reason: 'error', method: 'POST', status: 405 });
    expect(visits.repeat(IMAGES, { fields: FILE }).proposed).toEqual(['static']);
  });

  it('proposes no preset that removes cookies if no guest has got a file', () => {
    const visits = new Visits();
    for (const cookies of [1, 2]) visits.fetch('/a.css', { fields: FILE, cookies });
    expect(visits.proposed).toEqual(['/a.css']);
    expect(new Visits().repeat('/a.m3u8', { cookies: 1 }).proposed).toEqual([]);
  });

  it('keeps the cookies of plugins that wordpress would remove', () => {
    const fields = { 'set-cookie': 'wordpress_test_cookie=1\nmember=1; Path=/' };
    const visits = new Visits().repeat('/wp-content/a.css').fetch('/join', { reason: 'method', fields });
    expect(visits.proposals).toMatchObject([{ preset: 'wordpress', cookies: ['member'] }]);
  });

  it.each<[string, Record<string, string>, string | undefined]>([
    ['/hello/', { ...PAGE, link: '<http://h/wp-json/>; rel="https://api.w.org/"' }, 'wordpress'],
    ['/wp-content/themes/a/style.css', FILE, 'wordpress'],
    ['/wp-content/probe.php', PAGE, undefined],
    ['/debian/pool/main/a/app_1_amd64.deb', FILE, 'apt'],
    ['/dists/stable/InRelease', FILE, 'apt'],
    ['/app/-/app-1.0.0.tgz', {}, 'npm'],
    ['/packages/a-1-py3-none-any.whl', FILE, 'pypi'],
    ['/org/a/1/a-1.pom.sha1', FILE, 'maven'],
    ['/crates/a-1.0.0.crate', FILE, 'cargo'],
    ['/about', { ...PAGE, 'x-nextjs-cache': 'HIT' }, 'nextjs'],
    ['/_next/static/chunks/a.js', FILE, 'static'],
    ['/film/7.ts', { ...FILE, 'content-type': 'video/mp2t' }, 'hls'],
    ['/index.html', { ...FILE, ...PAGE }, 'static'],
  ])('recognises the software behind %s', (path, fields, preset) => {
    expect(new Visits().fetch(path, { fields }, 2).proposals).toMatchObject([
      preset ? { kind: 'preset', preset } : { kind: 'lifetime' },
    ]);
  });

  it('recognises a repository with more folders than groups, and Next.js without an avoidable wait', () => {
    const visits = new Visits();
    for (let count = 0; count < 500; count += 1) visits.fetch(`/org${count}/a/1/a-1.pom`);
    expect(visits.proposed).toEqual(['maven']);
    const fields = { 'x-nextjs-cache': 'HIT' };
    expect(new Visits().fetch('/', { reason: 'first', fields }).proposed).toEqual(['nextjs']);
  });

  it('proposes no preset for a few signs, for changing files, or if the site has one', () => {
    const kinds = (visits: Visits, hasPreset = false) =>
      propose(visits.record, { hasPreset }).map(({ kind }) => kind);
    expect(kinds(new Visits().fetch('/a.deb').fetch('/page', { fields: PAGE }, 9))).toEqual(['lifetime']);
    const changing = new Visits().fetch('/a.css', { fields: FILE }, 2).fetch('/b.json', { fields: FILE });
    expect(kinds(changing.fetch('/b.json', { fields: FILE, content: 'new' }))).toEqual(['lifetime']);
    expect(kinds(new Visits().fetch('/a.css', { fields: FILE }, 2), true)).toEqual(['lifetime']);
  });

  it('orders by waiting time', () => {
    const visits = new Visits()
      .fetch('/a.css', {}, 9)
      .fetch('/slow/a.js', { reason: 'reload', waitMs: 500, content: UNCHANGED });
    expect(visits.proposals).toMatchObject([
      { kind: 'reload', path: ['/slow/a.js'], cost: { requests: 1, waitMs: 500, bytes: 100 } },
      { kind: 'lifetime', path: ['/a.css'], cost: { requests: 9, waitMs: 90, bytes: 900 } },
    ]);
  });
});

describe('stripCookies', () => {
  const MATCHED: Fetch = { reason: 'cookie', marker: 'matched', cookies: 1 };

  it.each<[string, Fetch, string[]]>([
    ['matched too', MATCHED, ['/img/*.png']],
    ['differed', { ...MATCHED, marker: 'differed' }, []],
    ['was private', { reason: 'no-store' }, []],
  ])('is proposed only for files, and only if due after a similar one %s', (_, other, paths) => {
    const visits = new Visits().fetch('/img/a.png', MATCHED).fetch('/img/b.png', other);
    expect(visits.fetch('/a.html', { ...MATCHED, fields: PAGE }).proposed).toEqual(paths);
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

  it('proposes no query, and no character that means something in a rule', () => {
    const visits = new Visits();
    for (const path of ['/a1b2c3/x?secret=1', '/*"\u001b/x', '/!/x."'])
      visits.fetch(path, { fields: PAGE }, 2);
    expect(visits.proposals).toEqual([]);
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

describe('Unknown request headers', () => {
  it('are all named, but proposed as harmless only if they are known to be no credentials', () => {
    const fields = { 'presage-unkeyed': 'cookie want-digest x-api-key' };
    const visits = new Visits().fetch('/file', { reason: 'first', fields });
    expect([...visits.record.headers.keys()]).toEqual(['want-digest', 'x-api-key']);
    expect(visits.proposed).toEqual(['want-digest']);
    expect(propose(visits.record, { hasPreset: false, listsHeaders: true })).toEqual([]);
  });
});
