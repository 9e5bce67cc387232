import { parse } from 'smol-toml';
import { describe, expect, it } from 'vitest';
import { presetNames, presetText } from '../../../node/cluster/presets.ts';
import { readPreset, readSite } from '../../../node/cluster/site-toml.ts';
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
  ])('%s gets a proposal', (keys, meant) => expect(proposal(ofRule(keys))).toBe(meant));

  it.each([
    [
      'respond = 301, location = "https://a.example/$request_uri"',
      'has $request_uri, which is sent as it is',
    ],
    ['requestHeaders.X-Real-IP = "$remote_addr"', 'requestHeaders.X-Real-IP has $remote_addr'],
    ['path = ["!/*", "/public/*"]', '"/public/*" never matches'],
    ['host = ["shop.example"]', 'matches none of the `hosts`'],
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
