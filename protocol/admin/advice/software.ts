import { hasFileTrait } from '../../sites/file-types.ts';

/** Returns the lines of a response header, joined by line feeds. Its name is in lower case. */
export type FieldReader = (name: string) => string | undefined;

/** The parts of a request and its response that reveal the software of a site. */
export interface Seen {
  /** Without the query. */
  readonly path: string;
  readonly method: string;
  readonly status: number;
  readonly hasAuthorization: boolean;
  readonly userAgent: string;
  readonly field: FieldReader;
}

type Sign = (seen: Seen) => boolean;

const isType = (field: FieldReader, type: RegExp): boolean => type.test(field('content-type') ?? '');
/** Some sites answer every path with their page, also those that scanners try. */
const isPage = (field: FieldReader): boolean => isType(field, /^text\/html/i);
const variesByCookie = (field: FieldReader): boolean => /\bcookie\b/i.test(field('vary') ?? '');

/** How a successful response reveals the software for which a preset is made. The first match counts. */
const SIGNS = {
  wordpress: ({ path, field }) =>
    isPage(field) ? (field('link') ?? '').includes('api.w.org') : /\/wp-(content|includes)\//.test(path),
  apt: ({ path, field }) =>
    !isPage(field) &&
    (/\.u?deb$|\/by-hash\//.test(path) || (path.includes('/dists/') && /Release|Packages/.test(path))),
  npm: ({ path, field, userAgent }) =>
    (path.includes('/-/') && path.endsWith('.tgz')) ||
    (/^(p?npm|yarn)\//.test(userAgent) && isType(field, /json/)),
  pypi: ({ path, userAgent }) =>
    /^(pip|uv|poetry|pdm)\//i.test(userAgent) || /\.whl(\.metadata)?$/.test(path),
  maven: ({ path, userAgent }) =>
    /^(apache-maven|gradle|coursier)\//i.test(userAgent) ||
    /(\/maven-metadata\.xml|\.pom)(\.\w+)?$|\.jar\.sha1$/.test(path),
  rpm: ({ path, field }) => !isPage(field) && /\.d?rpm$|\/repodata\//.test(path),
  conda: ({ path, field }) =>
    !isPage(field) &&
    /\.conda$|repodata(\.json|_shards)|\/(noarch|(linux|osx|win)-\w+)\/[^/]+\.tar\.bz2$/.test(path),
  cargo: ({ path, userAgent }) => /^cargo[ /]/.test(userAgent) || path.endsWith('.crate'),
  go: ({ path, field }) => !isPage(field) && /\/@v\/|\/@latest$/.test(path),
  // An exported site has the same paths, but not the headers of the server.
  nextjs: ({ path, field }) =>
    (path.includes('/_next/static/') && /immutable/.test(field('cache-control') ?? '')) ||
    field('x-nextjs-cache') !== undefined ||
    field('x-powered-by') === 'Next.js' ||
    /next-router-/i.test(field('vary') ?? ''),
  hls: ({ path, field }) => /\.(m3u8|mpd|m4s)$/.test(path) || isType(field, /^video\/mp2t/i),
  static: ({ field }) => field('last-modified') !== undefined,
} as const satisfies Record<string, Sign>;

/** The name of a preset. */
export type Software = keyof typeof SIGNS;

const SOFTWARE = Object.keys(SIGNS) as Software[];

export const softwareOf = (seen: Seen): Software | undefined => SOFTWARE.find((name) => SIGNS[name](seen));

const SERVICE_WORKER = /(\bsw(\.min)?|worker)\.js$/i;
/** Files of pip, conda, cargo, dnf, Go and Maven that have their version in their name, and never change under it. */
const PACKAGES = [
  /-\d[^/]*\.(whl|conda|crate|rpm)$/,
  /\/@v\/v\d[^/]*\.(zip|mod)$/,
  /\/([^/]+)\/(\d[^/]*)(?<!SNAPSHOT)\/\1-\2[^/]*\.(jar|pom)$/,
];
const INDEX =
  /\/(repomd\.xml|maven-metadata\.xml|APKINDEX|@v\/|@latest$)|repodata\.json|specs\.4\.8|\.(zsync|narinfo)$/;
const PACKAGE_CLIENT =
  /^(pip|uv|poetry|conda|(micro)?mamba|apache-maven|gradle|cargo|libdnf|helm|bundler|(lib)?ostree|flatpak|pacman|pkg)\b/i;
/** Length of a path that is searched for a package, so that no path makes that slow. */
const SEARCHED_MAX = 256;

const isPackage = (path: string): boolean =>
  path.length <= SEARCHED_MAX && PACKAGES.some((pattern) => pattern.test(path));

/** A kind of content for which a rule can be safe. Data that programs read is none: it may have to match other data. */
export type SoftwareKind = 'asset' | 'package' | 'page';

export function kindOf({ path, field }: Seen): SoftwareKind | undefined {
  if (variesByCookie(field)) return undefined;
  if (hasFileTrait(path, 'asset')) return isPage(field) || SERVICE_WORKER.test(path) ? undefined : 'asset';
  if (isPage(field)) return 'page';
  return isPackage(path) ? 'package' : undefined;
}

/** Whether a response is neither a page nor data, which a login may change without changing their length. */
export const isFile = ({ path, field }: Seen): boolean =>
  /\.\w+$/.test(path) && !isType(field, /html|json|\/xml/i);

const READS = new Set(['GET', 'HEAD', 'OPTIONS']);
/** Statuses with which a web server refuses the writes of scanners. */
const UNSUPPORTED = new Set([404, 405, 501]);

/** How a single response shows that a site is more than files for browsers. */
const TRAITS = {
  sessions: ({ field }) => field('set-cookie') !== undefined || variesByCookie(field),
  // Web servers also refuse scanners with 403, but not for an image.
  secrets: ({ path, field, status, hasAuthorization }) =>
    hasAuthorization ||
    status === 401 ||
    (status === 403 && hasFileTrait(path, 'asset')) ||
    /private|no-store/i.test(field('cache-control') ?? ''),
  writes: ({ method, status }) => !READS.has(method) && !UNSUPPORTED.has(status),
  generated: ({ field, status }) =>
    status === 200 && isPage(field) && (field('last-modified') ?? field('etag')) === undefined,
  /** A repository other than those of apt and npm. */
  repository: ({ path, status, userAgent }) =>
    status < 400 && (PACKAGE_CLIENT.test(userAgent) || INDEX.test(path) || isPackage(path)),
} as const satisfies Record<string, Sign>;

export type Trait = keyof typeof TRAITS;

export const TRAIT_NAMES = Object.keys(TRAITS) as readonly Trait[];

export const reveals = (seen: Seen, trait: Trait): boolean => TRAITS[trait](seen);
