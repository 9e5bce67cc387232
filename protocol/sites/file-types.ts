// What the extension of a URL suggests about its content. This is a guess, because a program can answer under any name.

export type FileTrait =
  /** An archive or a compressed file, which clients save or unpack by its name. */
  | 'archive'
  /** A browser loads it for a page, or shows it in place of one. */
  | 'asset'
  /** A bundler writes it, with a hash or a version in its URL. */
  | 'bundled'
  /** A page needs it to display its text: a script, style sheet or font. */
  | 'critical'
  /** Origins protect it from being embedded by other sites. */
  | 'embedded'
  /** A piece of fragmented MP4, and never a whole file. */
  | 'fragment'
  /** A browser requests it with its Accept for images. */
  | 'image'
  /** Lists the segments of HLS or DASH. */
  | 'manifest'
  /** Pages and style sheets commonly name it. */
  | 'part'
  | 'playlist'
  /** Programs use this extension for their pages. */
  | 'rendered'
  /** Manifests commonly name it. It may also be a whole file. */
  | 'streamed'
  /** A page, or a part of one, that origins compress. */
  | 'text';

/** Classes of content. Messages contain the index in four bits, so only append. */
export const KINDS = [
  'other',
  'page',
  'image',
  'video',
  'audio',
  'script',
  'style',
  'font',
  'archive',
  'data',
] as const;

type Kind = (typeof KINDS)[number];

/** Whether an index in `KINDS` is that of audio or video. */
export const isMediaKind = (index: number): boolean => KINDS[index] === 'video' || KINDS[index] === 'audio';

/** The kind is an input of forecasts, and PoPs exchange it. */
const TABLE: readonly (readonly [extensions: string, kind: Kind, ...traits: FileTrait[]])[] = [
  ['html htm', 'page', 'rendered', 'text'],
  ['php', 'page', 'rendered'],
  ['php0 php1 php2 php3 php4 php5 php6 php7 php8 php9 phtml phtm', 'other', 'rendered'],
  ['shtml shtm xhtml xhtm asp aspx jsp jspx jsf cfm cgi pl py do action', 'other', 'rendered'],

  ['js mjs', 'script', 'asset', 'bundled', 'critical', 'part', 'text'],
  ['wasm', 'script', 'asset', 'bundled'],
  ['css', 'style', 'asset', 'bundled', 'critical', 'part', 'text'],
  ['cjs map webmanifest rss atom', 'other', 'text'],

  ['woff woff2', 'font', 'asset', 'bundled', 'critical', 'part'],
  ['ttf', 'font', 'asset', 'critical', 'part', 'text'],
  ['otf', 'other', 'asset', 'critical', 'part', 'text'],
  ['eot pdf', 'other', 'asset'],

  ['avif gif jpg jpeg png webp', 'image', 'asset', 'embedded', 'image', 'part'],
  ['svg', 'image', 'asset', 'embedded', 'image', 'part', 'text'],
  ['ico', 'image', 'asset', 'image', 'text'],
  ['jxl', 'other', 'image'],
  ['xbm', 'image'],

  ['mp4 webm', 'video', 'asset', 'embedded'],
  ['mpg mpeg mov avi mkv', 'video'],
  ['mp3', 'audio', 'asset', 'embedded'],
  ['ogg', 'audio', 'asset'],
  ['wav au flac opus', 'audio'],

  ['m3u8', 'video', 'manifest', 'playlist'],
  ['mpd', 'other', 'manifest', 'playlist'],
  ['m3u', 'other', 'playlist'],
  ['m4s', 'video', 'fragment', 'streamed'],
  ['cmfa cmfv', 'other', 'fragment', 'streamed'],
  ['m4f fmp4 cmft', 'other', 'fragment'],
  ['ts m4v', 'video', 'streamed'],
  ['m4a aac', 'audio', 'streamed'],
  ['vtt', 'other', 'streamed'],

  ['zip gz tgz xz zst deb rpm iso', 'archive', 'archive'],
  ['7z bgz bz2 emz gzip lz4 lzma rar svgz tar taz tbz2 txz', 'other', 'archive'],
  ['apk conda crate gem jar nupkg whl', 'other', 'archive'],
  ['appimage bin dmg exe glb img msi pak pkg qcow2', 'other'],
  ['xml', 'data', 'text'],
  ['json txt csv', 'data'],
];

const TYPES = new Map(
  TABLE.flatMap(([extensions, kind, ...traits]) =>
    extensions.split(' ').map((extension) => [extension, { kind, traits }] as const),
  ),
);

/** Returns the extension of a path, key or URL in lower case, if it has one. The query does not count. */
function extensionOf(url: string): string | undefined {
  const query = url.indexOf('?');
  const path = query < 0 ? url : url.slice(0, query);
  const dot = path.lastIndexOf('.');
  return dot > path.lastIndexOf('/') ? path.slice(dot + 1).toLowerCase() : undefined;
}

export function fileKindOf(url: string): Kind {
  const extension = extensionOf(url);
  return extension === undefined ? 'page' : (TYPES.get(extension)?.kind ?? 'other');
}

export const hasFileTrait = (url: string, trait: FileTrait): boolean =>
  TYPES.get(extensionOf(url) ?? '')?.traits.includes(trait) ?? false;

/** Returns the source of a regular expression for a dot and any extension with this trait, in lower case. */
export const extensionPattern = (trait: FileTrait): string =>
  `\\.(?:${[...TYPES].flatMap(([extension, { traits }]) => (traits.includes(trait) ? extension : [])).join('|')})`;

const ANY_EXTENSION = /^[^?#]*\/[^/?#]*(\.[a-z][a-z\d]{0,11})(?:[?#]|$)/i;

/** Whether a key has an extension, known or not, that programs do not use for their pages. */
export function namesFile(key: string): boolean {
  const extension = ANY_EXTENSION.exec(key)?.[1];
  return extension !== undefined && !hasFileTrait(extension, 'rendered');
}

/** Whether a path or key has a known extension that neither pages nor APIs use. Unlike `namesFile`, not `/users/j.doe`. */
export function namesStaticFile(url: string): boolean {
  const type = TYPES.get(extensionOf(url) ?? '');
  return type !== undefined && type.kind !== 'data' && !type.traits.includes('rendered');
}
