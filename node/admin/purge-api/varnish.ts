import { PresageError } from '../../../protocol/core/errors.ts';
import {
  isSoft,
  type PurgeOrder,
  type RemoteRequest,
  type Selector,
  tagSelectors,
  textOf,
} from './request.ts';

/** Headers with surrogate keys, and their separators. */
const KEY_LISTS = Object.entries({
  'surrogate-key': /[ \t]/,
  'cache-tag': /,/,
  xkey: /[ \t,]/,
  'xkey-purge': /[ \t,]/,
  'xkey-softpurge': /[ \t,]/,
});
/** Headers with a regular expression that lists surrogate keys, as Drupal, FOSHttpCache and Magento send them. */
const KEY_PATTERNS = [
  'cache-tags',
  'purge-cache-tags',
  'x-cache-tags',
  'x-cache-tags-pattern',
  'x-purge-tags',
  'x-magento-tags-pattern',
];
/** Headers with a regular expression for the path. */
const PATH_PATTERNS = ['x-purge-regex', 'x-url', 'x-ban-url'];
const HOST_PATTERNS = ['x-host', 'x-ban-host'];
/** Headers that say how to read the target. */
const MODES = ['x-purge-method', 'x-vc-purge-method'];
const UNDERSTOOD = new Set([
  ...KEY_LISTS.map(([name]) => name),
  ...KEY_PATTERNS,
  ...PATH_PATTERNS,
  ...HOST_PATTERNS,
  ...MODES,
  'clear-cache',
  'fastly-soft-purge',
]);
/** Names of headers that probably select content. Those that end like `X-Purge-Key` carry a password. */
const SELECTING = /^key$|\b(?:tags?|keys|xkey|ban|purge|invalidat\w+|clear|flush|regexp?|pattern)\b/;
const PASSWORD = /-(?:key|token|secret|auth)$/;
/** Parts of expressions that only mark the ends of a key. */
const KEY_BOUNDARIES = /\(\^\|(?:,|\\s)\)|\((?:,|\\s)\|\$\)|\(,\.\+\)\?\$|\\b/g;
/** An expression without operators. Plugins do not escape dots, so these count as text. */
const LITERAL = /^(?:[^\\^$*+?()[\]{}|]|\\\W)*$/;
const ANYTHING = /^\^?\.[*+]\$?$/;

/**
 * Reads a purge as plugins send it to Varnish. Throws `RPC_PARAMS` if the request selects content in a way that a
 * purge cannot.
 *
 * @param hosts the host names of the sites that the sender means, with `*` for a site that serves any
 */
export function readVarnishPurge(request: RemoteRequest, hosts: readonly string[]): PurgeOrder {
  refuseUnknown(request);
  return { soft: isSoft(request), selectors: keySelectors(request) ?? urlSelectors(request, hosts) };
}

/** Without this check, a purge in an unknown dialect would succeed as a purge of its target, which is mostly `/`. */
function refuseUnknown({ headers }: RemoteRequest): void {
  const unknown = [...headers.keys()].find(
    (name) => SELECTING.test(name) && !PASSWORD.test(name) && !UNDERSTOOD.has(name),
  );
  if (unknown) throw refusal(`the header ${unknown} is not supported: send surrogate keys in Surrogate-Key`);
  if (!ANYTHING.test(headers.get('x-content-type') ?? '.*'))
    throw refusal('X-Content-Type: a purge cannot select by type: use a surrogate key or a prefix');
  if (Number(headers.get('content-length') ?? 0) > 0 || headers.has('transfer-encoding'))
    throw refusal('a purge with a body is not supported: send surrogate keys in Surrogate-Key');
}

/** Returns undefined if the request is not a purge by surrogate keys. */
function keySelectors(request: RemoteRequest): Selector[] | undefined {
  const { method, headers } = request;
  if (headers.has('clear-cache')) return [{ all: true }];
  const lists = KEY_LISTS.filter(([name]) => headers.has(name));
  const patterns = KEY_PATTERNS.filter((name) => headers.has(name)).map((name) => textOf(request, name));
  if (lists.length + patterns.length === 0) {
    if (method !== 'PURGEKEYS' && method !== 'PURGETAGS') return undefined;
    throw refusal(`${method} needs surrogate keys, in xkey-purge or X-Cache-Tags`);
  }
  if (patterns.some((pattern) => ANYTHING.test(pattern))) return [{ all: true }];
  return tagSelectors([
    ...lists.flatMap(([name, separator]) =>
      textOf(request, name)
        .split(separator)
        .map((key) => key.trim()),
    ),
    // Symfony's cache takes a plain list.
    ...patterns.flatMap((text) => (method === 'PURGETAGS' ? text.split(/[, ]/) : alternativesOf(text))),
  ]);
}

/** Returns the words of an expression such as `a|b` or `(^|,)(a|b)(,|$)`. */
const alternativesOf = (pattern: string): string[] =>
  pattern
    .replace(KEY_BOUNDARIES, '')
    .split(/[|, ]/)
    .map((key) => literalOf(key.replace(/^\({1,2}|\){1,2}$/g, '')));

/** A path, or all paths that start with it. */
interface Paths {
  readonly path: string;
  readonly isPrefix: boolean;
}

function urlSelectors(request: RemoteRequest, hosts: readonly string[]): Selector[] {
  const [, origin, target = ''] = /^(https?:\/\/[^/?]+)?(.*)$/is.exec(request.target) ?? [];
  const pathPattern = firstOf(request, PATH_PATTERNS);
  // Proxies also set X-Host, so it selects only together with a path.
  const hostPattern = pathPattern || request.method === 'BAN' ? firstOf(request, HOST_PATTERNS) : undefined;
  const isAnyHost = hostPattern !== undefined && ANYTHING.test(hostPattern);
  if (pathPattern && ANYTHING.test(pathPattern) && (isAnyHost || !hostPattern)) return [{ all: true }];
  if (request.method === 'BAN' && target === '/' && !pathPattern && !hostPattern)
    throw refusal('BAN / needs a header such as Cache-Tags, X-Url or X-Host; BAN /.* purges the host');
  const { path, isPrefix } = pathPattern ? pathsOfPattern(pathPattern) : pathsOfTarget(request, target);
  const on = (base: string): Selector => (isPrefix ? { prefix: base + path } : { url: base + path });
  if (!hostPattern) return [on(origin ?? originOf(request))];
  // The host is part of every key, so only a purge of the site reaches a path on hosts that nobody has listed.
  if (isAnyHost && hosts.includes('*')) return [{ all: true }];
  const names = isAnyHost ? hosts : alternativesOf(hostPattern.replace(/^\^|\$$/g, ''));
  return names.map((name) => on(`http://${name}`));
}

function pathsOfTarget(request: RemoteRequest, path: string): Paths {
  const { method, headers } = request;
  const mode = firstOf(request, MODES)?.toLowerCase();
  if (mode !== undefined && !['default', 'exact', 'regex'].includes(mode))
    throw refusal(`X-Purge-Method: ${mode.slice(0, 40)}: expected default, exact or regex`);
  // MediaWiki purges only single pages, whose titles may contain asterisks.
  const isExact = mode ? mode !== 'regex' : headers.get('user-agent')?.startsWith('MediaWiki/');
  if (isExact || method === 'URIBAN') return { path, isPrefix: false };
  if (path.includes('.*')) return pathsOfPattern(path);
  if (path.endsWith('*')) return { path: path.slice(0, -1), isPrefix: true };
  return mode === 'regex' || method === 'BAN' ? pathsOfPattern(path) : { path, isPrefix: false };
}

/** Reads an expression such as `/news/.*` or `^/about$`. */
function pathsOfPattern(pattern: string): Paths {
  if (ANYTHING.test(pattern)) return { path: '/', isPrefix: true };
  const start = pattern.replace(/^\^|(?:\.\*|\(\.\*\))\$?$/g, '');
  const isAnchored = /(?<!\\)\$$/.test(start);
  const path = literalOf(isAnchored ? start.slice(0, -1) : start);
  if (!path.startsWith('/')) throw unsupported(pattern);
  return { path, isPrefix: !isAnchored };
}

function literalOf(pattern: string): string {
  if (!LITERAL.test(pattern)) throw unsupported(pattern);
  return pattern.replace(/\\(\W)/g, '$1');
}

const firstOf = (request: RemoteRequest, names: readonly string[]): string | undefined =>
  names.map((name) => textOf(request, name)).find(Boolean);

const refusal = (reason: string) => new PresageError('RPC_PARAMS', reason);

const unsupported = (pattern: string) =>
  refusal(
    `${pattern.slice(0, 200)}: a regular expression must be a prefix such as /news/.* or names such as a|b`,
  );

/** Returns the scheme and host of the content. The port of `purge.listen` is not part of them. */
function originOf({ headers, port }: RemoteRequest): string {
  const given = headers.get('host') ?? '';
  const host = given.endsWith(`:${port}`) ? given.slice(0, given.lastIndexOf(':')) : given;
  const namesListener = host !== given && /^(?:localhost|[\d.]+|\[.*\])$/.test(host);
  if (host === '' || namesListener) throw refusal('set the Host header to the host name of the content');
  return `${host.endsWith(':443') ? 'https' : 'http'}://${host}`;
}
