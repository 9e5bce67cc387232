import { PresageError } from '../../../protocol/core/errors.ts';
import { checkReadings } from '../../../protocol/sites/ambiguous-paths.ts';
import {
  type EffectiveRules,
  effectiveRulesOf,
  originTargetOf,
  withoutQuery,
} from '../../../protocol/sites/effective-rules.ts';
import { presetOf, withFolder } from '../../../protocol/sites/folders.ts';
import { escapeBytes, hostName, requestedTarget, VERBATIM } from '../../../protocol/sites/key.ts';
import { pathBeforeRewrite } from '../../../protocol/sites/rewrites.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { HUB_PRESET } from '../semantics/hub-paths.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import { type Attempt, isRepeatable, type Send, withField } from './attempt.ts';

type Translation = (value: string, attempt: Attempt) => string;

/** A reference that begins with a host or with the root. The last group keeps the spelling of its path and query. */
export const FROM_ROOT = /^((?:https?:)?\/\/[^/?#\\]*|(?=\/))(.*)$/is;

const LINKED = /((?:^|,)\s*<)([^<>]*)/g;
const withCookiePath = within(/(;\s*path=)(\/[^;\s]*)/gi, cookiePath);

/** The headers that send a client to a URL. */
const OF_LOCATIONS = new Map<string, Translation>([
  ['location', clientReference],
  ['content-location', clientReference],
  ['refresh', within(/^([\d.]+\s*[;,]\s*(?:url\s*=\s*)?['"]?)([^'"]+)/i, clientReference)],
]);
/** Further headers with paths. A link may name the origin on purpose, for example as canonical, so its host stays. */
const OF_PATHS = new Map<string, Translation>([
  ...OF_LOCATIONS,
  ['link', within(LINKED, withClientPath)],
  // Browsers accept a `__Host-` cookie only with the path `/`.
  ['set-cookie', (value, attempt) => (/^\s*__host-/i.test(value) ? value : withCookiePath(value, attempt))],
]);
/** A registry or a hub links to the next page of a list, and some do so with their own host. */
const OF_REGISTRIES = new Map<string, Translation>([...OF_PATHS, ['link', within(LINKED, clientReference)]]);

/** Translates the URLs in headers between the client's address and paths, and those of the origin. */
export const withClientLocations =
  (send: Send): Send =>
  (attempt) => {
    const { interim } = attempt;
    const addressed = isRepeatable(attempt) ? attempt : withOriginDestination(attempt);
    const sent: Attempt =
      interim && movesPaths(attempt)
        ? { ...addressed, interim: (status, hints) => interim(status, translated(hints, attempt)) }
        : addressed;
    return send(sent).then((response) => {
      const headers = translated(response.headers, attempt);
      return headers === response.headers ? response : { ...response, headers };
    });
  };

function translated(headers: Fields, attempt: Attempt): Fields {
  const translations = translationsFor(attempt);
  return headers.some(([name]) => translations.has(name))
    ? headers.map(([name, value]) => [name, translations.get(name)?.(value, attempt) ?? value])
    : headers;
}

/** Whether the origin has other paths than the client. */
const movesPaths = ({ basePath, settings }: Attempt): boolean =>
  basePath !== '' || settings.rewrite !== undefined || settings.folder !== undefined;

function translationsFor(attempt: Attempt): ReadonlyMap<string, Translation> {
  const { site, settings } = attempt;
  if (settings.originAuth?.kind === 'registry' || presetOf(site, settings) === HUB_PRESET)
    return OF_REGISTRIES;
  return movesPaths(attempt) ? OF_PATHS : OF_LOCATIONS;
}

/** Applies a translation to the second group of a pattern. */
function within(pattern: RegExp, translate: Translation): Translation {
  return (value, attempt) =>
    value.replace(pattern, (_, before: string, part: string) => before + translate(part, attempt));
}

/** Returns a reference as the client must see it. One to another server, or outside the base path, stays as it is. */
function clientReference(reference: string, attempt: Attempt): string {
  const { server, clientHost } = attempt;
  const [, authority, rest = ''] = FROM_ROOT.exec(reference) ?? [];
  const above = authority === undefined && attempt.settings.folder && targetAbove(reference, attempt);
  if (above) return clientReference(above, attempt);
  // A path outside the base path would lead the client into another folder, so name the origin.
  if (authority === '' && attempt.settings.folder && clientTarget(rest, clientHost, attempt) === undefined)
    return server.url + rest;
  const url = authority ? URL.parse(authority, server.url) : null;
  if (!url || !isInternal(url, attempt)) return withClientPath(reference, attempt);
  const path = clientTarget(rest, clientHost, attempt);
  if (path === undefined) return reference;
  const isUpgrade = url.protocol === 'https:' && server.url.startsWith('http:');
  const scheme = firstOf(attempt.headers, SCHEME_FIELD) ?? 'http';
  if (isUpgrade && scheme === 'http') return `https://${hostName(clientHost)}${path}`;
  // Keep a redirect of this very request to TLS as it is. Rewritten to this PoP, it would loop forever.
  if (isUpgrade && attempt.method === 'GET' && rest === attempt.path) return reference;
  return `${scheme}://${clientHost}${path}`;
}

/** Returns the target at the origin of a relative reference that climbs above the base path, as a client would above the folder. */
export function targetAbove(reference: string, { path, basePath }: Attempt): string | undefined {
  const [start = ''] = reference.split(/[?#]/, 1);
  const steps = (/^(?:\.\.?\/)+/.exec(`${start}/`)?.[0] ?? '').split('../').length - 1;
  if (steps <= withoutQuery(path).slice(basePath.length).split('/').length - 2) return undefined;
  const url = URL.parse(escapeBytes(start), `http://origin${path}`);
  return url ? url.pathname + reference.slice(start.length) : undefined;
}

/** Translates the path of a reference that has no host, or one of the site. */
function withClientPath(reference: string, attempt: Attempt): string {
  const { site, server, clientHost } = attempt;
  const [, authority, rest = ''] = FROM_ROOT.exec(reference) ?? [];
  if (authority === undefined || !movesPaths(attempt)) return reference;
  if (authority === '') {
    const path = clientTarget(rest, clientHost, attempt);
    // Never return a path that starts with two slashes, which browsers would read as a host.
    return path === undefined || /^\/[/\\]/.test(path) ? reference : path;
  }
  const url = URL.parse(authority, server.url);
  if (!url || !isOfSite(url, attempt)) return reference;
  const path = clientTarget(rest, url.host, attempt);
  return path !== undefined && hasSameOrigin(effectiveRulesOf(site, url.host, path), attempt)
    ? authority + path
    : reference;
}

/** Undoes the base path, `rewrite` and the folder. Returns `undefined` for a target outside the base path. */
function clientTarget(
  target: string,
  host: string,
  { site, basePath, settings }: Attempt,
): string | undefined {
  if (!target.startsWith(basePath) || /^[^/?#]/.test(target.slice(basePath.length))) return undefined;
  const inner = target.slice(basePath.length).replace(/^(?!\/)/, '/');
  const path = withoutQuery(inner);
  const original = pathBeforeRewrite(site, host, settings, path);
  return original ? original + inner.slice(path.length) : withFolder(settings.folder, inner);
}

/** The path of a cookie is a folder, with or without its final slash. */
function cookiePath(path: string, attempt: Attempt): string {
  // A cookie for the whole origin is one for the whole site, but not for other folders.
  if (path === '/') return attempt.settings.folder?.path ?? path;
  if (path.endsWith('/')) return withClientPath(path, attempt);
  return withClientPath(`${path}/`, attempt).replace(/(?<=.)\/$/, '');
}

/**
 * Addresses the Destination of WebDAV as the request itself is addressed. Throws `HTTP_MALFORMED` if its path could leave
 * the base path, or belongs to another origin (RFC 4918 §9.8.5).
 */
function withOriginDestination(attempt: Attempt): Attempt {
  const { site, server, host, clientHost, basePath } = attempt;
  const destination = firstOf(attempt.headers, 'destination');
  if (destination === undefined || (attempt.method !== 'COPY' && attempt.method !== 'MOVE')) return attempt;
  const [, authority = '', rest = destination] = FROM_ROOT.exec(destination) ?? [];
  const url = authority ? URL.parse(authority, server.url) : null;
  const start =
    url && host !== clientHost && isOfSite(url, attempt)
      ? `${new URL(server.url).protocol}//${host}`
      : authority;
  const { rewrite, folder } = effectiveRulesOf(site, clientHost, rest).settings;
  if (!movesPaths(attempt) && !rewrite && !folder)
    return start === authority ? attempt : withField(attempt, 'destination', start + rest);
  // Translate the path whatever its host, because some servers ignore the host.
  const { path, verbatim } = requestedTarget(clientHost, escapeBytes(rest), VERBATIM);
  checkReadings(site, clientHost, path, { method: attempt.method, query: '', address: '', raw: [] });
  const effectiveRules = effectiveRulesOf(site, clientHost, path);
  if (!hasSameOrigin(effectiveRules, attempt))
    throw new PresageError('HTTP_MALFORMED', 'Destination belongs to another origin', { status: 502 });
  if (effectiveRules.settings.rewrite && effectiveRules.rewritten === undefined)
    throw new PresageError('HTTP_MALFORMED', 'the rewritten Destination has a dot segment');
  return withField(attempt, 'destination', start + basePath + originTargetOf(effectiveRules, verbatim));
}

const hasSameOrigin = ({ settings }: EffectiveRules, attempt: Attempt): boolean =>
  attempt.origins.includes(settings.origin?.[0] ?? attempt.site.origin) &&
  settings.folder?.path === attempt.settings.folder?.path;

/** Whether a URL has the client's host, or another one that the site names in full. */
export function isOfSite({ hostname, port }: URL, { site, clientHost }: Attempt): boolean {
  const isSamePort = port === '' || clientHost.endsWith(`:${port}`);
  return isSamePort && (hostname === hostName(clientHost) || site.hosts.includes(hostname));
}

/** Whether a URL names the origin in a way that only PoPs can use. */
export function isInternal({ host, hostname, port }: URL, attempt: Attempt): boolean {
  const { clientHost, server } = attempt;
  if (host === clientHost || host === hostName(clientHost)) return false;
  const origins = attempt.origins.map((origin) => new URL(origin));
  const sentHost = attempt.host.toLowerCase();
  const names = [hostName(sentHost), server.tls?.name, ...origins.map((origin) => origin.hostname)];
  // Accept any origin's port with these names, because nginx combines the name in Host with its listening port.
  const isOwnPort = port === '' || origins.some((origin) => origin.port === port);
  return host === sentHost || (names.includes(hostname) && isOwnPort);
}
