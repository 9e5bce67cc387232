import { hostName } from '../../../protocol/sites/key.ts';
import { firstOf } from '../semantics/fields.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import type { Attempt, Send } from './attempt.ts';

const REFERENCES = new Set(['location', 'content-location']);
/** A reference that begins with a host or with the root. The last group keeps the spelling of its path and query. */
const FROM_ROOT = /^((?:https?:)?\/\/[^/?#\\]*|(?=\/))(.*)$/is;

/** Replaces the origin's own address in Location and Content-Location with the one that the client has used. */
export const withClientLocations =
  (send: Send): Send =>
  async (attempt) => {
    const response = await send(attempt);
    if (!response.headers.some(([name]) => REFERENCES.has(name))) return response;
    const headers = response.headers.map(
      ([name, value]) => [name, REFERENCES.has(name) ? clientReference(value, attempt) : value] as const,
    );
    return { ...response, headers };
  };

/** Returns a reference as the client must see it. One to another server, or outside the base path, stays as it is. */
function clientReference(reference: string, attempt: Attempt): string {
  const { server, basePath, clientHost } = attempt;
  const [, authority, rest] = FROM_ROOT.exec(reference) ?? [];
  if (authority === undefined || rest === undefined) return reference;
  if (!rest.startsWith(basePath) || /^[^/?#]/.test(rest.slice(basePath.length))) return reference;
  const path = rest.slice(basePath.length).replace(/^(?!\/)/, '/');
  // Browsers would read a second slash as the start of a host.
  if (authority === '') return /^\/[/\\]/.test(path) ? reference : path;
  const url = URL.parse(authority, server.url);
  if (!url || !isInternal(url, attempt)) return reference;
  const isUpgrade = url.protocol === 'https:' && server.url.startsWith('http:');
  const scheme = firstOf(attempt.headers, SCHEME_FIELD) ?? 'http';
  if (isUpgrade && scheme === 'http') return `https://${hostName(clientHost)}${path}`;
  // The origin wants this very request over TLS. Through this PoP, the client would be redirected forever.
  if (isUpgrade && attempt.method === 'GET' && rest === attempt.path) return reference;
  return `${scheme}://${clientHost}${path}`;
}

function isInternal({ host, hostname, port }: URL, attempt: Attempt): boolean {
  const { clientHost, server } = attempt;
  if (host === clientHost || host === hostName(clientHost)) return false;
  const origins = attempt.origins.map((origin) => new URL(origin));
  const sentHost = attempt.host.toLowerCase();
  const names = [hostName(sentHost), server.tls?.name, ...origins.map((origin) => origin.hostname)];
  // nginx combines the name in Host with the port on which it listens.
  const isOwnPort = port === '' || origins.some((origin) => origin.port === port);
  return host === sentHost || (names.includes(hostname) && isOwnPort);
}
