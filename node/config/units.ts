import { isIP } from 'node:net';
import { parseSize } from '../../protocol/core/sizes.ts';

export { parseDuration, parseOffset, printDuration } from '../../protocol/core/durations.ts';
export { parseSize, printSize } from '../../protocol/core/sizes.ts';

/**
 * Parsers and formatters of sizes, rates, durations and endpoints. Parsers throw a plain `Error` with the expected
 * format; `config.ts` adds the key, value and error code.
 */

export interface Endpoint {
  /** IP address or host name, without brackets. */
  readonly host: string;
  /** 0 lets the system choose. */
  readonly port: number;
}

const HOST_NAME = /^(?=.{1,253}$)[a-z0-9_]([a-z0-9_-]{0,62})(\.[a-z0-9_]([a-z0-9_-]{0,62}))*\.?$/i;

/** Parses a rate such as `50MiB/s` into bytes per second. */
export function parseRate(raw: unknown): number {
  const text = String(raw).trim();
  if (typeof raw === 'string' && !/\/s$/i.test(text) && !/^\d+$/.test(text)) {
    throw new Error('expected a rate such as "50MiB/s"');
  }
  try {
    return parseSize(typeof raw === 'string' ? text.replace(/\/s$/i, '') : raw);
  } catch {
    throw new Error('expected a rate such as "50MiB/s"');
  }
}

/** Parses `HOST:PORT`, `[IPV6]:PORT` or `:PORT` (all addresses). Returns `undefined` for `off` or empty text. */
export function parseEndpoint(raw: unknown): Endpoint | undefined {
  const text = String(raw).trim();
  if (raw === false || text === '' || text.toLowerCase() === 'off') return undefined;
  const [, bracketed, plain, digits] = /^(?:\[([^\]]+)\]|([^:[\]]*)):(\d{1,5})$/.exec(text) ?? [];
  const port = Number(digits);
  const host = bracketed ?? (plain === '' ? '::' : plain);
  const valid =
    host !== undefined && port <= 65_535 && (bracketed === undefined ? isName(host) : isIP(bracketed) === 6);
  if (!valid) {
    throw new Error('expected HOST:PORT such as "127.0.0.1:8080", "[::]:8080" or ":8080", or "off"');
  }
  return { host, port };
}

/** Whether the host is a loopback address or `localhost`. */
export const isLoopback = ({ host }: Endpoint): boolean =>
  host === 'localhost' || host === '::1' || /^127(\.\d{1,3}){3}$/.test(host);

const isName = (host: string) =>
  host === '::' || isIP(host) === 4 || (HOST_NAME.test(host) && !/^[\d.]+$/.test(host));

export const printEndpoint = (endpoint: Endpoint | undefined): string =>
  endpoint === undefined
    ? 'off'
    : `${endpoint.host.includes(':') ? `[${endpoint.host}]` : endpoint.host}:${endpoint.port}`;
