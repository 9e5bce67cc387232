import { membersOf } from './fields.ts';

/** Headers in which proxies state the URL that the client requested. An origin would take them for Presage's word. */
const ORIGINAL_URL = [
  'forwarded',
  'front-end-https',
  'x-forwarded-host',
  'x-forwarded-path',
  'x-forwarded-port',
  'x-forwarded-prefix',
  'x-forwarded-proto',
  'x-forwarded-scheme',
  'x-forwarded-server',
  'x-forwarded-ssl',
  'x-forwarded-uri',
  'x-host',
  'x-http-host-override',
  'x-original-host',
  'x-original-uri',
  'x-original-url',
  'x-rewrite-url',
  'x-url-scheme',
];
/** The header in which this PoP states the client's address. */
export const ADDRESS_FIELD = 'x-forwarded-for';
/** Headers in which proxies state the client's address. A client could write any address there. */
const CLIENT_ADDRESS = [
  'cf-connecting-ip',
  'cf-connecting-ipv6',
  'cf-pseudo-ipv4',
  'client-ip',
  'cloudfront-viewer-address',
  'fastly-client-ip',
  'forwarded-for',
  'remote-addr',
  'true-client-ip',
  'x-client-ip',
  'x-cluster-client-ip',
  'x-forwarded',
  ADDRESS_FIELD,
  'x-original-forwarded-for',
  'x-originating-ip',
  'x-real-ip',
  'x-remote-addr',
  'x-remote-ip',
];
/** Headers in which other CDNs state where the client is. An origin that has moved from one of them still trusts them. */
const CLIENT_LOCATION = Object.entries({
  'cf-':
    'ipcity ipcontinent ipcountry iplatitude iplongitude metro-code postal-code region region-code timezone',
  'cloudfront-viewer-':
    'asn city country country-name country-region country-region-name latitude longitude metro-code postal-code time-zone',
  'cdn-': 'requestcountrycode',
  'x-akamai-': 'edgescape',
}).flatMap(([prefix, names]) => names.split(' ').map((name) => prefix + name));
/** Headers between a PoP and the cache in front of it. */
const FRONT = ['presage-front', 'presage-key', 'presage-recall'];
/** The header that marks an audit. Unlike other requests that no client has sent, one may need all headers of a client. */
export const PURPOSE_FIELD = 'presage-purpose';
/** Request headers that the PoP replaces, or that must not reach the origin. */
const DROPPED = new Set([
  'host',
  'via',
  'expect',
  'content-length',
  ...ORIGINAL_URL,
  ...CLIENT_ADDRESS,
  ...CLIENT_LOCATION,
  ...FRONT,
  PURPOSE_FIELD,
]);
/** Headers that turn a request into one with another method. */
const METHOD_OVERRIDES = new Set(['x-http-method', 'x-http-method-override', 'x-method-override']);

/** Headers of a client that no other PoP gets. */
export const CREDENTIALS: ReadonlySet<string> = new Set(['authorization', 'cookie']);

/** Headers that make a response partial or conditional. */
export const NARROWING: ReadonlySet<string> = new Set([
  'range',
  'if-match',
  'if-none-match',
  'if-modified-since',
  'if-unmodified-since',
  'if-range',
]);

/** Headers that the cache interprets itself. */
const UNDERSTOOD = new Set([...NARROWING, 'accept-encoding', 'authorization']);
/**
 * Headers that ordinary clients send all the time, so that hardly two clients would share a response otherwise. An
 * origin that uses them must declare that with Vary or `private` (RFC 9110 §12.5.5).
 */
const COMMON = [
  ...[
    'accept',
    'accept-charset',
    'accept-language',
    'cache-control',
    'content-type',
    'cookie',
    'origin',
    'pragma',
    'referer',
  ],
  ...['user-agent', 'from', 'dnt', 'priority', 'purpose', 'save-data', 'upgrade-insecure-requests'],
  ...['sec-ch-ua*', 'sec-fetch-*', 'sec-gpc', 'sec-purpose', 'sec-speculation-tags', 'x-moz', 'x-purpose'],
  // Proxies, media players and package managers
  ...['cdn-loop', 'surrogate-capability', 'cmcd-*', 'icy-metadata', 'npm-*', 'pacote-*', 'cargo-protocol'],
  ...['docker-distribution-api-version', 'getcontentfeatures.dlna.org', 'cast-device-capabilities'],
  // aria2 and Mastodon. Neither header can name a person, unlike the Signature that may come with Date.
  ...['want-digest', 'date'],
];
/** No ordinary value of a harmless header contains markup, which an origin might copy into a page. */
const MARKUP = /<[a-z/!]/i;
/** The webviews of Android name their app in X-Requested-With. Scripts write `XMLHttpRequest` there, to get a part of a page. */
const ANDROID_APP = /^[a-z]\w*(?:\.\w+)+$/i;
/** Headers that only identify a request. */
const IDENTIFIERS = [
  'amz-sdk-*',
  'b3',
  'baggage',
  'cf-ray',
  'request-id',
  'sentry-trace',
  'traceparent',
  'tracestate',
  'x-amzn-trace-id',
  'x-b3-*',
  'x-cloud-trace-context',
  'x-correlation-id',
  'x-datadog-*',
  'x-playback-session-id',
  'x-request-id',
  'x-varnish',
];
/** Headers that keep their meaning for this connection if Connection names them. */
const FRAMING = new Set(['host', 'content-length', 'transfer-encoding']);

/**
 * Whether a header does not reach the origin. `isVerbatim` is true for a request that is passed on as it came. CGI and
 * WSGI would read `X_Forwarded_Host` as `X-Forwarded-Host`.
 */
export function isDropped(name: string, isVerbatim: boolean): boolean {
  const read = name.includes('_') ? name.replaceAll('_', '-') : name;
  return DROPPED.has(read) || (!isVerbatim && METHOD_OVERRIDES.has(read));
}

/** Returns the pattern of harmless headers for the list of a rule, if there is one. */
export type Harmless = (ofRule: readonly string[] | undefined) => RegExp;

/** Adds the list of a PoP to the usual harmless headers. A final `*` matches a prefix, and `!` makes an exception. */
export function harmlessHeaders(ofPop: readonly string[]): Harmless {
  const usual = patternWith(ofPop);
  const patterns = new WeakMap<readonly string[], RegExp>();
  return (ofRule) => {
    if (!ofRule) return usual;
    return patterns.getOrInsertComputed(ofRule, () => patternWith([...ofPop, ...ofRule]));
  };
}

function patternWith(further: readonly string[]): RegExp {
  const anyOf = (names: readonly string[]) => `(?:${names.join('|').replaceAll('*', '.*')})$`;
  const exceptions = further.filter((name) => name.startsWith('!')).map((name) => name.slice(1));
  const additions = further.filter((name) => !name.startsWith('!'));
  return new RegExp(`^(?!${anyOf(exceptions)})${anyOf([...COMMON, ...IDENTIFIERS, ...additions])}`);
}

/** Whether a forwarded header could change a response although Vary does not name it. */
export function isSuspicious(name: string, value: string, harmless: RegExp): boolean {
  // The name of an app says no more than User-Agent.
  if (name === 'x-requested-with' && ANDROID_APP.test(value)) return !harmless.test('user-agent');
  return (
    !UNDERSTOOD.has(name) &&
    ((name !== 'via' && !harmless.test(name)) || (value.includes('<') && MARKUP.test(value)))
  );
}

/** Removes the lines that Connection names. The origin does not see them, so they must not select a variant. */
export function withoutOptions(raw: readonly string[], connection: readonly string[]): readonly string[] {
  if (connection.every((line) => line === 'keep-alive' || line === 'close')) return raw;
  const named = new Set(
    membersOf(connection)
      .map((name) => name.toLowerCase())
      .filter((name) => !FRAMING.has(name)),
  );
  return raw.filter((_, at) => !named.has(raw[at & ~1]?.toLowerCase() ?? ''));
}
