import { PresageError } from '../../protocol/errors.ts';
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
  'x-purge-tags',
  'x-magento-tags-pattern',
];
/** Headers with a regular expression for the path. */
const PATH_PATTERNS = ['x-purge-regex', 'x-url'];
/** Parts of such expressions that only mark the ends of a key. */
const KEY_BOUNDARIES = /\(\^\|(?:,|\\s)\)|\((?:,|\\s)\|\$\)|\(,\.\+\)\?\$|\\b/g;
/** An expression without operators. Plugins do not escape dots, so these count as text. */
const LITERAL = /^(?:[^\\^$*+?()[\]{}|]|\\\W)*$/;

/**
 * Reads a purge as plugins send it to Varnish. Returns undefined for other requests. Throws `RPC_PARAMS` if the request
 * selects content in a way that a purge cannot.
 */
export function readVarnishPurge(request: RemoteRequest): PurgeOrder | undefined {
  if (request.method !== 'PURGE') return undefined;
  return { soft: isSoft(request), selectors: keySelectors(request) ?? [urlSelector(request)] };
}

/** Returns undefined if the request is not a purge by surrogate keys. */
function keySelectors(request: RemoteRequest): Selector[] | undefined {
  const { headers } = request;
  const lists = KEY_LISTS.filter(([name]) => headers.has(name));
  const patterns = KEY_PATTERNS.filter((name) => headers.has(name)).map((name) => textOf(request, name));
  if (lists.length + patterns.length === 0) return undefined;
  if (patterns.includes('.*')) return [{ all: true }];
  return tagSelectors([
    ...lists.flatMap(([name, separator]) =>
      textOf(request, name)
        .split(separator)
        .map((key) => key.trim()),
    ),
    ...patterns.flatMap(keysOf),
  ]);
}

/** Returns the keys of an expression such as `a|b` or `(^|,)(a|b)(,|$)`. */
const keysOf = (pattern: string): string[] =>
  pattern
    .replace(KEY_BOUNDARIES, '')
    .split(/[|, ]/)
    .map((key) => literalOf(key.replace(/^\({1,2}|\){1,2}$/g, '')));

function urlSelector(request: RemoteRequest): Selector {
  const { headers, target } = request;
  const [, origin, path = ''] = /^(https?:\/\/[^/?]+)?(.*)$/is.exec(target) ?? [];
  const pattern = PATH_PATTERNS.map((name) => textOf(request, name)).find(Boolean);
  if (pattern === '.*') return { all: true };
  const base = origin ?? originOf(request);
  if (pattern !== undefined) return patternSelector(base, pattern);
  const isPattern = headers.get('x-purge-method')?.toLowerCase() === 'regex' || path.includes('.*');
  if (path.endsWith('*') && !path.includes('.*')) return { prefix: base + path.slice(0, -1) };
  return isPattern ? patternSelector(base, path) : { url: base + path };
}

/** Reads an expression such as `/news/.*` or `^/about$`. */
function patternSelector(base: string, pattern: string): Selector {
  const start = pattern.replace(/^\^|(?:\.\*|\(\.\*\))\$?$/g, '');
  const path = literalOf(start.replace(/\$$/, ''));
  if (!path.startsWith('/')) throw unsupported(pattern);
  return start.endsWith('$') ? { url: base + path } : { prefix: base + path };
}

function literalOf(pattern: string): string {
  if (!LITERAL.test(pattern)) throw unsupported(pattern);
  return pattern.replace(/\\(\W)/g, '$1');
}

const unsupported = (pattern: string) =>
  new PresageError(
    'RPC_PARAMS',
    `${pattern.slice(0, 200)}: a regular expression must be a prefix such as /news/.* or keys such as a|b`,
  );

/** Returns the scheme and host of the content. The port of `purge.listen` is not part of them. */
function originOf({ headers, port }: RemoteRequest): string {
  const given = headers.get('host') ?? '';
  const host = given.endsWith(`:${port}`) ? given.slice(0, given.lastIndexOf(':')) : given;
  const namesListener = host !== given && /^(?:localhost|[\d.]+|\[.*\])$/.test(host);
  if (host === '' || namesListener)
    throw new PresageError('RPC_PARAMS', 'set the Host header to the host name of the content');
  return `${host.endsWith(':443') ? 'https' : 'http'}://${host}`;
}
