import { PresageError } from '../../../protocol/errors.ts';
import { type IndexParser, type Listed, listed } from './listing.ts';
import { type Attributes, MarkupParser } from './markup.ts';
import { absolute } from './outline.ts';

const ROOTS = new Set(['rss', 'RDF', 'feed', 'urlset', 'sitemapindex']);
/** The element of one post, page or sitemap. */
const ENTRIES = new Set(['item', 'entry', 'url', 'sitemap']);

interface Element {
  /** Without the prefix, if that is the one of the root. */
  readonly name: string;
  readonly attributes: Attributes;
  readonly base: string;
}

/** Finds the posts and enclosures of a feed (RSS 1.0 and 2.0, Atom), or the entries of a sitemap or sitemap index. */
export function feedParser(url: string): IndexParser {
  const markup = new MarkupParser({ xmlMode: true });
  const open: Element[] = [];
  let prefix: string | undefined;
  let sitemap: { loc?: string; lastmod?: string } = {};

  function opened(written: string, attributes: Attributes): void {
    const isRoot = prefix === undefined;
    prefix ??= written.slice(0, written.indexOf(':') + 1);
    const name = written.startsWith(prefix) ? written.slice(prefix.length) : written;
    if (isRoot && !ROOTS.has(name)) throw malformed('it is neither a feed nor a sitemap');
    const outer = open.at(-1)?.base ?? url;
    open.push({ name, attributes, base: absolute(attributes['xml:base'], outer)?.href ?? outer });
  }

  function closed(text: string): Listed[] {
    const element = open.pop();
    if (!element) return [];
    const { name, attributes, base } = element;
    const parent = open.at(-1)?.name ?? '';
    if (name === 'sitemap' && parent === 'sitemapindex') {
      const { loc, lastmod } = sitemap;
      sitemap = {};
      return listed(loc, base, { isIndex: true, modified: lastmod?.slice(0, 64) });
    }
    if (!ENTRIES.has(parent)) return [];
    if (parent === 'sitemap') {
      if (name === 'loc' || name === 'lastmod') sitemap[name] = text;
      return [];
    }
    if (name === 'loc') return listed(text, base);
    if (name === 'enclosure') return listed(attributes.url, base);
    const { href = text, rel = 'alternate' } = attributes;
    return name === 'link' && (rel === 'alternate' || rel === 'enclosure') ? listed(href, base) : [];
  }

  return {
    write(piece) {
      const files = markup.write(piece).flatMap((event) => {
        if (event.type === 'open') opened(event.name, event.attributes);
        return event.type === 'close' ? closed(event.text.trim()) : [];
      });
      if (markup.isTooDeep) throw malformed('its elements are nested too deeply');
      return files;
    },
    end() {
      if (prefix === undefined || open.length > 0) throw malformed('it is incomplete');
      return [];
    },
  };
}

const malformed = (why: string) => new PresageError('INPUT_MALFORMED', why);
