import { generateKeyPairSync } from 'node:crypto';
import { parse } from 'smol-toml';
import { describe, expect, it } from 'vitest';
import { charterFromToml } from '../../../node/cluster/charter-toml.ts';
import { readPreset } from '../../../node/cluster/preset-toml.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { encodeCharter, openCharter } from '../../../protocol/cluster/charter/document.ts';
import { genesisOf } from '../../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import { actionOf, alwaysActs, locationOf, mayAct } from '../../../protocol/sites/actions.ts';
import type { RuledRequest } from '../../../protocol/sites/conditions.ts';
import { effectiveRulesOf, NO_RULES, type RuledSite } from '../../../protocol/sites/effective-rules.ts';
import { canonicalPrefix, canonicalTarget, isCanonicalKey } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';

const HEAD = 'id = "blog"\nhosts = ["*"]\norigin = "http://o"\n';
const site = (toml: string) => readSite(parse(HEAD + toml));
const withRules = (...rules: string[]) => site(`rules = [${rules.map((rule) => `{ ${rule} }`).join(', ')}]`);
const effectiveRules = (ruled: RuledSite, path = '/') => effectiveRulesOf(ruled, 'www.example:8080', path);
const GET: RuledRequest = { method: 'GET', query: '', address: '192.0.2.1', raw: [] };

describe('The alias ttl', () => {
  it.each([
    'ttl = "1h"\ncompress = true',
    'ttl = { 404 = "10s" }\npreset = "static"\ntrial = true',
    'rules = [{ ttl = "1h", ignore = ["ttl", "reload"] }]',
    'lifetime = "1m"\nmoreRules = [{ ttl = "1h", trial = true }]',
  ])('gives the same site as lifetime in %j', (toml) => {
    expect(JSON.stringify(site(toml))).toBe(JSON.stringify(site(toml.replaceAll('ttl', 'lifetime'))));
  });

  it.each([
    ['ttl = "1h"\nlifetime = "1h"', 'site blog: `ttl` is another name for `lifetime`; set only one of them'],
    ['rules = [{ name = "a", ttl = "1h", lifetime = "2h" }]', 'site blog, rule a: `ttl` is another name'],
    ['rules = [{ ttl = "soon" }]', 'site blog, rule 1: ttl = "soon": expected'],
  ])('is rejected in %j', (toml, message) => {
    expect(() => site(toml)).toThrow(message);
  });
});

describe('URL conditions', () => {
  it.each([
    ['path = ["/a"]', '/a?x=1', true],
    ['path = ["/a"]', '/ab', false],
    ['path = ["/a/*"]', '/a/b/c', true],
    ['path = ["*.php"]', '/a.php/b', false],
    ['path = ["/ab*ba"]', '/aba', false],
    ['path = ["/*a*a"]', '/a', false],
    ['path = ["/a/*"]', '//a//b', true],
    ['path = ["/a/*"]', '/a%2Fb', true],
    ['path = ["*/sha256:*"]', '/x/sha256%3Aff', true],
    ['path = ["/café*"]', '/caf%C3%A9/menu', true],
    ['path = ["/a%2A"]', '/ab', false],
    ['path = ["/a/*", "!*.css"]', '/a/b.css', false],
    ['path = ["!/a/*", "!/b/*"]', '/c', true],
    ['path = ["!/a/*", "!/b/*"]', '/b/c', false],
    ['host = ["*.example"]', '/', true],
    ['host = ["*.example"], path = ["/a"]', '/', false],
    ['host = ["!www.*"]', '/', false],
  ])('%s on %s: %s', (conditions, path, expected) => {
    expect(effectiveRules(withRules(`${conditions}, compress = true`), path).settings.compress ?? false).toBe(
      expected,
    );
  });
});

describe('Request conditions', () => {
  it.each<[string, Partial<RuledRequest>, boolean]>([
    ['method = ["!GET", "!HEAD"]', { method: 'PUT' }, true],
    ['method = ["!GET", "!HEAD"]', {}, false],
    ['query = ["s"]', { query: 'a=1&%73=x' }, true],
    ['query = ["s"]', { query: 'ss=1&a=s' }, false],
    ['query = ["q=a b*"]', { query: 'q=a+bc' }, true],
    ['query = ["*"]', {}, false],
    ['cookie = ["wp_*", "!wp_test"]', { raw: ['Cookie', 'wp_test=1'] }, false],
    ['cookie = ["wp_*", "!wp_test"]', { raw: ['Cookie', 'wp_test=1', 'cookie', 'a=b;wp_user=x'] }, true],
    ['cookie = ["user"]', { raw: ['Cookie', 'a=user'] }, false],
    ['header = ["X-Debug"]', { raw: ['x-DEBUG', ''] }, true],
    ['header = ["!x-token=abc"]', { raw: ['X-Token', 'abc', 'Accept', '*/*'] }, false],
    ['header = ["!x-token=abc"]', {}, true],
    ['from = ["192.0.2.0/25"]', {}, true],
    ['from = ["192.0.2.0/25"]', { address: '192.0.2.128' }, false],
    ['from = ["192.0.2.0/24"]', { address: '::ffff:192.0.2.9' }, true],
    ['from = ["192.0.2.0/24"]', { address: '64:ff9b::c000:209' }, true],
    ['from = ["64:ff9b::/96"]', { address: '64:ff9b::c000:209' }, true],
    ['from = ["64:ff9b::/96"]', { address: '192.0.2.9' }, false],
    ['from = ["2001:db8::/33", "!2001:db8::1"]', { address: '2001:db8:7fff::1' }, true],
    ['from = ["!10.0.0.0/8"]', { address: '' }, true],
    ['from = ["0.0.0.0/0"], cookie = ["a"]', {}, false],
  ])('%s for %o: %s', (conditions, request, expected) => {
    const action = actionOf(effectiveRules(withRules(`${conditions}, bypass = true`)), {
      ...GET,
      ...request,
    });
    expect(action?.kind === 'bypass').toBe(expected);
  });
});

describe('Settings', () => {
  const { preset } = readPreset(
    'shop',
    `compress = true
    clientAddress = true
    rules = [
      { name = "files", path = ["/files/*"], bypass = false, lifetime = "1d" },
      { name = "session", cookie = ["user"], bypass = true },
      { name = "search", query = ["s"], bypass = true },
      { lifetime = { 200 = "10m", 404 = "10s" }, key = { cookies = [], query = ["page"] } },
    ]`,
  );
  const shop = (toml = '') => ({ ...site(toml), preset });

  it('come from the first rule that has them: own rules, the site, the preset', () => {
    const own = 'compress = false\nclientAddress = false\nrules = [{ path = ["/a"], compress = true }]';
    expect(effectiveRules(shop(own), '/a').settings).toMatchObject({ compress: true, clientAddress: false });
    expect(effectiveRules(shop(own), '/b').settings.compress).toBe(false);
    expect(
      effectiveRules(shop(), '/b').sources.map(({ setting, rule }) => `${setting} ${rule.name}`),
    ).toEqual(['lifetime shop/rule-4', 'key shop/rule-4', 'compress shop', 'clientAddress shop']);
  });

  it('count for each entry of a table', () => {
    const { lifetime, key } = effectiveRules(shop('key.cookies = ["lang"]'), '/files/a').settings;
    expect(lifetime).toMatchObject({ 200: 86_400_000, 301: 86_400_000, 404: 10_000 });
    expect(key).toEqual({ cookies: ['lang'], query: ['page'] });
  });

  it('leave no request conditions after a rule that always decides', () => {
    expect(mayAct(effectiveRules(shop(), '/files/a'))).toBe(false);
    expect(actionOf(effectiveRules(shop()), { ...GET, raw: ['cookie', 'user=1'] })?.rule.name).toBe(
      'shop/session',
    );
  });

  it('pass on a request with credentials if they overrule the origin', () => {
    const request = { ...GET, raw: ['Authorization', 'Bearer a'] };
    const kind = (toml: string) => actionOf(effectiveRules(site(toml)), request)?.kind;
    expect(['lifetime = "1m"', 'ignore = ["no-store"]'].map(kind)).toEqual(['bypass', 'bypass']);
    expect(kind('ignore = ["reload"]')).toBeUndefined();
    expect(kind('lifetime = "1m"\nrequestHeaders.Authorization = false')).toBeUndefined();
  });

  it('tell which URLs never use the cache', () => {
    expect(alwaysActs(effectiveRules(shop()), '/?s=x')).toBe(true);
    expect(alwaysActs(effectiveRules(shop()), '/?page=2')).toBe(false);
    expect(alwaysActs(effectiveRules(withRules('from = ["!10.0.0.0/8"], respond = 403')), '/')).toBe(false);
    expect(
      alwaysActs(effectiveRules(withRules('from = ["::1"], respond = false', 'respond = 403')), '/'),
    ).toBe(false);
  });

  it('cost a site without rules nothing', () => expect(effectiveRules(site(''))).toBe(NO_RULES));
});

describe('Stars', () => {
  it.each([
    ['*/', '$1/index.html', '/a/b/', '/a/b/index.html'],
    ['*/', '$1/index.html', '/', '/index.html'],
    ['/a/*', '/v2/$1', '/a/https://b/c%2F%2Fd', '/v2/https://b/c%2F%2Fd'],
    ['/*/*', '/$2/$1', '/a/b/c', '/b/c/a'],
    ['/a/*', '/v2/$1', '//a//%40s%2Fn%20x', '/v2/%40s%2Fn%20x'],
  ])('of %s in %s rewrite %s to %s', (pattern, rewrite, path, expected) => {
    expect(effectiveRules(withRules(`path = ["${pattern}"], rewrite = "${rewrite}"`), path).rewritten).toBe(
      expected,
    );
  });

  it.each(['/img../secret', '/img..%2Fsecret', '/img.'])('cannot make a dot segment from %s', (path) => {
    const rewriting = effectiveRules(withRules('path = ["/img*"], rewrite = "/files/$1"'), path);
    expect(actionOf(rewriting, GET)).toMatchObject({ kind: 'respond', status: 400 });
  });

  it.each([
    ['https://new.example/$1', '/old/a', 'x=1', 'https://new.example//a?x=1'],
    ['/$1', '/old/other.example', '', '/other.example'],
    ['/new?from=$1#top', '/old1', 'x=1', '/new?from=1&x=1#top'],
  ])('fill the location %s for %s', (location, path, query, expected) => {
    const action = actionOf(
      effectiveRules(withRules(`path = ["/old*"], respond = 301, location = "${location}"`), path),
      GET,
    );
    expect(locationOf(action!.rule, path, query)).toBe(expected);
  });
});

describe('key.query', () => {
  const keying = keyingOf(withRules('path = ["/all"], key.query = ["!ref"]', 'key.query = ["page", "f_*"]'));

  it.each([
    ['/a?x=1&page=2&f_size=3', 'h/a?page=2&f_size=3'],
    ['/a?%70age=2&Page=3', 'h/a?page=2'],
    ['/a?x=1', 'h/a'],
    ['/all?ref=1&x=1', 'h/all?x=1'],
  ])('turns %s into the key %s', (target, key) => {
    expect(canonicalTarget('h', target, keying).key).toBe(key);
    expect(isCanonicalKey(key, keying)).toBe(true);
  });

  it('lets a prefix in the query cover all queries of its path', () => {
    expect(canonicalPrefix('h', '/a?x=1&page=2', keying)).toBe('h/a?');
  });
});

describe('Config hash', () => {
  const configHash = (toml: string) => effectiveRules(site(toml)).configHash;

  it.each([
    'compress = true',
    'bypass = true',
    'ignore = ["reload"]',
    'responseHeaders.a = "b"',
    'key.headers = []',
  ])('is empty with %s', (toml) => expect(configHash(toml)).toBe(''));

  it('differs for all settings that shape a response', () => {
    const configHashes = [
      '',
      'lifetime = "1m"',
      'lifetime = "1m"\nignore = ["no-store"]',
      'lifetime = "1m"\nignore = ["set-cookie"]',
      'lifetime = "1m"\nkey.cookies = []',
      'key.cookies = []',
      'key.cookies = ["a"]',
      'key.headers = ["a"]',
      'requestHeaders.a = "b"',
      'requestHeaders.a = false',
      'rewrite = "/a"',
      'rewrite = "/b"',
    ].map(configHash);
    expect(new Set(configHashes).size).toBe(configHashes.length);
  });

  it('stays the same for another lifetime, another order, and in later releases', () => {
    expect(configHash('lifetime = "1m"\nkey.cookies = ["a", "b"]')).toBe('1c0237d131545a9e');
    expect(configHash('key.cookies = ["b", "a"]\nlifetime = { 404 = "1h" }')).toBe('1c0237d131545a9e');
  });
});

describe('Rules in a charter', () => {
  const operator = generateKeyPairSync('ed25519').privateKey;
  const operatorKey = rawPublicKey(operator);
  const genesis = genesisOf({ operatorKey, name: 'test', generation: 1 });
  const read = (toml: string) =>
    charterFromToml(`version = 1\nregions = ["eu"]\n${toml}`, 'test', genesis, operator);

  it('survive signing, which copies a preset once and names the settings as features', () => {
    const { preset } = readPreset('shop', 'rules = [{ name = "unmistakable", lifetime = "1m" }]');
    const written = read(
      `[[sites]]\n${HEAD}compress = true\n[[sites]]\nid = "b"\nhosts = ["b"]\norigin = "http://b"`,
    );
    const charter = { ...written, sites: written.sites.map((one) => ({ ...one, preset })) };
    const encoded = encodeCharter(charter, genesis, operator);
    const opened = openCharter(encoded, operatorKey, genesis);
    expect(opened.charter).toEqual(charter);
    expect(opened.features).toEqual(['sites.rules', 'sites.preset', 'rules.lifetime', 'rules.compress']);
    expect(
      Buffer.from(encoded)
        .toString('latin1')
        .match(/unmistakable/g),
    ).toHaveLength(1);
  });

  it('are checked again in the document', () => {
    const charter = read(`[[sites]]\n${HEAD}`);
    const sites = [{ ...charter.sites[0]!, rules: [{ name: 'a', cookie: ['a'], lifetime: '1m' }] }];
    expect(() => encodeCharter({ ...charter, sites }, genesis, operator)).toThrow(/invalid rules/);
  });

  it.each([
    ['name = "a", lifetime = "soon"', 'rule a: lifetime = "soon": expected a duration'],
    ['lifetime = 600', 'rule 1: lifetime = 600: expected a duration with its unit'],
    ['lifetime = { 206 = "1m" }', 'rule 1: lifetime.206 = "1m": expected a status'],
    ['lifetme = "1m"', 'rule 1: lifetme is not a key; did you mean lifetime?'],
    ['key.cookie = []', 'rule 1: key.cookie is not a key; did you mean cookies?'],
    ['path = "/a", bypass = true', 'rule 1: path = "/a": expected a list in brackets'],
    ['path = ["a"], bypass = true', 'rule 1: path = "a": expected a path that starts with /'],
    ['path = ["/a"]', 'rule 1: the rule has no setting'],
    ['from = ["10.0.0/8"], respond = 403', 'rule 1: from = "10.0.0/8": expected an address or a network'],
    ['ignore = ["private"]', 'rule 1: ignore = "private": expected "lifetime" or "no-store" or'],
    [
      'cookie = ["a"], lifetime = "1m"',
      'rule 1: lifetime = "1m": a rule with the condition `cookie` may set only',
    ],
    ['respond = 301', 'rule 1: respond = 301: a redirect needs a `location`'],
    [
      'path = ["/*"], respond = 301, location = "https://$1/"',
      'rule 1: location = "https://$1/": expected a URL',
    ],
    [
      'path = ["*"], respond = 301, location = "https://a$1"',
      'rule 1: location = "https://a$1": expected a URL',
    ],
    ['path = ["/*"], rewrite = "/$2"', 'rule 1: rewrite = "/$2": $2 needs a `path` with 2 or more stars'],
    ['responseHeaders.Content-Length = "1"', 'rule 1: responseHeaders.Content-Length = "1": Presage manages'],
    ['requestHeaders.a = "b\\r\\nc: d"', 'rule 1: requestHeaders.a = "b\\r\\nc: d": expected one line'],
  ])('are refused with name, key and value: %s', (rule, message) => {
    expect(() => withRules(rule)).toThrow(`site blog, ${message}`);
  });

  it.each([
    [
      '[[sites]]\nid = "WWW"\nhosts = []\norigin = "http://o"',
      'site 1: id = "WWW": expected at most 64 lower-case',
    ],
    [
      '[[sites]]\nid = "a"\nhosts = []\norigin = "o:80"',
      'site a: origin = "o:80": expected a URL that starts with',
    ],
    ['[[sites]]\nid = "a"\nhost = []\norigin = "http://o"', 'site a: host is not a key; did you mean hosts?'],
    ['[[sites]]\nid = "a"\nhosts = []', 'site a: origin is missing'],
    [`[[sites]]\n${HEAD}secret = "hunter2"`, /^site blog: secret: expected 64 hex digits$/],
    [`[[sites]]\n${HEAD}preset = "word"`, 'site blog: preset = "word": expected '],
    [`[[sites]]\n${HEAD}respond = 308`, 'site blog: respond = 308: a redirect needs'],
    [
      `[[sites]]\n${HEAD}rules = [{ name = "a", bypass = true }, { name = "a", bypass = true }]`,
      'two rules have the name a',
    ],
    ['epoch = "1ms"', 'epoch = "1ms": expected "200ms" to "10m"'],
    ['[countries]\nde = "eu"', 'countries.de = "eu": expected a country code'],
    ['[distances.eu]\nus = 1.5', 'distances.eu.us = 1.5: expected a whole number'],
  ])('are refused like other keys: %s', (toml, message) => expect(() => read(toml)).toThrow(message));
});
