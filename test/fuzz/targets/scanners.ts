import { scanCss } from '../../../node/http/scanning/css.ts';
import { scanDash } from '../../../node/http/scanning/dash.ts';
import { scanHls } from '../../../node/http/scanning/hls.ts';
import { scanHtml } from '../../../node/http/scanning/html.ts';
import { scanLinks } from '../../../node/http/scanning/links.ts';
import { Outline, PARTS_MAX, SEGMENTS_MAX, URL_MAX } from '../../../node/http/scanning/outline.ts';
import { CSS, DASH, DASH_LIVE, HLS, HLS_MASTER, HTML, LINK } from '../../scanner-samples.ts';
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
    mustHold(tracks.flatMap(({ segments }) => segments).length <= SEGMENTS_MAX, 'too many segments');
    mustHold(!Number.isNaN(updateMs), 'invalid update interval');
    return `${parts.size} parts, ${tracks.length} tracks`;
  },
});

/** The scanners that find the parts of pages and playlists. */
export const scannerTargets: readonly Target[] = [
  target('html', (text, outline) => [...scanHtml(text, outline)], [HTML]),
  target('css', (text, outline) => [...scanCss(text, outline)], [CSS]),
  target('hls', (text, outline) => [...scanHls(text, outline)], [HLS, HLS_MASTER]),
  target('dash', (text, outline) => [...scanDash(text, outline)], [DASH, DASH_LIVE]),
  target('link', (text, outline) => scanLinks([text], outline), [LINK]),
];
