import { isIPv4 } from 'node:net';
import { resolve } from 'node:path';
import { type Endpoint, parseEndpoint, printEndpoint } from './units.ts';

/** Limit of `sun_path`: 108 bytes on Linux, 104 on macOS and the BSDs, including a zero byte. */
export const SOCKET_PATH_BYTES_MAX = 103;

type Address = Endpoint | { readonly path: string };

/** An entry of `http.listen`. `secure` is absent if it has no scheme. */
export type ListenEntry = Address & { readonly secure?: boolean };

/** A listening socket that outlives its listeners. Descriptors are reused, so only the name identifies it. */
export interface KeptSocket {
  readonly fd: number;
  readonly name: string;
}

/** A TCP address or a Unix socket for HTTP clients, and whether they use TLS. */
export type ListenerSpec = Address & {
  readonly secure: boolean;
  /** The socket to use instead of binding one. */
  readonly kept?: KeptSocket | undefined;
};

interface HttpSection {
  readonly listen: readonly ListenEntry[];
  readonly tls: Readonly<Record<'certificate' | 'directory', string | undefined>>;
}

/** Parses `[http[s]://]HOST:PORT` or `[http[s]+]unix:PATH`. Returns `undefined` for `off`. */
export function parseListener(raw: unknown, base: string): ListenEntry | undefined {
  const [, unixScheme, file] = /^(?:(https?)\+)?unix:(.+)$/.exec(String(raw)) ?? [];
  if (file !== undefined) {
    const path = resolve(base, file);
    if (Buffer.byteLength(path) > SOCKET_PATH_BYTES_MAX)
      throw new Error(`expected a socket whose absolute path has at most ${SOCKET_PATH_BYTES_MAX} bytes`);
    return { path, secure: unixScheme === 'https' };
  }
  const [, scheme, address = raw] = /^(https?):\/\/(.*:\d+)\/?$/.exec(String(raw)) ?? [];
  try {
    const endpoint = parseEndpoint(address);
    return endpoint && { ...endpoint, ...(scheme && { secure: scheme === 'https' }) };
  } catch {
    throw new Error(
      'expected HOST:PORT such as "127.0.0.1:8080", "http://:80" or "https://[::1]:443", "unix:PATH", or "off"',
    );
  }
}

export function printListener(entry: ListenEntry): string {
  if ('path' in entry) return `${entry.secure ? 'https+' : ''}unix:${entry.path}`;
  if (entry.secure === undefined) return printEndpoint(entry);
  return `${entry.secure ? 'https' : 'http'}://${printEndpoint(entry)}`;
}

export const hasCertificates = ({ tls }: HttpSection): boolean =>
  (tls.certificate ?? tls.directory) !== undefined;

/** Returns all listeners. Entries without a scheme use TLS if there are certificates that no other entry uses. */
export function httpListeners(http: HttpSection): ListenerSpec[] {
  const secure = hasCertificates(http) && !http.listen.some((entry) => entry.secure);
  return http.listen.map((entry) => ({ secure, ...entry }));
}

/** Whether another server may have the certificates. */
export const mayHaveProxy = (trusted: readonly unknown[], listeners: readonly Address[]): boolean =>
  trusted.length > 0 || listeners.every((one) => !('port' in one));

export const tcpListeners = (http: HttpSection) => httpListeners(http).filter((spec) => 'port' in spec);

/** Returns the first TCP address without TLS, which a cache in front uses. */
export function plainEndpoint(http: HttpSection): Endpoint | undefined {
  const found = tcpListeners(http).find(({ secure }) => !secure);
  return found && { host: found.host, port: found.port };
}

/** Whether `[::]` must leave IPv4 to another listener on its port. */
export const isIpv6Only = ({ host, port }: Endpoint, all: readonly Address[]): boolean =>
  host === '::' &&
  port !== 0 &&
  all.some((other) => 'port' in other && other.port === port && isIPv4(other.host));

const WILDCARDS = new Set(['::', '0.0.0.0']);

/** Whether a socket on one address may keep another from binding the other. */
export function overlap(a: Address, b: Address): boolean {
  if ('path' in a || 'path' in b) return 'path' in a && 'path' in b && a.path === b.path;
  return a.port === b.port && (a.host === b.host || WILDCARDS.has(a.host) || WILDCARDS.has(b.host));
}
