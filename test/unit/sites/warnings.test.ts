import { parse } from 'smol-toml';
import { describe, expect, it } from 'vitest';
import { readPreset } from '../../../node/cluster/preset-toml.ts';
import { presetNames, presetText } from '../../../node/cluster/presets.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { siteWarnings } from '../../../protocol/sites/warnings.ts';

const SITE = { id: 'shop', hosts: ['www.example.net'], origin: 'http://o' };
const ofSite = (toml: string) => siteWarnings([readSite({ ...SITE, ...parse(toml) })]);
const ofRule = (keys: string) =>
  ofSite(
    `rules = [{ ${keys}${/respond|lifetime|key\.|rewrite|Headers/.test(keys) ? '' : ', respond = 403'} }]`,
  );
const proposal = ([warning = 'none']: string[]) => /Did you mean (.*)\?$/.exec(warning)?.[1] ?? warning;

describe('A rule that cannot mean what it says', () => {
  it.each([
    ['path = ["/admin* "]', '"/admin*"'],
    ['path = ["/admin\\u200b*"]', '"/admin*"'],
    ['path = ["/admin*\\u00a0"]', '"/admin*"'],
    ['path = ["/admin*, /login*"]', '"/admin*", "/login*"'],
    ['path = ["/admin*|/login*"]', '"/admin*", "/login*"'],
    ['path = ["!/admin* /login*"]', '"!/admin*", "!/login*"'],
    ['path = ["/admin/.*"]', '"/admin/*"'],
    ['path = ["/.*"], lifetime = "1h"', '"/*"'],
    ['path = ["/admin/"]', '"/admin/*"'],
    ['path = ["*.{sql,bak}"]', '"*.sql", "*.bak"'],
    [String.raw`path = ['*\.(sql|bak)$']`, '"*.sql", "*.bak"'],
    ['path = ["*.php$"]', '"*.php"'],
    ['path = ["/v[0-9]+/*"]', '"/v*/*"'],
    ['path = ["/api/(.*)"]', '"/api/*"'],
    ['path = ["/users/:id/edit"]', '"/users/*/edit"'],
    ['path = ["/admin%"]', '"/admin*"'],
    [String.raw`path = ['/admin\*']`, '"/admin/*"'],
    ['header = ["User-Agent:*bot*"]', '"User-Agent=*bot*"'],
    ['header = ["user-agent=Googlebot"]', '"user-agent=*Googlebot*"'],
    ['header = ["user-agent=*bot*|*spider*"]', '"user-agent=*bot*", "user-agent=*spider*"'],
    ['header = ["user-agent=.*bot.*"]', '"user-agent=*bot*"'],
    ['header = ["user-agent=“*bot*”"]', '"user-agent=*bot*"'],
    ['header = ["$http_x_debug"]', '"x-debug"'],
    ['header = ["Referrer=*spam*"]', '"referer=*spam*"'],
    ['header = ["x-key!=1"]', '"!x-key=1"'],
    ['cookie = ["session,cart"]', '"session", "cart"'],
    ['cookie = ["a=1; b=2"]', '"a=1", "b=2"'],
    ['cookie = ["!“session”"]', '"!session"'],
    ['cookie = ["^wp_.*"]', '"wp_*"'],
    ['cookie = ["role==admin"]', '"role=admin"'],
    ['query = ["?preview"]', '"preview"'],
    ['query = ["a=1&b=2"]', '"a=1", "b=2"'],
    ['method = ["ALL"]', '"*"'],
    ['method = ["POSTS"]', '"POST"'],
    ['from = ["192.168.1.0"]', '"192.168.1.0/24"'],
    ['from = ["0.0.0.0/0"]', '"0.0.0.0/0", "::/0"'],
    ['host = ["example.net"]', '"www.example.net"'],
    ['host = ["www.example.net."]', '"www.example.net"'],
    ['host = [".example.net"]', '"example.net", "*.example.net"'],
    ['key.query = ["page,sort"]', '"page", "sort"'],
    ['key.cookies = ["lang|currency"]', '"lang", "currency"'],
    ['path = ["/old/**"], respond = 301, location = "/new/$1"', '"/old/*"'],
    // biome-ignore lint/suspicious/noTemplateCurlyInString: people type this
    ['path = ["/old/*"], respond = 301, location = "/new/${1}"', '"/new/$1"'],
    [String.raw`path = ["/old/*"], respond = 301, location = '/new/\1'`, '"/new/$1"'],
    ['path = ["/old/*"], respond = 301, location = "/new/:splat"', '"/new/$1"'],
    ['path = ["/old/*"], rewrite = "/new/*"', '"/new/$1"'],
    ['path = ["/admin/**/*.php"]', '"/admin/*.php"'],
    ['path = ["*www.example.net/admin*"]', '"/admin*"'],
    ['path = ["*://www.example.net/admin*"]', '"/admin*"'],
    ['path = ["*.sql,bak"]', '"*.sql", "*.bak"'],
    ['path = ["/admin* or /login*"]', '"/admin*", "/login*"'],
    ['path = ["/admin*,"]', '"/admin*"'],
    ['path = ["/admin＊"]', '"/admin*"'],
    ['path = ["/wp–admin*"]', '"/wp-admin*"'],
    ['path = ["/admin.*"]', '"/admin*"'],
    ['path = ["/a/[...slug]"]', '"/a/*"'],
    ['path = ["/!admin*"]', '"!/admin*"'],
    ['path = ["/cafe\\u0301/*"]', '"/café/*"'],
    ['path = ["/admin *"]', '"/admin*"'],
    ['path = ["/a&amp;b"]', '"/a&b"'],
    ['header = ["user-agent~bot"]', '"user-agent=*bot*"'],
    ['header = ["user-agent=/bot/i"]', '"user-agent=*bot*"'],
    ['header = ["user-agent=*bot* OR *spider*"]', '"user-agent=*bot*", "user-agent=*spider*"'],
    ['header = ["user-agent=%bot%"]', '"user-agent=*bot*"'],
    ['header = ["user-agent=!*bot*"]', '"!user-agent=*bot*"'],
    ['header = ["req.http.User-Agent=*bot*"]', '"user-agent=*bot*"'],
    ['header = ["user-agnet=*bot*"]', '"user-agent=*bot*"'],
    ['header = ["*bot*"]', '"user-agent=*bot*"'],
    ['header = ["user-agent=*googlebot*"]', '"user-agent=*Googlebot*"'],
    ['header = ["referer=spam.example"]', '"referer=*://spam.example/*"'],
    ['header = ["origin=https://a.example/"]', '"origin=https://a.example"'],
    ['header = ["authorization=Bearer"]', '"authorization=Bearer*"'],
    ['header = ["accept=text/html"]', '"accept=*text/html*"'],
    ['header = ["x-country=DE,FR"]', '"x-country=DE", "x-country=FR"'],
    ['cookie = ["wordpress_logged_in_[hash]"]', '"wordpress_logged_in_*"'],
    ['query = ["utm_"]', '"utm_*"'],
    ['query = ["id=[0-9]+"]', '"id=*"'],
    ['query = ["preview:true"]', '"preview=true"'],
    ['query = ["/search?q=*"]', '"q=*"'],
    ['from = ["1.2.3.4/0"]', '"1.2.3.4"'],
    ['from = ["2001:db8::"]', '"2001:db8::/32"'],
    ['from = ["2001:db8::1/32"]', '"2001:db8::1"'],
    ['key.headers = ["accept_language"]', '"accept-language"'],
    ['path = ["/a/*"], respond = 301, location = "/b/%1"', '"/b/$1"'],
    ['responseHeaders.Cache_Control = "no-store"', '"cache-control"'],
  ])('%s gets a proposal', (keys, meant) => expect(proposal(ofRule(keys))).toBe(meant));

  it.each([
    [
      'respond = 301, location = "https://a.example/$request_uri"',
      'has $request_uri, which is sent as it is',
    ],
    ['requestHeaders.X-Uri = "$request_uri"', 'requestHeaders.X-Uri has $request_uri'],
    ['path = ["!/*", "/public/*"]', '"/public/*" never matches'],
    ['host = ["shop.example"]', 'matches none of the `hosts`'],
    ['path = ["/a/**/b"]', '"/a/b", "/a/*/b"'],
    ['query = ["page>=10"]', 'has >='],
    ['header = ["x-forwarded-for=10.0.0.0/8"]', '`from` compares networks'],
    ['from = ["10.0.0.1", "!10.0.0.0/8"]', '"10.0.0.1" never matches'],
    ['path = ["/a/*"], respond = 301, location = "/a/b/$1"', 'without end'],
    ['path = ["/*"], respond = 301, location = "https://www.example.net/$1"', 'without end'],
  ])('%s gets a warning', (keys, text) => expect(ofRule(keys)).toEqual([expect.stringContaining(text)]));

  it.each([
    'path = ["/.*", "*/.git/*", "/index.*", "/a,b", "/My Files/*", "/c++/*", "/%5Bid%5D", "/a (1).pdf", "/"]',
    'path = ["/admin/", "/admin/*", "/api/%2E*"]',
    'path = ["/blog/"], respond = 301, location = "https://a.example:8443/$web/?x=1"',
    'query = ["filter[a]=1,2", "q=a+b", "utm_*", "empty=", "page.*"]',
    'cookie = ["*", "!_ga", ".AspNetCore.*", "token=YQ=="]',
    'header = ["user-agent=curl/8.5.0", "accept=text/html, */*", "referer=https://a.example/*", "if-match=\\"a\\""]',
    'method = ["!GET", "!HEAD", "PROPFIND", "MKCALENDAR"]',
    'from = ["10.0.0.0/8", "!10.0.0.1", "::ffff:192.0.2.1"]',
    'host = ["*.example.net"]',
    'from = ["10.0.0.0/8", "!10.0.0.0/24", "2001:db8::/32", "::1", "224.0.0.0/4"]',
    'query = ["_", "dc:title", "a=b~c", "q=%C3%A9"]',
    'path = ["/a/*", "!/a/b/*"], respond = 301, location = "/a/b/$1%20"',
    'path = ["/*/"], respond = 301, location = "/$1"',
    'path = ["/*"], respond = 301, location = "https://other.example/$1"',
    'path = ["/*"], header = ["x-forwarded-proto=http"], respond = 301, location = "https://www.example.net/$1"',
  ])('is not found in %s', (keys) => expect(ofRule(keys)).toEqual([]));

  it('is not found in a preset', () => {
    const sites = presetNames().map((id) => {
      const { rules } = readPreset(id, presetText(id)).preset;
      return { ...readSite({ ...SITE, id, preset: id }), rules };
    });
    // These name the one URL at which clients of a registry log in.
    expect(siteWarnings(sites).filter((text) => !text.includes('"/v2/"'))).toEqual([]);
  });

  it('names its site, rule and entry, and shows what is invisible', () =>
    expect(ofRule('name = "office", path = ["/a\\u200b*"]')).toEqual([
      'site shop, rule office: path "/a\\u200b*" has blanks or invisible characters, which count. Did you mean "/a*"?',
    ]));

  it('is found behind another rule that decides the same', () =>
    expect(ofSite('rules = [{ bypass = false }, { cookie = ["s"], bypass = true }]')).toEqual([
      'site shop, rule rule-2: bypass has no effect, because the rule rule-1 comes first and decides it.',
    ]));

  it.each([
    ['{ path = ["/*"], lifetime = "1h" }', '{ path = ["/static/*"], lifetime = "1d" }'],
    ['{ path = ["/a/*"], respond = false }', '{ path = ["/a/b/*.php"], respond = 403 }'],
    ['{ path = ["/a*"], respond = 403 }', '{ path = ["/a*"], from = ["10.0.0.0/8"], respond = false }'],
  ])('is found behind the wider rule %s, but not before it', (wide, narrow) => {
    expect(ofSite(`rules = [${wide}, ${narrow}]`)).toEqual([expect.stringContaining('has no effect')]);
    expect(ofSite(`rules = [${narrow}, ${wide}]`)).toEqual([]);
  });

  it('is counted after the first twenty', () => {
    const warnings = ofRule(`path = [${Array.from({ length: 50 }, (_, at) => `"/${at} "`)}]`);
    expect([warnings.length, warnings.at(-1)]).toEqual([21, 'The sites have 30 more such warnings.']);
  });
});

describe('A key of a site that cannot mean what it says', () => {
  it.each([
    ['origin = "http://a:1, http://b:2"', 'Did you mean ["http://a:1", "http://b:2"]?'],
    ['origin = "http://a:99999"', 'origin is no base URL'],
    ['origin = "http://user:hunter2@a"', 'origin is no base URL'],
    ['origin = "http://a/?x=1"', 'origin is no base URL'],
    ['origin = "http://a/*"', 'Did you mean "http://a"?'],
    ['origin = ["http://a:443", "http://b"]', 'Did you mean "https://a:443"?'],
    ['origin = "http://a,b"', 'no valid host name'],
    ['follow = [".example.com"]', '"*.example.com"'],
    ['originHost = "$host"', 'Remove the key'],
    ['hosts = [".example.net"]', 'Did you mean "example.net"?'],
    ['allow = ["fra1,nyc1"]', 'Did you mean "fra1", "nyc1"?'],
    ['allow = ["fra*"]', 'patterns have no meaning'],
    ['normalise.dropParameters = ["*_id"]', 'can have * only at its end'],
    ['normalise.dropParameters = ["gclid, fbclid"]', 'Did you mean "gclid", "fbclid"?'],
  ])('%s', (toml, text) => {
    expect(ofSite(toml)).toEqual([expect.stringContaining(text)]);
    expect(ofSite(toml).join()).not.toContain('hunter2');
  });
});
