import { brotliCompressSync, deflateSync, gzipSync, zstdCompressSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { type Format, SCANNERS } from '../../../node/http/formats/formats.ts';
import { scanLinks } from '../../../node/http/formats/links.ts';
import { Outline, PARTS_MAX, SEGMENTS_MAX } from '../../../node/http/formats/outline.ts';
import { readText, TEXT_BYTES_MAX } from '../../../node/http/formats/text.ts';
import { CSS, DASH, DASH_LIVE, HLS, HLS_MASTER, HTML, LINK } from '../../support/scanner-samples.ts';

const BASE = 'http://site.test/';
const partsOf = ({ parts }: Outline) => [...parts].map((url) => url.replace(BASE, ''));

async function scan(format: Format, text: string): Promise<Outline> {
  const outline = new Outline(BASE);
  Array.from((await SCANNERS[format]())(text, outline));
  return outline;
}

describe('Scanners', () => {
  it.each([
    ['html', HTML, 'b/s.css b/j.js?a=1&b=2 b/p.png b/a.png i.png b/v.jpg b/v.m3u8'],
    ['css', CSS, 'i.css q.png b.png f.woff2'],
    ['hls', HLS_MASTER, 'en.m3u8 low.m3u8'],
    ['dash', DASH, 'd/lo.mp4 d/a.mp4'],
  ] as const)('find only what clients load with %s', async (format, text, parts) => {
    expect(partsOf(await scan(format, text))).toEqual(parts.split(' '));
  });

  it('take the first font that a browser can read, and SVG images', async () => {
    const css = `@font-face{src:url(a.eot);src:url(a.eot?#iefix) format("embedded-opentype"),url(a.woff2) format("woff2"),
      url(a.ttf),url(a.svg#a) format("svg")} @font-face{src:url("b") format(svg),url("b.woff")} i{mask:url(sprite.svg#x)}`;
    expect(partsOf(await scan('css', css))).toEqual(['a.woff2', 'b.woff', 'sprite.svg']);
  });

  it('find preloads in Link fields', () => {
    const outline = new Outline(BASE);
    scanLinks([LINK], outline);
    expect(partsOf(outline)).toEqual(['l.css', 'n.html']);
  });

  it('list HLS segments, and treat a playlist as live until it ends', async () => {
    expect(await scan('hls', HLS)).toMatchObject({
      updateMs: 2000,
      tracks: [{ segments: ['x.m4s', 'y.m4s'] }],
    });
    expect((await scan('hls', `${HLS}#EXT-X-ENDLIST`)).updateMs).toBeUndefined();
  });

  it('expand inherited DASH templates and lists', async () => {
    expect((await scan('dash', DASH)).tracks).toMatchObject([
      { segments: ['lo-01', 'lo-02'], isDefault: true },
      { segments: ['hi-09', 'hi-10'], isDefault: false },
      { segments: ['a1'], isDefault: true },
    ]);
  });

  it('find Link targets that contain a comma', () => {
    const outline = new Outline(BASE);
    scanLinks(['<w_1,h_2.png>; title="a, <b>"; rel=preload, <next>; rel=next, <c.js>;rel=preload'], outline);
    expect(partsOf(outline)).toEqual(['w_1,h_2.png', 'c.js']);
  });

  it.each([
    [
      '<img src=a srcset="w_1,h_2 1x,b 2x, c, d 3x, e 4x"><script src=j></script>',
      'w_1,h_2=1x b=2x c=1x d=3x e=4x a=src',
    ],
    [
      '<picture><source srcset=a.avif><source srcset=a.webp><img src=a></picture><img src=b>',
      'a.avif=1x a.webp=1x a=src',
    ],
    [
      '<picture><source srcset=a><img srcset=b loading=lazy></picture><img srcset="c 9w" sizes=5vw>',
      'c=9w|5vw',
    ],
    ['<link rel=preload imagesrcset="a 1x, b 2x">', 'a=1x b=2x'],
  ])('find the sizes of images in %s', async (html, expected) => {
    const { sizes, parts } = await scan('html', html);
    const found = [...sizes].map(([url, slot]) => `${url.split('/').at(-1)}=${slot.replace(/\|+$/, '')}`);
    expect(found).toEqual(expected.split(' '));
    expect([...parts].filter((url) => sizes.has(url))).toEqual([]);
  });

  const track = (content: string, attributes = '') =>
    `<AdaptationSet ${attributes}>${content}<Representation id="r"/></AdaptationSet>`;
  const numbered = (attributes = '') =>
    track(`<SegmentTemplate media="$Number$" duration="2" ${attributes}/>`);
  const timed = (runs: string) =>
    track(`<SegmentTemplate media="$Time$"><SegmentTimeline>${runs}</SegmentTimeline></SegmentTemplate>`);
  const tracksOf = async (content: string) =>
    (await scan('dash', `<MPD mediaPresentationDuration="PT10S">${content}</MPD>`)).tracks;

  it.each([
    ['endNumber', `<Period>${numbered('endNumber="3"')}</Period>`, ['1 2 3']],
    [
      'the next start',
      `<Period>${numbered()}</Period><Period start="PT4S">${numbered()}</Period>`,
      ['1 2', '1 2 3'],
    ],
    ['the previous duration', `<Period duration="PT8S"/><Period>${numbered()}</Period>`, ['1']],
    [
      'open repeats',
      `<Period>${timed('<S t="0" d="2" r="-1"/><S t="4" d="3" r="-1"/>')}</Period>`,
      ['0 2 4 7'],
    ],
  ])('end DASH tracks by %s', async (_what, periods, segments) => {
    expect((await tracksOf(periods)).map((one) => one.segments.join(' '))).toEqual(segments);
  });

  it('use the first of alternative base URLs', async () => {
    const bases = (name: string) => `<BaseURL>${name}1/</BaseURL><BaseURL>${name}2/</BaseURL>`;
    const [first] = await tracksOf(`${bases('a')}<Period>${bases('b')}${numbered()}</Period>`);
    expect(first?.base).toBe(`${BASE}a1/b1/`);
  });

  it('expect players to start with one language and no subtitles', async () => {
    const kinds = [
      'mimeType="video/mp4"',
      'contentType="audio"',
      'mimeType="audio/mp4"',
      'mimeType="text/vtt"',
    ];
    const tracks = await tracksOf(`<Period>${kinds.map((kind) => track('', kind)).join('')}</Period>`);
    expect(tracks.map(({ isDefault }) => isDefault)).toEqual([true, true, false, false]);
  });

  it('expand only the end of a live timeline', async () => {
    const { tracks } = await scan('dash', DASH_LIVE);
    expect(tracks[0]?.segments.slice(-2)).toEqual(['1000000000-9999999995', '1000000001-10000000005']);
  });

  it('limit the segments of a film', async () => {
    const { tracks } = await scan('dash', DASH_LIVE.replace('dynamic', 'static'));
    expect(tracks[0]?.segments).toHaveLength(SEGMENTS_MAX);
  });

  it('limit parts and nesting, and skip embedded files', async () => {
    const images = Array.from({ length: 500 }, (_, i) => `<img src=${i}>`).join('');
    expect((await scan('html', images)).parts.size).toBe(PARTS_MAX);
    expect((await scan('html', '<b>'.repeat(300_000) + images)).parts.size).toBe(0);
    expect(partsOf(await scan('css', `a{b:url(data:,${'A'.repeat(900_000)})} a{b:url(c)}`))).toEqual(['c']);
  });
});

describe('readText', () => {
  it.each([
    ['gzip', gzipSync],
    ['deflate', deflateSync],
    ['br', brotliCompressSync],
    ['zstd', zstdCompressSync],
  ])('decodes %s up to the limit, and rejects corrupt data', async (coding, compress) => {
    expect(await readText([compress('é')], coding)).toEqual({ text: 'é', isWhole: true });
    const { text, isWhole } = await readText([compress(Buffer.alloc(2 * TEXT_BYTES_MAX))], coding);
    expect([text.length, isWhole]).toEqual([TEXT_BYTES_MAX, false]);
    await expect(readText([Buffer.from('not compressed')], coding)).rejects.toThrow();
  });
});
