import { hash } from 'node:crypto';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { readIndex } from '../../../node/http/formats/indexes.ts';
import type { Listed } from '../../../node/http/formats/listing.ts';
import { scanPackument } from '../../../node/http/formats/npm.ts';
import { excerptOf } from '../../../node/http/formats/npm-excerpt.ts';
import { Outline } from '../../../node/http/formats/outline.ts';
import type { Fields } from '../../../node/http/semantics/fields.ts';
import * as samples from '../../support/index-samples.ts';

const { hex } = samples;
const SITE = 'http://site.test';
const PACKAGES = '/debian/dists/stable/main/binary-amd64/Packages';

/** Reads a body that arrives in small pieces. */
async function read(path: string, body: string | Buffer, headers: Fields = []) {
  const bytes = Buffer.from(body);
  const pieces = Array.from({ length: Math.ceil(bytes.length / 97) }, (_, at) =>
    bytes.subarray(97 * at, 97 * at + 97),
  );
  const files: Listed[] = [];
  for await (const some of readIndex(SITE + path, headers, pieces)) files.push(...some);
  return files.map((file) => ({ ...file, url: file.url.replace(SITE, '') }));
}

function withWrongCheck(): Buffer {
  const file = Buffer.from(samples.PACKAGES_XZ_IN_PARTS);
  const at = file.indexOf(hash('sha256', samples.PACKAGES.slice(0, 110), 'buffer'));
  return file.fill(0, at, at + 32);
}

describe('Indexes', () => {
  it.each([
    ['RSS', '/feed/', samples.RSS, '/new/?a=1&b=2 /new.mp3 /old/'],
    ['RSS 1.0', '/feed', '<rdf:RDF><channel/><item><link>/one</link></item></rdf:RDF>', '/one'],
    ['Atom', '/atom.xml', samples.ATOM, '/blog/one /blog/one.ogg'],
    ['a sitemap', '/sitemap.xml', `\ufeff${samples.SITEMAP}`, '/a /b'],
    ['a text sitemap', '/sitemap.txt', `\ufeff${samples.TEXT_SITEMAP}`, '/a /b?c=1&d=2'],
    ['JSON Feed', '/feed.json', samples.JSON_FEED, '/one /one.mp3 /two'],
    [
      'RSS with a guid in place of a link',
      '/feed',
      `<rss><channel><item><guid>${SITE}/a</guid></item><item><guid>${SITE}/?p=2</guid><link>/b</link></item>
      <item><guid isPermaLink="false">${SITE}/c</guid></item><item><guid>4</guid></item></channel></rss>`,
      '/a /b',
    ],
    [
      'a flat repository in a folder',
      '/debian/binary/Packages',
      'Package: a\nFilename: binary/a.deb\n',
      '/debian/binary/a.deb',
    ],
    ['a flat repository', '/flat/Packages', 'Package: a\r\nFilename: ./a.deb\r\n\r\n', '/flat/a.deb'],
    [
      'a manifest',
      '/v2/a/b/manifests/v1',
      samples.MANIFEST,
      `/v2/a/b/blobs/sha256:${hex('c')} /v2/a/b/blobs/sha256:${hex('1')}`,
    ],
  ])('name the files of %s', async (_, path, body, urls) => {
    expect((await read(path, body)).map(({ url }) => url)).toEqual(urls.split(' '));
  });

  it('name further indexes, with what tells whether they have changed', async () => {
    expect(await read('/sitemap.xml', samples.SITEMAP_INDEX)).toEqual([
      { url: '/1.xml', isIndex: true, modified: '2026-01-01' },
      { url: '/2.xml.gz', isIndex: true },
    ]);
    expect(await read('/v2/a/manifests/v1', samples.IMAGE_INDEX)).toMatchObject([
      { url: `/v2/a/manifests/sha256:${hex('e')}`, isIndex: true, size: 7 },
    ]);
    expect(await read('/dists/stable/InRelease', samples.RELEASE)).toMatchObject([
      {
        url: '/dists/stable/main/binary-amd64/Packages.xz',
        isIndex: true,
        size: 200,
        hash: { hex: hex('2') },
      },
    ]);
    expect(await read('/dists/stable/Release', `Acquire-By-Hash: yes\n${samples.RELEASE}`)).toMatchObject([
      { url: `/dists/stable/main/binary-amd64/by-hash/SHA256/${hex('2')}` },
    ]);
  });

  it.each([
    ['plain', samples.PACKAGES, []],
    ['gzip', gzipSync(samples.PACKAGES), []],
    ['xz', samples.PACKAGES_XZ, []],
    ['xz with several streams, blocks and checks', samples.PACKAGES_XZ_IN_PARTS, []],
    ['an empty content coding', samples.PACKAGES, [['content-encoding', '']]],
    ['zstd', zstdCompressSync(samples.PACKAGES), []],
    ['xz within a content coding', gzipSync(samples.PACKAGES_XZ), [['content-encoding', 'gzip']]],
  ] as const)('name packages as apt requests them, from %s', async (_, body, headers) => {
    expect(await read(PACKAGES, body, headers)).toMatchObject([
      {
        url: '/debian/pool/main/g/g%2b%2b_12%7erc_amd64.deb',
        size: 1234,
        hash: { algorithm: 'sha256', hex: hex('a') },
        series: 'g++ amd64',
      },
      { url: '/debian/pool/main/z/zip_3_all.deb', series: 'zip all' },
    ]);
  });

  const declared = (encoding: string) => `<?xml version="1.0" encoding="${encoding}"?>`;
  const CAFE = '<urlset><url><loc>/café</loc></url></urlset>';
  it.each([
    ['ISO-8859-1', Buffer.from(declared('ISO-8859-1') + CAFE, 'latin1'), 'utf-8'],
    ['the charset of the response', Buffer.from(CAFE, 'latin1'), 'windows-1252'],
    ['UTF-16LE', Buffer.from(`\ufeff${CAFE}`, 'utf16le'), 'utf-8'],
    ['UTF-16BE without a mark', Buffer.from(CAFE, 'utf16le').swap16(), 'utf-8'],
    ['UTF-8 that claims to be UTF-16', declared('utf-16') + CAFE, 'utf-8'],
  ])('are read in %s', async (_, body, charset) => {
    expect(await read('/', body, [['content-type', `text/xml; charset=${charset}`]])).toEqual([
      { url: '/caf%C3%A9' },
    ]);
  });

  it('name a list by its strongest hash, and then as apt falls back', async () => {
    const strong = `SHA512:\n ${hex('5') + hex('5')} 1 Packages.gz\n`;
    const weak = `SHA256:\n ${hex('2')} 1 Packages.gz\n`;
    for (const hashes of [strong, strong + weak, weak + strong])
      expect(await read('/Release', `Acquire-By-Hash: yes\n${hashes}`)).toMatchObject([
        {
          url: `/by-hash/SHA512/${hex('5') + hex('5')}`,
          hash: { algorithm: 'sha512' },
          fallbacks: [{ url: `${SITE}/Packages.gz` }],
        },
      ]);
  });

  it('may be empty', async () => {
    expect(await read(PACKAGES, gzipSync(''))).toEqual([]);
  });

  it('name all tarballs of a package, at the registry that was asked', async () => {
    const files = await read('/npm/@s%2Fa', samples.PACKUMENT);
    expect(files).toHaveLength(4);
    expect(files[0]).toMatchObject({ url: '/npm/@s/a/-/a-1.0.0.tgz', hash: { algorithm: 'sha1' } });
  });

  it.each([
    ['a page', '/', '<!doctype html><html><a href="/a">', 'neither a feed nor a sitemap'],
    ['a text', '/', 'hello', 'no feed, sitemap'],
    ['other JSON', '/', '{"a":1}', 'not the document of a package'],
    ['half a feed', '/', samples.RSS.slice(0, -20), 'incomplete'],
    ['half a package', '/a', samples.PACKUMENT.slice(0, -2), 'incomplete'],
    ['half an xz file', PACKAGES, samples.PACKAGES_XZ.subarray(0, -30), 'incomplete'],
    ['xz with a wrong SHA-256', PACKAGES, withWrongCheck(), 'corrupt'],
    ['bzip2', PACKAGES, 'BZh91AY&SY', 'bzip2'],
    ['an error message', PACKAGES, 'Not found', 'no list of packages'],
    ['a feed without links', '/', '<feed><entry><id>1</id></entry></feed>', 'has a link'],
    ['half a gzip file', PACKAGES, gzipSync(samples.PACKAGES).subarray(0, -30), 'end of file'],
    ['deep XML', '/', `<rss>${'<a>'.repeat(600)}`, 'too deeply'],
    ['deep JSON', '/', `{"a":${'['.repeat(100)}`, 'too deeply'],
  ])('are not read from %s', async (_, path, body, why) => {
    await expect(read(path, body)).rejects.toMatchObject({
      code: 'INPUT_MALFORMED',
      message: expect.stringContaining(why),
    });
  });
});

describe('The parts of a package', () => {
  const LATEST = ['@s%2fb ^2', 'c 3', 'peer *'];
  it.each([
    [[], ['2.0.0'], LATEST],
    [['>=1'], ['2.0.0'], LATEST],
    [['^1.0.0'], ['1.2.0'], ['old ~1']],
    [['1.0.0', 'latest'], ['1.0.0', '2.0.0'], LATEST],
    [['2.1.0'], [], []],
    [['^3', 'no range'], [], []],
  ])('follow from the ranges %j, also in an excerpt', async (wanted, versions, dependencies) => {
    const outline = new Outline(`${SITE}/@s%2Fa`, wanted);
    Array.from(scanPackument(samples.PACKUMENT, outline));
    const odd = { readme: '\\"versions":{\\', users: [{ a: 1 }, '}'], ...JSON.parse(samples.PACKUMENT) };
    const bytes = Array.from(Buffer.from(JSON.stringify(odd, null, 1)), (byte) => Uint8Array.of(byte));
    const excerpt = new Outline(outline.base, wanted);
    Array.from(
      scanPackument(
        await excerptOf(
          () => bytes,
          wanted,
          async (steps) => samples.resultOf(steps),
        ),
        excerpt,
      ),
    );
    expect(excerpt).toEqual(outline);
    expect([...outline.parts]).toEqual(versions.map((version) => `${SITE}/@s/a/-/a-${version}.tgz`));
    expect(outline.dependencies.map(({ url, range }) => `${url} ${range}`)).toEqual(
      dependencies.map((dependency) => `${SITE}/${dependency}`),
    );
  });
});
