import { isDeepStrictEqual } from 'node:util';
import { zstdCompressSync } from 'node:zlib';
import { IndexNames, withRemark } from '../../../actors/services/indexes/names.ts';
import { scanCss } from '../../../node/http/formats/css.ts';
import { scanDash } from '../../../node/http/formats/dash.ts';
import { scanHls } from '../../../node/http/formats/hls.ts';
import { scanHtml } from '../../../node/http/formats/html.ts';
import { readIndex } from '../../../node/http/formats/indexes.ts';
import { MemberFinder } from '../../../node/http/formats/json-members.ts';
import { scanLinks } from '../../../node/http/formats/links.ts';
import { Outline, PARTS_MAX, type Scanner, URL_MAX } from '../../../node/http/formats/outline.ts';
import { importsOf } from '../../../node/http/formats/scripts.ts';
import * as indexes from '../../support/index-samples.ts';
import { REPOSITORIES, readRepository } from '../../support/repository-samples.ts';
import { CSS, DASH, DASH_LIVE, HLS, HLS_MASTER, HTML, LINK } from '../../support/scanner-samples.ts';
import { bytesOf, mustHold, type Target, textOf } from '../target.ts';

const target = (
  name: string,
  scan: (text: string, outline: Outline) => unknown,
  seeds: string[],
): Target => ({
  name: `scan-${name}`,
  shape: 'text',
  seeds: seeds.map(bytesOf),
  words: ['-1', '1e99', '99999999999', '//', '../', '\\', '&#x', ...new Set(seeds.join(' ').split(/\s+/))],
  share: 0.3,
  run(input) {
    const outline = new Outline('http://site.test/a/b');
    scan(textOf(input), outline);
    const { parts, tracks, updateMs } = outline;
    mustHold(parts.size <= PARTS_MAX, 'too many parts');
    for (const part of parts)
      mustHold(/^https?:\/\/[!-~]+$/.test(part) && part.length <= URL_MAX, 'invalid URL');
    mustHold(!Number.isNaN(updateMs), 'invalid update interval');
    return `${parts.size} parts, ${tracks.length} tracks`;
  },
});

/** A short template may expand to thousands of segments. The edge pauses between steps, but the fuzzer times their sum. */
const STEPS_MAX = 200;

const stepwise = (scan: Scanner) => (text: string, outline: Outline) => {
  const steps = scan(text, outline);
  for (let count = 0; count < STEPS_MAX; count += 1) if (steps.next().done) return;
};

const indexTarget = (name: string, path: string, seeds: string[]): Target => ({
  name: `index-${name}`,
  shape: 'text',
  seeds: seeds.map(bytesOf),
  words: ['../', '//', '__proto__', ...new Set(seeds.join(' ').split(/[\s,]+/))],
  share: 0.1,
  async run(input) {
    for await (const files of readIndex(`http://site.test${path}`, [], [input]))
      for (const { url, size = 0 } of files)
        mustHold(/^https?:\/\/[!-~]+$/.test(url) && size >= 0, 'invalid file');
  },
});

/** The scanners that find the parts of pages and playlists, and the files of indexes. */
export const scannerTargets: readonly Target[] = [
  target('html', stepwise(scanHtml), [HTML]),
  target('css', stepwise(scanCss), [CSS]),
  target('hls', stepwise(scanHls), [HLS, HLS_MASTER]),
  target('dash', stepwise(scanDash), [DASH, DASH_LIVE]),
  target('link', (text, outline) => scanLinks([text], outline), [LINK]),
  indexTarget('xml', '/feed', [indexes.RSS, indexes.ATOM, indexes.SITEMAP, indexes.SITEMAP_INDEX]),
  indexTarget('json-feed', '/feed', [indexes.JSON_FEED]),
  indexTarget('text', '/sitemap.txt', [indexes.TEXT_SITEMAP]),
  indexTarget('flat', '/a/pool/Packages', [indexes.PACKAGES]),
  {
    ...indexTarget('xz', '/dists/a/Packages', []),
    shape: 'bytes',
    seeds: [indexes.PACKAGES_XZ, indexes.PACKAGES_XZ_IN_PARTS],
  },
  indexTarget('apt', '/dists/a/InRelease', [indexes.RELEASE]),
  indexTarget('packages', '/dists/a/Packages', [indexes.PACKAGES]),
  ...Object.entries(REPOSITORIES).map(
    ([name, { path, text }]): Target => ({
      ...indexTarget(name, path, [text]),
      run: async (input) => (await readRepository(path, textOf(input))).length,
    }),
  ),
  {
    name: 'scan-script',
    shape: 'text',
    seeds: [bytesOf('import("./a-12345678.js"); ["assets/b.css", `/c.wasm`]')],
    run: async (input) => (await importsOf('http://site.test/assets/a.js', [input])).length,
  },
  indexTarget('conda-v3', '/repodata.json', ['{"v3": {"conda": {"b-3.0-0": {"name": "b", "size": 7}}}}']),
  indexTarget('zchunk', '/repodata/repomd.xml', [
    '<repomd><data type="primary_zck"><checksum type="sha256">#</checksum><location href="repodata/#.zck"/></data></repomd>'.replaceAll(
      '#',
      'ab'.repeat(32),
    ),
  ]),
  indexTarget('npm', '/a', [indexes.PACKUMENT]),
  {
    ...indexTarget('members', '', [indexes.PACKUMENT]),
    run(input) {
      const bytes = Buffer.from(input);
      const finder = new MemberFinder();
      const pieces = [bytes.subarray(0, bytes.length >> 1), bytes.subarray(bytes.length >> 1)];
      const members = pieces.flatMap((piece) => finder.write(piece));
      mustHold(isDeepStrictEqual(members, new MemberFinder().write(bytes)), 'the pieces change the members');
      finder.end();
    },
  },
  {
    ...indexTarget('names', '', []),
    shape: 'bytes',
    seeds: [
      withRemark(zstdCompressSync('a/b c\n#12\n-34#52'), 'why'),
      Buffer.from(`010001${'12'.repeat(20)}`, 'hex'),
    ],
    run(input) {
      const names = indexes.resultOf(IndexNames.unpack(input));
      mustHold(
        !names || indexes.resultOf(IndexNames.unpack(names.pack()))?.size === names.size,
        'names are lost',
      );
    },
  },
  indexTarget('oci', '/v2/a/manifests/b', [indexes.MANIFEST, indexes.IMAGE_INDEX]),
];
