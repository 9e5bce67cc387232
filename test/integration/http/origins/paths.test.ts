import { describe, expect, it } from 'vitest';
import { edgeFor, FRESH, replying, server } from './rig.ts';

/** Starts an edge whose origin has this base path, and a rule that rewrites `path` if there is one. */
async function start(basePath: string, path = '', rewrite = '', more = '') {
  const origin = await server(replying(204));
  const rules = path && `rules = [{ path = ["${path}"], rewrite = "${rewrite}" }]`;
  const edge = await edgeFor(`origin = "${origin.url}${basePath}"\n${rules}\n${more}`);
  return { ...edge, origin };
}

describe('Paths in the headers of a response', () => {
  it.each([
    ['/blog', '', '', '/docs', 'http://www.test/blog/docs/', 'http://www.test/docs/'],
    ['/blog', '', '', '/docs', 'https://www.test/blog?a=/blog/#b', 'https://www.test/?a=/blog/#b'],
    ['/blog', '', '', '/docs', 'http://www.test/blogs/', 'http://www.test/blogs/'],
    ['/blog', '', '', '/docs', 'http://other.test/blog/a', 'http://other.test/blog/a'],
    ['', '/*', '/v2/$1', '/docs', '/v2/docs/?a', '/docs/?a'],
    ['', '/*', '/v2/$1', '/docs', '/v2//evil.test', '/evil.test'],
    ['', '/*', '/v2/$1', '/docs', '/login', '/login'],
    ['', '/a/*', '/v2/$1', '/a/b', 'http://www.test/v2/b%20c/', 'http://www.test/a/b%20c/'],
    ['', '/a/*', '/v2/$1', '/a/b', 'ORIGIN/v2/b/', 'http://www.test/a/b/'],
    ['', '/a/*', '/v2/$1', '/b', '/v2/b/', '/v2/b/'],
    ['', '/api/*', '/$1', '/api/b', '/b/', '/api/b/'],
    ['', '/api/*', '/$1', '/api/b', '/api/login', '/api/login'],
    ['', '/u/*/*', '/$2/of/$1', '/u/a/b', '/c/of/a', '/u/a/c'],
    ['', '/app/*', '/index.html', '/app/b', '/index.html', '/index.html'],
    ['/blog', '/blog/*', '/$1', '/blog/b', '/blog/b/', '/blog/b/'],
  ])(
    'with the base %j and a rewrite of %j to %j, for %s, turn %s into %s',
    async (base, path, rewrite, url, sent, expected) => {
      const { get, origin } = await start(base, path, rewrite);
      origin.handler = replying(301, { ...FRESH, location: sent.replace('ORIGIN', origin.url) });
      expect((await get(url)).headers.location).toBe(expected);
      expect((await get(url)).headers).toMatchObject({
        location: expected,
        'cache-status': expect.stringContaining('hit'),
      });
    },
  );

  it.each([
    ['/blog', '', ''],
    ['', '/*', '/blog/$1'],
  ])(
    'are translated in every header with the base %j and a rewrite of %j to %j',
    async (base, path, rewrite) => {
      const { get, origin } = await start(base, path, rewrite, 'hosts = ["www.test", "shop.test"]');
      const headersUnder = (folder: string) => ({
        'content-location': `http://shop.test${folder}/a`,
        refresh: `0; URL=${folder}/a`,
        link: `<${folder}/a.css>; rel=preload, <${origin.url}/blog/a>; rel=canonical`,
        'set-cookie': [`a=/blog; Path=${folder || '/'}; Secure`, `b=1; path=${folder}/admin/`, 'c=1; Path=/'],
      });
      origin.handler = (_request, response) => void response.writeHead(200, headersUnder('/blog')).end();
      const expected = headersUnder('');
      expect((await get('/a')).headers).toMatchObject({
        ...expected,
        'set-cookie': expected['set-cookie'].join(),
      });
    },
  );
});

describe('The Destination of WebDAV', () => {
  it.each([
    ['', '', '', 'http://www.test/a/../b', 'http://www.test/a/../b'],
    ['/dav', '', '', 'http://www.test/b%20c', 'http://www.test/dav/b%20c'],
    ['/dav', '/a/*', 'originHost = "files.test"', 'https://www.test/a/b', 'http://files.test/dav/v2/b'],
    ['', '/a/*', '', '/a/b', '/v2/b'],
    ['', '', 'originHost = "files.test"', 'http://www.test/b', 'http://files.test/b'],
    ['/dav', '', '', 'http://www.test/../b', 400],
    ['/dav', '', '', '../b', 400],
    ['/dav', '', 'rules = [{ path = ["/b"], origin = "http://127.0.0.1:1" }]', '/b', 502],
  ])(
    'with the base %j, a rewrite of %j and %j turns %s into %s',
    async (base, path, more, destination, expected) => {
      const { get, origin } = await start(base, path, '/v2/$1', more);
      const { status } = await get('/file', { destination }, 'MOVE');
      expect(origin.seen[0]?.headers.destination ?? status).toBe(expected);
    },
  );
});
