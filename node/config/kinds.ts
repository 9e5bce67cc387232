import { isIP } from 'node:net';
import { resolve } from 'node:path';
import { HARMLESS_ENTRY } from '../../protocol/cluster/charter/rule-settings.ts';
import { isRegionId, type RegionId } from '../../protocol/core/ids.ts';
import { FRONT_KINDS } from '../../protocol/purge/invalidation/fronts.ts';
import { type DiskSpec, parseDisks, printDisks } from './disks.ts';
import { parseListener, printListener } from './listeners.ts';
import {
  type Endpoint,
  parseDuration,
  parseEndpoint,
  parseOffset,
  parseRate,
  parseSize,
  printDuration,
  printEndpoint,
  printSize,
} from './units.ts';

/** A type of configuration value, with its parser and formatter. */
export interface Kind<T> {
  /** Name of the value in `--help`. */
  readonly placeholder: string;
  /** Whether the flag may be given several times and the variable is a comma-separated list. */
  readonly list?: boolean;
  /** Parses text or a TOML value, resolving paths against `base`. Throws an `Error` with the expected format. */
  parse(raw: unknown, base: string): T;
  print(value: T): string;
}

const MULTIADDR = /^\/(ip4|ip6|dns|dns4|dns6|dnsaddr)\/[^/\s]+\/tcp\/\d{1,5}(\/[^\s/]+)*$/;
const ZONE = /^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.?$/;
const NAME = /^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$/i;

const kind = <T>(placeholder: string, parse: Kind<T>['parse'], print: (value: T) => string): Kind<T> => ({
  placeholder,
  parse,
  print,
});

const text = (raw: unknown): string => {
  if (typeof raw !== 'string' || raw.trim() === '') throw new Error('expected a non-empty string');
  return raw.trim();
};

function parsePosition(raw: unknown): readonly [latitude: number, longitude: number] {
  const [, north, east] = /^(-?[\d.]+), *(-?[\d.]+)$/.exec(String(raw).trim())?.map(Number) ?? [];
  if (north === undefined || east === undefined || !(Math.abs(north) <= 90 && Math.abs(east) <= 180))
    throw new Error('expected degrees north and east, such as "40.7,-74.0"');
  return [north, east];
}

const plain = (value: unknown) => String(value ?? '');

const parseRegion = (raw: unknown): RegionId => {
  const value = text(raw);
  if (!isRegionId(value)) throw new Error('expected 1 to 32 characters of a-z, 0-9 and -');
  return value;
};

const matching = (pattern: RegExp, expected: string) => (raw: unknown) => {
  const value = text(raw);
  if (!pattern.test(value)) throw new Error(expected);
  return value;
};

const parseName = matching(NAME, 'expected 1 to 63 letters, digits, dots and hyphens');

/** An entry of a site's `hosts`. */
export const SITE_HOST = /^(?:\*|[a-z0-9._-]{1,253})$/;
const parseHost = matching(/^[\w.:[\]$-]{1,253}$/, 'expected a host name such as origin.example.net');

function checkedUrl(raw: unknown, protocols: RegExp, expected: string): string {
  const value = text(raw);
  const url = URL.parse(value);
  if (!url || !protocols.test(url.protocol) || url.search !== '' || url.hash !== '')
    throw new Error(`expected ${expected}, without query`);
  if (url.username !== '' || url.password !== '') throw new Error('expected a URL without user and password');
  return value;
}

const parseUrl = (raw: unknown): string =>
  checkedUrl(raw, /^https?:$/, 'a base URL such as "https://origin.example.net"')
    .replace(/^https?:/i, (scheme) => scheme.toLowerCase())
    .replace(/\/+$/, '');

function parseProxy(raw: unknown): string {
  const example = 'a URL such as "http://proxy.example.net:3128"';
  if (String(raw).includes('@'))
    throw new Error(`expected ${example}; put USER:PASSWORD into the file of proxy.secret`);
  const url = new URL(checkedUrl(raw, /^https?:$/, example));
  if (url.pathname !== '/') throw new Error(`expected ${example}, without a path`);
  return url.origin;
}

const parseWebSocket = (raw: unknown): string =>
  checkedUrl(raw, /^wss?:$/, 'a URL such as "wss://jetstream2.us-east.bsky.network/subscribe"');

const parseCidr = (raw: unknown): string => {
  const [value = '', address = '', length = 0] = /^([\da-f.:]+)(?:\/(\d{1,3}))?$/i.exec(text(raw)) ?? [];
  if (isIP(address) === 0 || Number(length) > (isIP(address) === 4 ? 32 : 128))
    throw new Error('expected an address, or a network such as "10.0.0.0/8"');
  return value;
};

/** Returns the kind of a list: an array in TOML, a repeated flag, or comma-separated text. */
const listOf = (placeholder: string, item: (raw: unknown) => string): Kind<readonly string[]> => ({
  placeholder,
  list: true,
  parse: (raw) => itemsOf(raw).map(item),
  print: (value) => value.join(','),
});

/** Returns the kind of a list of addresses, for example one for IPv4 and one for IPv6. "off" is the empty list. */
const addressesOf = <T>(
  parse: Kind<T | undefined>['parse'],
  print: (address: T) => string,
): Kind<readonly T[]> => ({
  placeholder: 'HOST:PORT',
  list: true,
  parse: (raw, base) => itemsOf(raw).flatMap((part) => parse(part, base) ?? []),
  print: (value) => value.map(print).join(',') || 'off',
});

const split = (raw: unknown): unknown[] =>
  typeof raw === 'string'
    ? raw
        .split(',')
        .map((part) => part.trim())
        .filter((part) => part !== '')
    : [raw];
const itemsOf = (raw: unknown): unknown[] => [raw].flat().flatMap(split);

const parseDomain = (raw: unknown): string =>
  matching(
    ZONE,
    'expected a domain name such as "cdn.example.net"',
  )(String(raw).toLowerCase()).replace(/\.$/, '');

function parseException(raw: unknown): string {
  const entry = text(raw).toLowerCase();
  if (/^[\d./]+$|:.*:/.test(entry)) return parseCidr(entry.replace(/^\[(.*)\]$/, '$1'));
  if (ZONE.test(entry.replace(/^\*?\./, ''))) return entry.replace(/\.$/, '');
  throw new Error(
    'expected a host such as "origin.internal" or "*.example.net", or a network such as "10.0.0.0/8"',
  );
}

const number = (expected: string, valid: (value: number) => boolean): Kind<number> =>
  kind(
    'NUMBER',
    (raw) => {
      const value = typeof raw === 'string' && raw.trim() !== '' ? Number(raw) : raw;
      if (typeof value !== 'number' || !Number.isFinite(value) || !valid(value)) {
        throw new Error(`expected ${expected}`);
      }
      return value;
    },
    plain,
  );

const oneOf = <const T extends string>(...choices: readonly T[]): Kind<T> =>
  kind(
    choices.join('|'),
    (raw) => {
      const found = choices.find((choice) => choice === String(raw).trim());
      if (found === undefined) throw new Error(`expected one of ${choices.join(', ')}`);
      return found;
    },
    plain,
  );

export const KINDS = {
  name: kind('NAME', parseName, plain),
  host: kind('HOST', parseHost, plain),
  region: kind<RegionId>('REGION', parseRegion, plain),
  url: kind<string>('URL', parseUrl, plain),
  urls: listOf('URL', parseUrl),
  webSocket: kind<string>('URL', parseWebSocket, plain),
  proxy: kind<string>('URL', parseProxy, plain),
  exceptions: listOf('HOST', parseException),
  secret: kind<string>(
    'NAME',
    matching(
      /^\w[\w.-]{0,63}$/,
      'expected the name of a file in secrets.directory, such as "proxy", and not the secret itself',
    ),
    plain,
  ),
  path: kind<string>('PATH', (raw, base) => resolve(base, text(raw)), plain),
  endpoint: kind<Endpoint | undefined>('HOST:PORT', parseEndpoint, printEndpoint),
  endpoints: addressesOf<Endpoint>(parseEndpoint, printEndpoint),
  listeners: addressesOf(parseListener, printListener),
  disks: {
    ...kind<readonly DiskSpec[]>('PATH=SIZE', (raw, base) => parseDisks(itemsOf(raw), base), printDisks),
    list: true,
  },
  size: kind('SIZE', parseSize, printSize),
  rate: kind('RATE', parseRate, (value: number) => `${printSize(value)}/s`),
  duration: kind('DURATION', parseDuration, printDuration),
  offset: kind('DURATION', parseOffset, printDuration),
  multiaddrs: listOf(
    'MULTIADDR',
    matching(MULTIADDR, 'expected a multiaddress such as "/ip4/192.0.2.1/tcp/7400/p2p/12D3KooW…"'),
  ),
  zone: kind('ZONE', parseDomain, plain),
  zones: listOf('ZONE', parseDomain),
  domains: listOf('NAME', parseDomain),
  hosts: listOf(
    'NAME',
    matching(SITE_HOST, 'expected a host name in lower case without scheme and port, or "*"'),
  ),
  addresses: listOf('IP', (raw) => {
    if (isIP(text(raw)) === 0) throw new Error('expected an IP address such as "192.0.2.10"');
    return text(raw);
  }),
  networks: listOf('CIDR', parseCidr),
  headers: listOf('HEADER', (raw) =>
    matching(
      HARMLESS_ENTRY,
      'expected a header name such as "x-api-key", a prefix such as "x-app-*", or an exception such as "!cookie"',
    )(raw).toLowerCase(),
  ),
  count: number('a whole number', (value) => Number.isSafeInteger(value) && value >= 0),
  positive: number('a whole number above 0', (value) => Number.isSafeInteger(value) && value > 0),
  share: number('a number from 0 to 1', (value) => value >= 0 && value <= 1),
  speed: number('a number above 0 and at most 100000', (value) => value > 0 && value <= 100_000),
  objects: number(
    'a whole number from 1000 to 200000000',
    (value) => Number.isInteger(value) && value >= 1_000 && value <= 200_000_000,
  ),
  workers: number(
    'a whole number from 1 to 64',
    (value) => Number.isInteger(value) && value >= 1 && value <= 64,
  ),
  logFormat: oneOf('off', 'combined', 'json'),
  logClient: oneOf('address', 'network'),
  level: oneOf('debug', 'info', 'warn', 'error'),
  front: oneOf(...FRONT_KINDS),
  toggle: oneOf('on', 'off'),
  clientAddress: oneOf('on', 'passed', 'off'),
  audience: oneOf('public', 'subscribers'),
  check: oneOf('auto', 'off', 'tcp', 'http', 'https'),
  position: kind('LAT,LON', parsePosition, plain),
} as const;
