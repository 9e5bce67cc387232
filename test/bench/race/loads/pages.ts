import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { POPS } from '../worlds.ts';
import {
  arrivals,
  below,
  bodyOf,
  type File,
  type Load,
  type Part,
  type Recipe,
  sizeOf,
  zipfRank,
} from './load.ts';

const ARTICLES = 200;
const SECTIONS = 8;
/** Round trip of the last mile, ms. It only delays the requests for parts, and is not counted. */
export const LAST_MILE_MS = 30;
/** Time from a response until the browser's next request arrives, including 20 ms of parsing. */
const REACTION_MS = LAST_MILE_MS + 20;
/** Time in which a reader scrolls to the next lazy image, ms, and the chance of reading on. */
const SCROLL_MS = 1_500;
const READS_ON = 0.7;
const EAGER_IMAGES = 3;
const LAZY_IMAGES = 2;
const COMMENTS = { 'text/html': ['<!--', '-->'], 'text/css': ['/*', '*/'] };
/** Page, style sheet, script, font, background, the eager images, and the lazy images that readers reach. */
const REQUESTS_PER_VISIT = 5 + EAGER_IMAGES + READS_ON + READS_ON ** 2;

/**
 * A news site in HTML and CSS, whose visitors have empty browser caches. A browser requests a part only when it has
 * the file that names it: the style sheet, the script and the first image after the page, and the font and the
 * background after the style sheet. It defers the other images until the style sheet has arrived, and lazy ones until
 * the reader scrolls.
 */
export function pagesWithParts({ seed, rate, seconds, pops = POPS }: Recipe): Load {
  const random = seededRandom(seed);
  const files = new Map<string, File>();
  const part = (path: string, file: File, afterMs = REACTION_MS): Part => {
    files.set(path, file);
    return { path, afterMs };
  };
  const binary = (path: string, type: string, afterMs?: number): Part =>
    part(path, { size: sizeOf(path, 25_000, 0.8), type }, afterMs);

  const requests = arrivals(random, rate / REQUESTS_PER_VISIT, seconds).map((at, client) => {
    const article = zipfRank(random, ARTICLES + 1, 0.9);
    const section = `/sections/${article % SECTIONS}`;
    const imageOf = (number: number) => `/images/${article}-${number}.jpg`;
    const eager = Array.from({ length: EAGER_IMAGES }, (_, number) => binary(imageOf(number), 'image/jpeg'));
    const lazy = Array.from({ length: LAZY_IMAGES }, (_, number) => imageOf(EAGER_IMAGES + number));
    const reached: Part[] = [];
    for (const path of lazy) {
      if (random.float() > READS_ON) break;
      reached.push(binary(path, 'image/jpeg', SCROLL_MS * (reached.length + 1)));
    }
    const script = binary('/site.js', 'text/javascript');
    const font = binary('/site.woff2', 'font/woff2');
    const background = binary(`${section}.png`, 'image/png');
    const rules = `@font-face { src: url(${font.path}) } body { background: url(${background.path}) }`;
    const styles = part(`${section}.css`, textFile('text/css', rules, 12_000));
    const markup = [
      `<!doctype html><link rel="stylesheet" href="${styles.path}"><script src="${script.path}"></script>`,
      ...eager.map(({ path }) => `<img src="${path}">`),
      ...lazy.map((path) => `<img loading="lazy" src="${path}">`),
    ];
    const path = `/articles/${article}.html`;
    files.set(path, textFile('text/html', markup.join('\n'), sizeOf(path, 15_000, 0.4)));
    const deferred = eager.slice(1).map((image) => ({ ...image, referrer: path }));
    const styled = { ...styles, parts: [font, background, ...deferred] };
    const parts = [styled, script, ...eager.slice(0, 1), ...reached];
    return { at, pop: below(random, pops), client, path, parts };
  });
  return { files, requests };
}

/** Pads a text to the size that a real file has after compression, with a comment that hardly shrinks in a store. */
function textFile(type: keyof typeof COMMENTS, start: string, size: number): File {
  const [open, close] = COMMENTS[type];
  const padding = bodyOf(start, { size }, 0).toString('base64').slice(start.length, size);
  const text = `${start}\n${open} ${padding} ${close}`;
  return { type, text, size: text.length };
}
