import { describe, expect, it } from 'vitest';
import { presetProblems } from '../../../node/cluster/outdated-presets.ts';
import { presetNames } from '../../../node/cluster/presets.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { printDuration } from '../../../node/config/units.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { printProblem } from '../../../protocol/core/problems.ts';
import { actionOf, queryOf } from '../../../protocol/sites/actions.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import { candidateOf } from '../../../protocol/sites/shadow-rules.ts';
import { isWatched } from '../../../protocol/sites/watching.ts';

const siteWith = (preset: string) => readSite({ id: 'www', hosts: ['h'], origin: 'http://o', preset });

/** Returns `bypass`, or the lifetime of a 200. */
function treatmentOf(preset: string, target: string, cookie?: string): string {
  const effectiveRules = effectiveRulesOf(siteWith(preset), 'h', target);
  const request = {
    method: 'GET',
    query: queryOf(target),
    address: '',
    raw: cookie ? ['Cookie', cookie] : [],
  };
  return actionOf(effectiveRules, request)?.kind ?? printDuration(effectiveRules.settings.lifetime![200]!);
}

describe('Presets', () => {
  it.each([
    [{ preset: 'apt' }, { originHost: '$origin' }],
    [{ preset: 'apt', originHost: 'own.test' }, { originHost: 'own.test' }],
    [{ preset: 'pypi', origin: 'https://pypi.org' }, { originHost: '$origin' }],
    [{ preset: 'oci' }, { originHost: '$origin' }],
    [
      { preset: 's3', originAuth: { secret: 'key' } },
      { originHost: '$origin', originAuth: { kind: 's3', secret: 'key' } },
    ],
    [{ preset: 'wordpress' }, {}],
  ])('reach the origin in shadow mode, and change nothing else: %j', (keys, settings) => {
    const site = readSite({ id: 'www', hosts: ['h'], origin: 'http://o', trial: true, ...keys });
    expect(effectiveRulesOf(site, 'h', '/pool/a.deb').settings).toEqual(settings);
    expect(effectiveRulesOf(candidateOf(site), 'h', '/pool/a.deb').settings).toMatchObject(settings);
  });

  it.each([
    ['wordpress', '/hello/', '10m'],
    ['wordpress', '/?p=1', '10m'],
    ['wordpress', '/?s=word', 'bypass'],
    ['wordpress', '/hello/?unapproved=2&moderation-hash=a', 'bypass'],
    ['wordpress', '/wp-login.php?action=confirmaction', 'bypass'],
    ['wordpress', '/blog/wp-admin/', 'bypass'],
    ['wordpress', '/index.php/wp-json/wp/v2/posts', 'bypass'],
    ['wordpress', '/wp-content/plugins/a/download.php', 'bypass'],
    ['wordpress', '/blog/wp-content/uploads/a.png', '1d'],
    ['pypi', '/simple/a/', '30s'],
    ['pypi', '/root/pypi/+simple/a/', '30s'],
    ['pypi', '/simple/a/a-1.0.tar.gz', '30d'],
    ['pypi', '/packages/a-1-py3-none-any.whl.metadata', '30d'],
    ['maven', '/org/a/maven-metadata.xml.sha1', '0ms'],
    ['maven', '/org/a/1-SNAPSHOT/a-1-SNAPSHOT.jar.sha1', '0ms'],
    ['maven', '/org/a/1-SNAPSHOT/a-1-20260101.120000-3.jar', '30d'],
    ['rpm', '/9/repodata/repomd.xml.asc', '0ms'],
    ['rpm', '/9/repodata/primary.xml.gz', '0ms'],
    ['rpm', '/9/repodata/0a1b-primary.xml.zst', '30d'],
    ['rpm', '/latest/Packages/a-1-1.noarch.rpm', '30d'],
    ['rpm', '/epel-release-latest-9.noarch.rpm', '0ms'],
    ['conda', '/c/noarch/repodata.json.zst', '30s'],
    ['conda', '/c/noarch/repodata_shards.msgpack.zst', '30s'],
    ['conda', '/c/noarch/a-1-0.conda', '30d'],
    ['conda', '/t/secret/c/noarch/a-1-0.conda', 'bypass'],
    ['cargo', '/do/wn/download', '30s'],
    ['cargo', '/crates.example.net/do/wn/download', '30s'],
    ['cargo', '/api/v1/crates/a/1.0.0/download', '30d'],
    ['cargo', '/api/v1/crates?q=a', 'bypass'],
    ['go', '/m.test/a/@v/v1.2.3.info', '30d'],
    ['go', '/m.test/a/@v/v1.2.info', '30s'],
    ['go', '/m.test/a/@latest', '30s'],
    ['static', '/', '1m'],
    ['static', '/about', '1m'],
    ['static', '/v1.2/', '1m'],
    ['static', '/feed.xml', '1m'],
    ['static', '/assets/app.js?v=2', '1h'],
    ['static', '/docs/1.2/install', '1m'],
    ['static', '/docs/1.2/index.html', '1m'],
    ['static', '/docs/1.2/page.css', '1h'],
    ['static', '/sw.js', '0ms'],
    ['static', '/site.webmanifest', '0ms'],
    ['static', '/9.4/repodata/repomd.xml', '0ms'],
    ['static', '/9.4/repodata/repomd.xml.asc', '0ms'],
    ['static', '/a/1.0/a-1.0.jar', '1h'],
    ['static', '/a/1.0/a-1.0.jar.sha1', '0ms'],
    ['static', '/app.js.br', '0ms'],
    ['static', '/firmware.unknown', '1h'],
    ['static', '/1.2/app.tar.gz', '1h'],
    ['static', '/data.json', '1m'],
    ['static', '/data.json.zst', '0ms'],
    ['static', '/SHA256SUMS', '0ms'],
    ['s3', '/repodata/repomd.xml', '0ms'],
    ['s3', '/repodata/repomd.xml.asc', '0ms'],
    ['static', '/latest_specs.4.8.gz', '0ms'],
    ['static', '/refs/heads/app/org.example.App', '0ms'],
    ['static', '/2.1/sales.parquet', '0ms'],
    ['s3', '/daily.iso.zsync', '0ms'],
    ['s3', '/sales.parquet', '0ms'],
    ['s3', '/a.zip', '1h'],
    ['apt', '/debian/pool/main/', '0ms'],
    ['apt', '/debian/dists/stable/InRelease', '0ms'],
    ['apt', '/debian/dists/stable/main/binary-amd64/by-hash/SHA256/ab', '30d'],
    ['apt', '/pool/main/a/app_1_amd64.deb', '30d'],
    ['npm', '/@scope%2fapp', '5m'],
    ['npm', '/app?write=true', 'bypass'],
    ['npm', '/-/v1/search?text=a.tgz', 'bypass'],
    ['npm', '/@scope/app/-/app-1.0.0.tgz', '30d'],
    ['hls', '/live/index.m3u8', '1s'],
    ['hls', '/live/index0.ts', '5s'],
    ['hls', '/app/show/1.ts', '5s'],
    ['vod', '/film/index0.m4s', '1h'],
    ['go', '/m.test/a/@v/v1.2.x-lts.info', '30s'],
    ['hls', '/film/1.key', 'bypass'],
  ])('%s treats %s with %s', (preset, target, treatment) => {
    expect(treatmentOf(preset, target)).toBe(treatment);
  });

  it.each([
    ['wordpress_logged_in_ab', 'bypass'],
    ['wp-postpass_ab', 'bypass'],
    ['wp-resetpass-ab', 'bypass'],
    ['wp-activate-ab', 'bypass'],
    ['comment_author_email_ab', 'bypass'],
    ['woocommerce_items_in_cart', 'bypass'],
    ['wp_woocommerce_session_ab', 'bypass'],
    ['wordpress_test_cookie', '10m'],
  ])('wordpress treats a page for the cookie %s with %s, and shares files', (name, treatment) => {
    expect(treatmentOf('wordpress', '/hello/', `_ga=1; ${name}=1`)).toBe(treatment);
    expect(treatmentOf('wordpress', '/wp-includes/a.js', `${name}=1`)).toBe('1d');
  });

  it('static passes on pages for any cookie that could be a login', () => {
    expect(treatmentOf('static', '/account', '_ga=1; who=ann')).toBe('bypass');
    expect(treatmentOf('static', '/account', '_ga=1, who=ann')).toBe('bypass');
    expect(treatmentOf('static', '/account', '_ga=1; _ga_X=2')).toBe('1m');
    expect(treatmentOf('static', '/a.css', 'who=ann')).toBe('1h');
  });

  it.each(['/account', '/live/chat', '/live.html'])('hls leaves the page %s alone', (path) => {
    expect(effectiveRulesOf(siteWith('hls'), 'h', path).settings).toEqual({});
  });

  it('are named if a charter has other rules for them than this release', () => {
    const current = siteWith('static');
    const signed = (name: string) => ({
      ...current,
      preset: { name, rules: [{ name: 'a', lifetime: '1h' }] },
    });
    expect([...presetProblems([current, signed('later'), signed('static')])].map(printProblem)).toEqual([
      expect.stringMatching(/the preset static has been corrected.*`presage apply /),
    ]);
  });

  it.each(presetNames())('%s is valid', (name) => {
    expect(siteWith(name).preset?.rules.length).toBeGreaterThan(0);
  });
});

describe('Watched indexes', () => {
  const read = (keys: object) => ({
    ...readSite({ id: 'www', hosts: ['h'], origin: 'http://o', ...keys }),
    secret: new Uint8Array(32),
    accessKeys: [],
  });

  it.each([
    ['wordpress', '/feed/', '/ /a/feed/'],
    ['apt', '/debian/dists/stable/InRelease /flat/Release', '/pool/a.deb /dists/a/InRelease?b'],
    ['npm', '/a /@s%2Fa', '/a/-/a-1.0.0.tgz /-/ping /a?write=true'],
    ['oci', '/v2/a/b/manifests/v1', '/v2/a/manifests/sha256:1 /v2/a/blobs/sha256:1'],
    [
      'cargo',
      '/se/rd/serde /do/wn/download /crates.io-index/3/s/syn /v1.2.3/index/1/a',
      '/index/config.json /crates/a-1.0.0.crate /api/v1/crates/a/1.0.0/download /index/ /dist/rust.tar.xz',
    ],
    ['apt', '/deb.example.net/dists/1.0/InRelease', '/deb.example.net/pool/a.deb'],
    ['conda', '/conda.example.net/noarch/repodata.json', '/conda.example.net/noarch/a-1-0.conda'],
    ['go', '/go.example.net/m.test/a/@v/list', '/go.example.net/m.test/a/@v/v1.0.0.zip'],
    ['maven', '/repo.example.net/a.b/maven-metadata.xml', '/repo.example.net/a.b/1.0/a.b-1.0.jar'],
    ['npm', '/npm.example.net/a.js', '/npm.example.net/a.js/-/a.js-1.0.0.tgz'],
    ['oci', '/v2/hub.example.net/a/manifests/1.0', '/v2/hub.example.net/a/blobs/sha256:1'],
    ['pypi', '/whl/cpu/torch/', '/simple/'],
    ['pypi', '/pypi.example.net/simple/a.b/', '/pypi.example.net/packages/a.b-1.0.tar.gz'],
    ['rpm', '/9.4/os/repodata/repomd.xml', '/9.4/os/Packages/a-1.0.rpm'],
  ])('of %s are %s', (preset, watched, others) => {
    const site = read({ preset });
    const paths = `${watched} ${others}`.split(' ');
    expect(paths.filter((path) => isWatched(site, `h${path}` as ResourceKey)).join(' ')).toBe(watched);
  });

  it('of a preset can be switched off', () => {
    expect(read({ preset: 'apt', watch: [] })).not.toHaveProperty('watch');
  });

  it.each([
    [{ watch: ['feed.xml'] }, /watch.*feed.xml.*expected a path/],
    [{ watch: ['/*?a'] }, /watch.*without a query/],
    [{ watch: ['https://other/feed'] }, /watch.*other.*one of `hosts`/],
    [{ watchInterval: '10ms' }, /watchInterval.*at least "1s"/],
  ])('cannot be %j', (keys, message) => {
    expect(() => read(keys)).toThrow(message);
  });
});
