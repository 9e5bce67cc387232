import * as v from 'valibot';
import { jsonParser } from './json.ts';
import { byLines, type IndexParser, type Listed, listed, malformed, noIndex } from './listing.ts';
import { type Attributes, MarkupParser } from './markup.ts';
import { absolute } from './outline.ts';

const ROOTS = new Set(['rss', 'RDF', 'feed', 'urlset', 'sitemapindex']);
/** The element of one post, page or sitemap, after its parent. */
const ENTRIES = new Set([
  'channel item',
  'rss item',
  'RDF item',
  'feed entry',
  'urlset url',
  'sitemapindex sitemap',
]);
const ATOM = 'http://www.w3.org/2005/Atom';
const RSS_1 = 'http://purl.org/rss/1.0/';
const COMPLETE_URL = /^https?:\/\//i;
const WITHOUT_LINKS = 'none of its entries has a link';

interface Element {
  /** Without a prefix in the namespace of the root or of RSS, with `atom:` in that of Atom, and otherwise with `other:`. */
  readonly name: string;
  /** The namespace of each prefix. */
  readonly namespaces: ReadonlyMap<string, string>;
  readonly attributes: Attributes;
  readonly base: string;
  readonly isEntry: boolean;
}

/** The fields so far of the entry that is being read. */
interface Entry {
  hasLink?: boolean;
  /** The URL of a sitemap, or the fallback for the link of a post. */
  reference?: string;
  modified?: string;
}

/** Finds the posts and enclosures of a feed (RSS 1.0 and 2.0, Atom), or the entries of a sitemap or sitemap index. */
export function feedParser(url: string): IndexParser {
  const markup = new MarkupParser({ xmlMode: true });
  const open: Element[] = [];
  let rootNamespace: string | undefined;
  let entry: Entry = {};
  let hasEntries = false;
  let hasFiles = false;

  function opened(written: string, attributes: Attributes): void {
    const isRoot = rootNamespace === undefined;
    const namespaces = namespacesOf(attributes, open.at(-1)?.namespaces);
    const [, prefix = '', local = ''] = /^(?:([^:]*):)?(.*)$/s.exec(written) ?? [];
    // A prefix that nothing declares stands for itself.
    const namespace = namespaces.get(prefix) ?? (prefix === 'atom' ? ATOM : prefix);
    rootNamespace ??= namespace;
    const isOwn = namespace === rootNamespace || (prefix === '' && namespace !== ATOM) || namespace === RSS_1;
    const name = isOwn ? local : `${namespace === ATOM ? 'atom' : 'other'}:${local}`;
    if (isRoot && !ROOTS.has(name)) throw noIndex('it is neither a feed nor a sitemap');
    const outer = open.at(-1)?.base ?? url;
    const isEntry = ENTRIES.has(`${open.at(-1)?.name} ${name}`);
    if (isEntry) entry = {};
    hasEntries ||= isEntry;
    open.push({
      name,
      namespaces,
      attributes,
      isEntry,
      base: absolute(attributes['xml:base'], outer)?.href ?? outer,
    });
  }

  function closed(text: string): Listed[] {
    const element = open.pop();
    if (!element) return [];
    const { name, attributes, base, isEntry } = element;
    if (isEntry && name === 'sitemap')
      return listed(entry.reference, base, { isIndex: true, modified: entry.modified });
    if (isEntry) return entry.hasLink ? [] : listed(entry.reference ?? attributes['rdf:about'], base);
    if (!open.at(-1)?.isEntry) return [];
    const isPermalink =
      name === 'guid' && attributes.isPermaLink?.toLowerCase() !== 'false' && COMPLETE_URL.test(text);
    if (name === 'loc' || isPermalink) entry.reference = text;
    if (name === 'lastmod') entry.modified = text.slice(0, 64);
    if (name === 'enclosure') return listed(attributes.url, base);
    const { href = text, rel = 'alternate' } = attributes;
    if (name !== 'link' && name !== 'atom:link') return [];
    entry.hasLink ||= rel === 'alternate' && href !== '';
    return rel === 'alternate' || rel === 'enclosure' ? listed(href, base) : [];
  }

  return {
    write(piece) {
      const files = markup.write(piece).flatMap((event) => {
        if (event.type === 'open') opened(event.name, event.attributes);
        return event.type === 'close' ? closed(event.text.trim()) : [];
      });
      if (markup.isTooDeep) throw malformed('its elements are nested too deeply');
      hasFiles ||= files.length > 0;
      return files;
    },
    end() {
      if (rootNamespace === undefined || open.length > 0) throw malformed('it is incomplete');
      if (hasEntries && !hasFiles) throw malformed(WITHOUT_LINKS);
      return [];
    },
  };
}

/** Maximum number of prefixes that count, because each element that declares one copies them. */
const PREFIXES_MAX = 64;

function namespacesOf(
  attributes: Attributes,
  outer: Element['namespaces'] = new Map(),
): Element['namespaces'] {
  const declared = Object.entries(attributes).flatMap(([name, value = '']) =>
    name === 'xmlns' || name.startsWith('xmlns:') ? [[name.slice('xmlns:'.length), value] as const] : [],
  );
  return declared.length === 0 ? outer : new Map([...outer, ...declared].slice(-PREFIXES_MAX));
}

const optionalText = v.fallback(v.optional(v.string()), undefined);
const JSON_ITEM = v.object({
  id: optionalText,
  url: optionalText,
  attachments: v.fallback(v.array(v.object({ url: optionalText })), []),
});

/** Finds the posts and attachments of a JSON Feed. */
export function jsonFeedParser(url: string): IndexParser {
  let isFeed = false;
  let hasEntries = false;
  let hasFiles = false;
  const json = jsonParser(['$.version', '$.items.*'], (value, [field]) => {
    isFeed ||= field === 'version' && typeof value === 'string' && value.includes('jsonfeed.org/');
    const { success, output: item } = v.safeParse(JSON_ITEM, value);
    if (!success) return [];
    const link = item.url ?? (COMPLETE_URL.test(item.id ?? '') ? item.id : undefined);
    const files = [link, ...item.attachments.map((file) => file.url)].flatMap((one) => listed(one, url));
    hasEntries = true;
    hasFiles ||= files.length > 0;
    return files;
  });
  return {
    write: json.write,
    end() {
      if (!isFeed) throw noIndex('it is no JSON Feed');
      if (hasEntries && !hasFiles) throw malformed(WITHOUT_LINKS);
      return json.end();
    },
  };
}

/** Finds the pages of a sitemap that has one complete URL in each line. */
export function textSitemapParser(url: string): IndexParser {
  const { write, end } = byLines((line) => (COMPLETE_URL.test(line.trim()) ? listed(line, url) : []));
  return { write: (piece) => write(piece.replaceAll('\r', '\n')), end };
}
