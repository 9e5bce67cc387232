import { generateKeyPairSync } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { differencesOf } from '../../../node/admin/canary/difference.ts';
import { explainRules } from '../../../node/admin/rpc/results/rules.ts';
import { sourceOf } from '../../../node/cluster/charter-source.ts';
import { charterFromTable, charterFromToml } from '../../../node/cluster/charter-toml.ts';
import { presetProblems } from '../../../node/cluster/outdated-presets.ts';
import { presetNames } from '../../../node/cluster/presets.ts';
import { standaloneGenesis } from '../../../node/cluster/standalone.ts';
import { folderOutages } from '../../../node/daemon/outages.ts';
import { changesFor } from '../../../node/http/delivery/ruled-fields.ts';
import { resolvedKey } from '../../../node/http/fills/requests.ts';
import { canarySites } from '../../../protocol/admin/canary/canary-sites.ts';
import { prefetchesFromOrigin, type Site } from '../../../protocol/cluster/charter/charter.ts';
import { draftOf, encodeCharter, openDraft } from '../../../protocol/cluster/charter/document.ts';
import { featuresOf } from '../../../protocol/cluster/charter/features.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { actionOf } from '../../../protocol/sites/actions.ts';
import { deciderOf, effectiveRulesOf, originTargetOf } from '../../../protocol/sites/effective-rules.ts';
import { isOfPreset } from '../../../protocol/sites/folders.ts';
import { requestedTarget } from '../../../protocol/sites/key.ts';
import { DROPPED_BY_PRESET, keyingOf } from '../../../protocol/sites/keying.ts';
import { SitePeriods } from '../../../protocol/sites/periods.ts';
import { routeNamed, routeOf } from '../../../protocol/sites/routes.ts';
import { newBindings } from '../../../protocol/sites/secret-bindings.ts';
import { siteWarnings } from '../../../protocol/sites/warnings.ts';
import { isWatched, watchIntervalOf } from '../../../protocol/sites/watching.ts';

const { privateKey } = generateKeyPairSync('ed25519');
const genesis = standaloneGenesis(privateKey);
const charterOf = (keys: object) =>
  charterFromTable(
    { regions: ['eu'], sites: [{ id: 'mirror', hosts: ['h'], ...keys }] },
    'test',
    genesis,
    privateKey,
  );
const siteOf = (keys: object): Site => charterOf(keys).sites[0]!;
const keyOf = (path: string) => `h${path}` as ResourceKey;
const GET = { method: 'GET', query: '', address: '10.0.0.1', raw: [] };

const DEBIAN = { path: '/debian/', origin: 'http://debian.test/debian/', preset: 'apt' };
const PYPI = { path: '/pypi/', origin: 'https://pypi.org', preset: 'pypi' };
const CRATES = { path: '/crates/', origin: 'https://index.crates.io', preset: 'cargo' };
const SECRET = { kind: 'header', name: 'x-token', secret: 'token' };

describe('A folder', () => {
  const names = [
    'pool',
    'simple',
    'InRelease',
    'a.whl',
    'a-1.tar.gz',
    'a.jar',
    'maven-metadata.xml',
    '-',
    'a.tgz',
    'me',
    't',
    '@v',
    'list',
    'v1.0.0.zip',
    '1.0.0',
    'download',
    'repodata',
    'repomd.xml',
    'a.m3u8',
    'a.ts',
    '_next',
    'static',
    'a.js',
    'a.html',
    'a.php',
    'feed',
    'f',
    'x.y',
  ];
  const paths = fc
    .tuple(fc.array(fc.constantFrom(...names), { maxLength: 4 }), fc.boolean())
    .map(([parts, isOpen]) => `/${parts.join('/')}${isOpen && parts.length > 0 ? '/' : ''}`);

  function treatmentOf(site: Site, path: string) {
    const rules = effectiveRulesOf(site, 'h', path);
    const {
      folder,
      origin: _,
      originTimeout: __,
      key: { query: ___, ...key } = {},
      ...settings
    } = rules.settings;
    const ignoring = deciderOf(rules, 'ignore');
    return {
      settings,
      key,
      query: requestedTarget('h', `${path}?CMCD=1&utm_id=2&v=3`, keyingOf(site)).path.slice(path.length),
      action: actionOf(rules, { ...GET, raw: ['cookie', 'PHPSESSID=1'] })?.kind,
      atOrigin: originTargetOf(rules, path),
      isLimited: ignoring && isOfPreset(site, ignoring.written),
      watch: isWatched(site, keyOf(path)) && watchIntervalOf(site, keyOf(path)),
      prefetches: prefetchesFromOrigin(site, folder),
    };
  }

  it.each(presetNames().filter((name) => name !== 'oci'))(
    'treats each path as a site with the preset %s does',
    (preset) => {
      const folders = [{ path: '/pool/x.y/', origin: 'http://o', preset }, DEBIAN];
      const own = { origin: 'http://www', preset: preset === 'npm' ? 'cargo' : 'npm' };
      const [alone, outside, shared] = [
        siteOf({ origin: 'http://o', preset }),
        siteOf(own),
        siteOf({ ...own, folders }),
      ];
      fc.assert(
        fc.property(paths, (path) => {
          expect(treatmentOf(shared, `/pool/x.y${path}`)).toEqual(treatmentOf(alone, path));
          expect(treatmentOf(shared, `/debian-ports${path}`)).toEqual(
            treatmentOf(outside, `/debian-ports${path}`),
          );
        }),
      );
    },
  );

  it.each(['/pypi/a%2bb?x=/pypi/', '/%70ypi/a%2bb?x=/pypi/', '//pypi%2Fa%2bb?x=/pypi/'])(
    'is removed from %s, whose rest keeps its spelling',
    (target) => {
      const rules = effectiveRulesOf(siteOf({ folders: [PYPI] }), 'h', target);
      expect(originTargetOf(rules, target)).toBe('/a%2bb?x=/pypi/');
    },
  );

  it('inherits nothing that is meant for another origin, but all else', () => {
    const site = siteOf({
      origin: ['https://www', 'https://spare'],
      ...{ originAuth: SECRET, originTls: { name: 'www.test' }, originHost: 'www.test', nextAfter404: true },
      ...{ requestHeaders: { 'x-site': 'secret' }, follow: ['inner'], fileHosts: ['files'], compress: true },
      rules: [
        {
          path: ['*.iso'],
          origin: 'http://images',
          originAuth: SECRET,
          rewrite: '/iso/$1',
          keepRemoved: '1s',
        },
        { requestHeaders: { 'x-rule': 'secret' } },
        { path: ['/plain/*'], requestHeaders: { 'x-named': '1' } },
      ],
      folders: [{ path: '/plain/', origin: 'https://plain', requestHeaders: { 'x-own': '1' } }],
    });
    expect(effectiveRulesOf(site, 'h', '/plain/a.iso').settings).toEqual({
      folder: { path: '/plain/' },
      origin: ['https://plain'],
      requestHeaders: { 'x-named': '1', 'x-own': '1' },
      compress: true,
      keepRemoved: 1_000,
    });
  });

  it('lets no preset permit prefetching outside it', () => {
    expect(treatmentOf(siteOf({ origin: 'http://www', folders: [DEBIAN] }), '/page').prefetches).toBe(false);
  });

  it.each([
    ['/', 200],
    ['/debian', 301],
    ['/debian-ports/a', 404],
    ['/debian/a', undefined],
    ['/own/a', undefined],
  ])('leaves %s of a site without an origin with %s', (path, status) => {
    const rules = [
      { path: ['/'], respond: 200, body: 'a mirror' },
      { path: ['/own/*'], origin: 'http://own' },
      { from: ['10.0.0.0/8'], respond: false },
      { respond: 403 },
    ];
    const action = actionOf(effectiveRulesOf(siteOf({ folders: [DEBIAN], rules }), 'h', path), GET);
    expect(action?.kind === 'respond' ? action.status : undefined).toBe(status);
  });

  it.each([
    ['10.0.0.1', 301],
    ['11.0.0.1', 403],
  ])('redirects its name for those whom an allow list admits to it: %s', (address, status) => {
    const rules = [{ path: ['/debian/*'], from: ['10.0.0.0/8'], respond: false }, { respond: 403 }];
    const effective = effectiveRulesOf(siteOf({ folders: [DEBIAN], rules }), 'h', '/debian');
    expect(actionOf(effective, { ...GET, address })).toMatchObject({ status });
  });

  it.each(presetNames())("gets the parameters that the site's preset %s drops", (preset) => {
    const site = siteOf({ origin: 'http://www', preset, folders: [DEBIAN] });
    expect(DROPPED_BY_PRESET[preset] ?? []).toEqual(site.normalise.dropParameters);
    const target = '/debian/a?CMCD=1&gclid=2';
    expect(requestedTarget('h', target, keyingOf(site)).path).toBe(target);
  });

  it('cannot set a header for the whole host, unless a rule does', () => {
    const site = siteOf({ origin: 'http://www', folders: [DEBIAN], responseHeaders: { 'alt-svc': 'clear' } });
    const reply = { status: 200, source: {}, headers: [] } as never;
    const changesAt = (path: string) =>
      changesFor(reply, resolvedKey(site, { key: keyOf(path) }), undefined, 'a1');
    expect(changesAt('/a')).toEqual({ 'alt-svc': 'clear' });
    expect(changesAt('/debian/a')).toEqual({
      'alt-svc': 'clear',
      'clear-site-data': false,
      'strict-transport-security': false,
    });
  });

  it('has a route of its own, which only its origins name', () => {
    const site = siteOf({ origin: 'http://www', folders: [DEBIAN, PYPI] });
    const routeAt = (path: string, of = site) =>
      routeOf({ site: of, effectiveRules: effectiveRulesOf(of, 'h', path) });
    expect(routeAt('/a')).toBe(site.id);
    expect(
      new Set(['/a', '/debian/a', '/debian/pool/b.deb', '/pypi/a'].map((path) => routeAt(path))).size,
    ).toBe(3);
    expect(routeAt('/pypi/a', siteOf({ folders: [PYPI] }))).toBe(routeAt('/pypi/a'));
    const sites = { all: [site], ofId: (id: string) => (id === site.id ? site : undefined) };
    expect(routeNamed(sites, routeAt('/pypi/a'))).toEqual({ site, origins: [PYPI.origin] });
  });

  it.each([
    [
      'a folder before them',
      { folders: [{ ...DEBIAN, path: '/new/', origin: 'http://new', preset: 's3' }, DEBIAN, PYPI] },
    ],
    ['cargo with its public URL', { folders: [DEBIAN, PYPI, CRATES], publicUrl: 'https://h' }],
    ['an origin for the site', { folders: [DEBIAN, PYPI], origin: 'http://www', preset: 'wordpress' }],
  ])('keeps its responses when the site gets %s', (_, keys) => {
    const [before, after] = [siteOf({ folders: [DEBIAN, PYPI] }), siteOf(keys)];
    const periods = new SitePeriods();
    periods.follow([before], 1, { real: 0, demand: 0 });
    periods.follow([after], 2, { real: 10_000, demand: 10_000 });
    const tried = 'origin' in keys ? [] : canarySites([before], [after], 'a1');
    for (const path of [
      '/debian/pool/a.deb',
      '/pypi/simple/a/',
      '/pypi/_files/files.pythonhosted.org/a.whl',
    ]) {
      const hashes = [before, after, ...tried].map((site) => effectiveRulesOf(site, 'h', path).configHash);
      expect(new Set(hashes).size).toBe(1);
      expect(
        periods.isSetAside({ site: after.id, key: keyOf(path), requestedAt: 1, provenance: undefined }),
      ).toBe(false);
    }
  });

  it('is kept apart at a canary that reaches its origin in another way', () => {
    const [before, after] = [
      siteOf({ folders: [PYPI] }),
      siteOf({ folders: [{ ...PYPI, originTls: { name: 'other' } }] }),
    ];
    const hashes = [after, ...canarySites([before], [after], 'a1')].map(
      (site) => effectiveRulesOf(site, 'h', '/pypi/a').configHash,
    );
    expect(new Set(hashes).size).toBe(2);
  });

  it('has no file hosts from its preset if no client could reach them', () => {
    const site = siteOf({
      folders: [PYPI, CRATES],
      rules: [{ path: ['/pypi/*', '!/pypi/simple/*'], respond: 403 }],
    });
    expect(site.folders?.map(({ settings }) => settings.fileHosts)).toEqual([
      undefined,
      ['static.crates.io'],
    ]);
  });

  it.each([
    [
      [{ ...PYPI, path: '/pypi' }],
      'site mirror, folder /pypi: path = "/pypi": expected a path such as "/debian/"',
    ],
    [[{ ...PYPI, path: '/' }], 'folder /: path = "/"'],
    [[{ ...PYPI, path: '/a/../' }], 'folder /a/../: path'],
    [[{ ...PYPI, path: '/a/*/' }], 'folder "/a/*/": path'],
    [[{ ...PYPI, path: '/.well-known/' }], 'folder /.well-known/: path'],
    [[{ ...PYPI, path: '/_files/' }], 'belongs to `fileHosts`'],
    [[DEBIAN, { origin: 'http://o' }], 'folder 2: path is missing'],
    [[{ path: '/a/' }], 'folder /a/: origin is missing'],
    [[{ ...PYPI, origin: 'pypi.org' }], 'folder /pypi/: origin = "pypi.org": expected a URL'],
    [[{ ...PYPI, preset: 'pip' }], 'folder /pypi/: preset = "pip": expected'],
    [[{ ...PYPI, preset: 'oci' }], 'folder /pypi/: preset = "oci": clients look for a registry at /v2/'],
    [[{ ...PYPI, private: true }], 'folder /pypi/: private is not a key'],
    [[{ ...PYPI, ttl: 'soon' }], 'folder /pypi/: ttl = "soon"'],
    [[{ ...PYPI, watch: ['https://h/feed'] }], 'expected paths that begin at the folder'],
    [[{ ...PYPI, nextAfter404: true }], 'folder /pypi/: nextAfter404 needs several origins'],
    [
      [{ ...PYPI, path: '/debian/security/' }, PYPI, DEBIAN],
      'folder /debian/security/: it lies within the folder /debian/',
    ],
    [[PYPI, DEBIAN, PYPI], 'folder /pypi/: two folders have this path'],
    [['/pypi/'], 'folders = "/pypi/": expected a table'],
    [[], 'origin is missing'],
  ])('is refused in %j', (folders, message) => expect(() => siteOf({ folders })).toThrow(message));

  it('makes a key for the origin of a site without one an error', () => {
    expect(() => siteOf({ folders: [PYPI], originAuth: SECRET })).toThrow(
      'originAuth has no effect, because the site has no `origin`',
    );
  });

  it.each([
    [{ folders: [CRATES] }, 'folder /crates/: no crate is cached'],
    [
      { folders: [{ ...DEBIAN, preset: 'npm', fileHosts: ['f'] }] },
      'folder /debian/: fileHosts has no effect under the preset npm',
    ],
    [
      { folders: [{ ...CRATES, origin: ['http://a', 'http://b'], nextAfter404: true }] },
      'folder /crates/: with nextAfter404',
    ],
    [{ folders: [PYPI], authorize: 'origin' }, 'folder /pypi/: fileHosts has no effect, because `authorize`'],
    [{ folders: [DEBIAN], origin: 'http://www', authorize: 'origin' }, 'asks the origin of that folder'],
    [{ folders: [DEBIAN], watch: ['/debian/dists/*/InRelease'] }, 'as "/dists/*/InRelease"'],
    [
      { folders: [DEBIAN], rules: [{ path: ['/debian/*'], originHost: 'a' }] },
      'originHost of the rule rule-1 has no effect',
    ],
    [{ folders: [DEBIAN, PYPI, CRATES], certificate: 'auto' }, undefined],
  ])('is named in the warning for %j', (keys, text) => {
    expect(siteWarnings([siteOf(keys)])).toEqual(text ? [expect.stringContaining(text)] : []);
  });

  it.each([
    { folders: [DEBIAN, PYPI, { ...CRATES, fileHosts: [], watchInterval: '1h' }], speed: '1MB/s' },
    {
      origin: 'http://www',
      preset: 'npm',
      watch: [],
      folders: [DEBIAN, { ...PYPI, watch: ['/*/'], ttl: '1m' }],
    },
    {
      watchInterval: '7s',
      folders: [
        { ...DEBIAN, preset: 'hls' },
        { ...PYPI, watch: [] },
      ],
    },
  ])('survives signing and export: %j', (keys) => {
    const charter = charterOf(keys);
    const encoded = encodeCharter(charter, genesis, privateKey);
    const opened = openDraft(draftOf(encoded));
    expect(opened.sites).toEqual(charter.sites);
    expect(featuresOf(charter)).toContain('sites.folders');
    const { toml } = sourceOf(opened);
    expect(toml).not.toContain('invalid');
    expect(charterFromToml(toml, 'test', genesis, privateKey).sites).toEqual(charter.sites);
  });

  it('is named by `status` while its origin fails, although another works', () => {
    const health = {
      failing: ([first]: readonly string[]) =>
        first === PYPI.origin ? { since: 0, reason: '503' } : undefined,
    };
    const problemsAt = (now: number) => folderOutages([siteOf({ folders: [DEBIAN, PYPI] })], health, now);
    expect(problemsAt(1_000)).toEqual([]);
    expect(problemsAt(60_000)).toMatchObject([
      { what: 'the origin of the folder /pypi/ of mirror fails with 503' },
    ]);
  });

  it('is named by `explain`, by `apply`, and with an outdated preset', () => {
    const [before, after] = [
      charterOf({ folders: [PYPI] }),
      charterOf({ folders: [{ ...PYPI, originAuth: SECRET }, DEBIAN] }),
    ];
    expect(explainRules(after.sites[0]!, 'h', '/debian/pool/a.deb', {}).facts).toMatchObject({
      folder: '/debian/',
      lifetime: '30d (folder/debian/apt/packages)',
      'path at the origin': '/pool/a.deb',
    });
    expect(differencesOf(before, after).map(({ where, key }) => `${where} ${key}`)).toEqual([
      'site mirror, folder /pypi/ originAuth',
      'site mirror, folder /debian/ ',
    ]);
    expect(newBindings(before, after)).toContain('the secret "token" to https://pypi.org');
    const [site] = before.sites as [Site];
    const folders = site.folders!.map((folder) => ({ ...folder, preset: { name: 'pypi', rules: [] } }));
    expect([...presetProblems([site, { ...site, folders }])]).toMatchObject([
      { what: expect.stringContaining('the folder /pypi/') },
    ]);
  });
});
