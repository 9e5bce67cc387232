/** Small indexes of each format, for the unit tests and the fuzzer. */

export const hex = (digit: string): string => digit.repeat(64);

export const RSS = `<?xml version="1.0"?><rss version="2.0" xmlns:atom="http://www.w3.org/2005/Atom"><channel>
<link>/</link><atom:link href="/feed/" rel="self"/><a10:link xmlns:a10="http://www.w3.org/2005/Atom" href="/hub" rel="hub"/><image><url>/logo.png</url><link>/</link></image>
<item><link> /new/?a=1&amp;b=2 </link><comments>/new/#respond</comments><enclosure url="/new.mp3" length="1"/></item>
<item><link><![CDATA[/old/]]></link><description><![CDATA[<link>/quoted</link>]]></description></item>
</channel></rss>`;

export const ATOM = `<a:feed xmlns:a="http://www.w3.org/2005/Atom" xml:base="/blog/"><a:link href="self.xml"/>
<a:entry><a:link href="one"/><a:link rel="edit" href="edit"/><a:link rel="enclosure" href="one.ogg"/></a:entry>
</a:feed>`;

export const SITEMAP = `<urlset><url><loc>/a</loc><image:image><image:loc>/a.png</image:loc></image:image></url>
<url><lastmod>2026-01-01</lastmod><loc>/b</loc></url><url><loc>mailto:x</loc></url></urlset>`;

export const SITEMAP_INDEX = `<sitemapindex><sitemap><loc>/1.xml</loc><lastmod>2026-01-01</lastmod></sitemap>
<sitemap><loc>/2.xml.gz</loc></sitemap></sitemapindex>`;

export const RELEASE = `-----BEGIN PGP SIGNED MESSAGE-----
Hash: SHA256

Suite: stable
MD5Sum:
 ${'0'.repeat(32)} 1 main/binary-i386/Packages
SHA256:
 ${hex('1')}      900 main/binary-amd64/Packages
 ${hex('2')}      200 main/binary-amd64/Packages.xz
 ${hex('3')}       90 main/binary-amd64/Packages.diff/Index
 ${hex('4')}       50 main/debian-installer/binary-amd64/Packages.gz
 ${hex('5')}       70 main/source/Sources.xz
-----BEGIN PGP SIGNATURE-----
`;

export const PACKAGES = `Package: g++
Architecture: amd64
Description: a compiler
 Filename: not/this
Filename: pool/main/g/g++_12~rc_amd64.deb
Size: 1234
SHA256: ${hex('a')}

Package: zip
Architecture: all
Filename: pool/main/z/zip_3_all.deb`;

const version = (number: string, more: object = {}) => ({
  dist: { tarball: `https://registry.npmjs.org/@s/a/-/a-${number}.tgz`, shasum: 'b'.repeat(40) },
  ...more,
});

export const PACKUMENT = JSON.stringify({
  name: '@s/a',
  versions: {
    '1.0.0': version('1.0.0', { dependencies: [] }),
    '1.2.0': version('1.2.0', { dependencies: { old: '~1' } }),
    '2.0.0': version('2.0.0', {
      dependencies: { '@s/b': '^2', alias: 'npm:c@3', git: 'user/repo', inside: '1', '../up': '1' },
      bundleDependencies: ['inside'],
      peerDependencies: { peer: '', maybe: '*' },
      peerDependenciesMeta: { maybe: { optional: true } },
    }),
    '2.1.0': version('2.1.0', { os: ['linux'] }),
  },
  'dist-tags': { latest: '2.0.0' },
});

const descriptor = (digit: string, more: object = {}) => ({
  digest: `sha256:${hex(digit)}`,
  size: 7,
  ...more,
});

export const MANIFEST = JSON.stringify({
  schemaVersion: 2,
  config: descriptor('c'),
  layers: [
    descriptor('1'),
    descriptor('2', { urls: ['https://other.test/'] }),
    { digest: 'sha256:../x', size: 1 },
  ],
});

export const IMAGE_INDEX = JSON.stringify({ schemaVersion: 2, manifests: [descriptor('e')] });

/** `PACKAGES` after `xz`, which Node cannot write. */
export const PACKAGES_XZ = Buffer.from(
  '/Td6WFoAAATm1rRGAgAhARYAAAB0L+Wj4AENAJJdACgYSGbb2jCF/hbkTlwgqp+x8gstlYrNw5c1JyheY29SlvBH04tQmQcFm7tZYsvE7N8vA8mijQVjB9iV2T6KEZVKlacdsWEgfFyakCOKyPoVYg3PlWxqLP0yzl7c3d0ki+cVOincNFQHzLC9yP92BKCABT4hQ3K1VbQG93aTXM4TC1nF29JUjDs8HjoH5rgXL2WpAAAAVKRxYaoFJzMAAa4BjgIAAJWYIdOxxGf7AgAAAAAEWVo=',
  'base64',
);

/** The same in two streams with padding: one from `xz --check=sha256 --block-size=110`, and one with CRC32. */
export const PACKAGES_XZ_IN_PARTS = Buffer.from(
  '/Td6WFoAAArh+wyhAgAhAQwAAACPmEGc4ABtAGRdACgYSGbb2jCF/hbkTgQINrPx38tBu2HakiwrBs8sEMmhsvVKcbIieJ7X0wrukqqc6drE94ZuJnVQeGdO9M4P6LKeHELMIt2XFklypqsGyocbfYMATcfyJN9aB/WqMOOz3ZWWIAAAtJSoKaXrya4K1KBF9sIsrVzBlZLzkCAc/726FyPONVcCACEBDAAAAI+YQZzgAFkAJF0ANpkCwZC8MOxWtt/2T/7gG6s63XqLK6jihf1yzBdwVpox0oAAADE3/DgLpAC3N01w0Ky5tuPmLRWD3DUMsJ0kGnZUrhguAAKYAW5YWgA4OerHtunfHAIAAAAACllaAAAAAP03elhaAAABaSLeNgIAIQEMAAAAj5hBnAEARWFhCgpQYWNrYWdlOiB6aXAKQXJjaGl0ZWN0dXJlOiBhbGwKRmlsZW5hbWU6IHBvb2wvbWFpbi96L3ppcF8zX2FsbC5kZWIAAAAJkp5IAAFaRlDkbf+QQpkNAQAAAAABWVo=',
  'base64',
);

export const JSON_FEED = JSON.stringify({
  items: [
    { id: 1, url: '/one', external_url: '/not', attachments: [{ url: '/one.mp3' }] },
    { id: 'http://site.test/two' },
    { id: '3' },
  ],
  version: 'https://jsonfeed.org/version/1.1',
});

export const TEXT_SITEMAP = 'http://site.test/a\r\n\r\n http://site.test/b?c=1&d=2';

/** Performs all steps without a pause. */
export function resultOf<T>(steps: Generator<void, T>): T {
  for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value;
}
