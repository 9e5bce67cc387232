import { describe, expect, it } from 'vitest';
import { readFastlyPurge } from '../../../../node/admin/purge-api/fastly.ts';
import { readVarnishPurge } from '../../../../node/admin/purge-api/varnish.ts';
import type { SiteId } from '../../../../protocol/core/ids.ts';

type Headers = Record<string, string>;

function read(line: string, given: Headers, body = '', hosts = ['h', 'i']) {
  const [method = '', target = ''] = line.split(' ');
  const request = {
    method,
    target,
    address: '',
    port: 7480,
    headers: new Map(Object.entries({ host: 'h', ...given })),
  };
  return method === 'POST'
    ? readFastlyPurge(request, body, 'www' as SiteId)
    : readVarnishPurge(request, hosts);
}

const REGEX = { 'x-purge-method': 'regex' };
const MEDIAWIKI = { 'user-agent': 'MediaWiki/1.39.17 CdnCacheUpdate' };
/** What FOSHttpCache sends with every ban. */
const FOS = { 'x-host': '.*', 'x-url': '.*', 'x-content-type': '.*' };
const KEYS = [{ tag: 'a' }, { tag: 'b:1' }];

describe('Remote purge requests', () => {
  it.each<[string, Headers, object[]]>([
    ['PURGE /a?b=1', { 'x-purge-method': 'default' }, [{ url: 'http://h/a?b=1' }]],
    ['PURGE /a', { host: 'h:7480' }, [{ url: 'http://h/a' }]],
    ['PURGE /a', { host: 'h:8080' }, [{ url: 'http://h:8080/a' }]],
    ['PURGE https://other/a', {}, [{ url: 'https://other/a' }]],
    ['PURGE /.*', REGEX, [{ prefix: 'http://h/' }]],
    ['PURGE /v1.2/(.*)', REGEX, [{ prefix: 'http://h/v1.2/' }]],
    ['PURGE /news/*', {}, [{ prefix: 'http://h/news/' }]],
    ['PURGE /news/*', REGEX, [{ prefix: 'http://h/news/' }]],
    ['PURGE /', { 'x-purge-regex': '^/a\\.css$' }, [{ url: 'http://h/a.css' }]],
    ['PURGE /', { 'surrogate-key': 'a  b:1 a' }, KEYS],
    ['PURGE /', { 'xkey-purge': 'a, b:1' }, KEYS],
    ['PURGE /', { 'cache-tags': 'a|b:1' }, KEYS],
    ['PURGE /', { 'x-cache-tags': '(^|,)(a|b\\:1)(,|$)' }, KEYS],
    ['PURGE /', { 'x-magento-tags-pattern': '((^|,)a(,|$))|((^|,)b:1(,|$))' }, KEYS],
    ['PURGE /', { 'x-magento-tags-pattern': '.*' }, [{ all: true }]],
    ['PURGE /', { 'x-purge-method': 'tags', 'x-cache-tags-pattern': 'a|b:1' }, KEYS],
    ['PURGE /', { 'clear-cache': 'true' }, [{ all: true }]],
    ['PURGE /a', { 'x-vc-purge-key': 'password', 'x-host': 'proxy' }, [{ url: 'http://h/a' }]],
    ['PURGE http://h/wiki/A*', MEDIAWIKI, [{ url: 'http://h/wiki/A*' }]],
    ['PURGE /wiki/.*', MEDIAWIKI, [{ url: 'http://h/wiki/.*' }]],
    ['PURGE /a*', { 'x-purge-method': 'exact' }, [{ url: 'http://h/a*' }]],
    ['PURGEKEYS /', { 'xkey-purge': 'a b:1' }, KEYS],
    ['PURGETAGS /', { 'x-cache-tags': 'a,App\\Post(1)' }, [{ tag: 'a' }, { tag: 'App\\Post(1)' }]],
    ['URIBAN /a.jpg?itok=1', {}, [{ url: 'http://h/a.jpg?itok=1' }]],
    ['BAN /tags', { 'cache-tags': 'a b:1' }, KEYS],
    ['BAN /.*', {}, [{ prefix: 'http://h/' }]],
    ['BAN /news/*', {}, [{ prefix: 'http://h/news/' }]],
    ['BAN /', { 'x-host': 'i' }, [{ prefix: 'http://i/' }]],
    ['BAN /', FOS, [{ all: true }]],
    ['BAN /', { ...FOS, 'x-cache-tags': '(a|b\\:1)(,.+)?$' }, KEYS],
    ['BAN /', { ...FOS, 'x-url': '^/a$' }, [{ url: 'http://h/a' }, { url: 'http://i/a' }]],
    ['BAN /', { ...FOS, 'x-host': '^(a\\.b|c)$' }, [{ prefix: 'http://a.b/' }, { prefix: 'http://c/' }]],
    ['POST /purge/h/a%20b?c', {}, [{ url: 'h/a%20b?c' }]],
    ['POST /purge/h%2Fa', {}, [{ url: 'h/a' }]],
    ['POST /service/www/purge/b%3A1', {}, [{ tag: 'b:1' }]],
    ['POST /service/www/purge', { 'surrogate-key': 'a b:1' }, KEYS],
    ['POST /service/www/purge_all', {}, [{ all: true }]],
  ])('reads %s with %j', (line, headers, selectors) => {
    expect(read(line, headers)).toMatchObject({ selectors, soft: false });
  });

  it('purges a site with unknown hosts as a whole for a path on any host', () => {
    expect(read('BAN /', { ...FOS, 'x-url': '^/a' }, '', ['*'])?.selectors).toEqual([{ all: true }]);
  });

  it('reads soft purges, and keys in the body', () => {
    const expected = { selectors: KEYS, soft: true };
    expect(read('PURGE /', { 'xkey-softpurge': 'a b:1' })).toMatchObject(expected);
    expect(
      read('POST /service/www/purge', { 'fastly-soft-purge': '1' }, '{"surrogate_keys":["a","b:1"]}'),
    ).toMatchObject(expected);
  });

  it.each<[string, Headers, RegExp]>([
    ['PURGE /.*\\.css$', REGEX, /regular expression/],
    ['PURGE /(a|b)/.*', REGEX, /regular expression/],
    ['PURGE /(a|b)/.*', {}, /regular expression/],
    ['PURGE /', { 'x-cache-tags': 'post-\\d+' }, /regular expression/],
    ['PURGE /', { 'x-cache-tags': 'post-(1|2)' }, /regular expression/],
    ['PURGE /a', { host: '127.0.0.1:7480' }, /Host header/],
    ['BAN /', {}, /needs a header/],
    ['BAN /', { ...FOS, 'x-content-type': 'image/.*' }, /by type/],
    ['BAN /', { ...FOS, 'x-host': '^(www\\.)?h$' }, /regular expression/],
    ['BAN /.*projects.*', {}, /regular expression/],
    ['PURGEKEYS /', {}, /needs surrogate keys/],
    ['PURGE /', { 'x-my-tags': 'a' }, /x-my-tags is not supported/],
    ['PURGE /', { 'x-invalidate-pattern': '/a' }, /not supported/],
    ['PURGE /', { 'x-purge-method': 'tags' }, /expected default, exact or regex/],
    ['PURGE /', { 'content-length': '12' }, /body/],
    ['POST /service/shop/purge_all', {}, /service id www/],
    ['POST /service/www/purge/%ff', {}, /percent-encoding/],
  ])('refuses %s with %j instead of purging something else', (line, headers, reason) => {
    expect(() => read(line, headers)).toThrow(reason);
  });
});
