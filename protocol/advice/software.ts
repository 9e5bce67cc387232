/** Returns the first value of a response header, by its name in lower case. */
export type FieldReader = (name: string) => string | undefined;

type Sign = (path: string, field: FieldReader, userAgent: string) => boolean;

const isType = (field: FieldReader, type: RegExp): boolean => type.test(field('content-type') ?? '');
/** Some sites answer every path with their page, also those that scanners try. */
const isPage = (field: FieldReader): boolean => isType(field, /^text\/html/i);

/** How a successful response reveals the software for which a preset is made. The first match counts. */
const SIGNS = {
  wordpress: (path, field) =>
    isPage(field) ? (field('link') ?? '').includes('api.w.org') : /\/wp-(content|includes)\//.test(path),
  apt: (path, field) =>
    !isPage(field) &&
    (/\.u?deb$|\/by-hash\//.test(path) || (path.includes('/dists/') && /Release|Packages/.test(path))),
  npm: (path, field, agent) =>
    (path.includes('/-/') && path.endsWith('.tgz')) ||
    (/^(p?npm|yarn)\//.test(agent) && isType(field, /json/)),
  hls: (path, field) => /\.(m3u8|mpd|m4s)$/.test(path) || isType(field, /^video\/mp2t/i),
  static: (_path, field) => field('last-modified') !== undefined && field('set-cookie') === undefined,
} as const satisfies Record<string, Sign>;

/** The name of a preset. */
export type Software = keyof typeof SIGNS;

const SOFTWARE = Object.keys(SIGNS) as Software[];

export const softwareOf = (path: string, field: FieldReader, userAgent: string): Software | undefined =>
  SOFTWARE.find((name) => SIGNS[name](path, field, userAgent));
