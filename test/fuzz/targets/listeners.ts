import type { IncomingMessage } from 'node:http';
import * as packets from 'dns-packet';
import { parseDictionary, parseItem, parseList } from 'structured-headers';
import { Query } from '../../../node/dns/answers/query.ts';
import { parseZoneFile } from '../../../node/dns/zones/file.ts';
import { EdgeRequest } from '../../../node/http/admission/request.ts';
import { cacheControlOf } from '../../../node/http/semantics/cache-control.ts';
import { cachePolicyOf, whyNotStored } from '../../../node/http/semantics/cache-policy.ts';
import { parseDate } from '../../../node/http/semantics/date.ts';
import { Directives } from '../../../node/http/semantics/directives.ts';
import { endToEnd, type Fields, trailingFields } from '../../../node/http/semantics/fields.ts';
import { initialAge } from '../../../node/http/semantics/freshness.ts';
import {
  evaluate,
  freshenedFields,
  ifRangeMatches,
  parseTags,
} from '../../../node/http/semantics/validators.ts';
import { variantOf, varyNames } from '../../../node/http/semantics/vary.ts';
import { areStorable } from '../../../protocol/core/wire/http-metadata.ts';
import { canonicalHost, canonicalTarget } from '../../../protocol/sites/key.ts';
import { checkSignature, signatureClaim, signatureQuery } from '../../../protocol/sites/signed-url.ts';
import { checkToken, mintToken } from '../../../protocol/sites/token.ts';
import { STALE_HOST } from '../../sim/cluster/operator.ts';
import { createWorld, query, subnet } from '../../unit/dns/world.ts';
import { deliver } from '../cluster.ts';
import { serve } from '../serve.ts';
import { bytesOf, mustHold, type Shape, type Target, textOf } from '../target.ts';
import { checkedRanges } from './ranges.ts';

const NOW = 1_800_000_000_000;
const text: Shape = 'text';

const world = createWorld();
const names = [
  'cdn.example',
  'WWW.cdn.example',
  'alias2.cdn.example',
  'long.cdn.example',
  'x.wild.cdn.example',
];
const queries = names.flatMap((name, index) => [
  query(name, ['A', 'AAAA', 'TXT', 'ANY', 'SOA'][index]!),
  query(name, 'A', {
    edns: {
      size: 4096,
      dnssecOk: true,
      options: [subnet(1, 24, [198, 51, 100]), [10, new Uint8Array(8)], [3, new Uint8Array(0)]],
    },
  }),
]);

function answered(transport: 'udp' | 'tcp') {
  return (input: Uint8Array): unknown => {
    const before = Buffer.from(input);
    const answer = world.raw(input, '203.0.113.5', transport);
    mustHold(before.equals(input), 'the query was changed');
    if (!answer) return 'dropped';
    mustHold(answer.length <= (transport === 'udp' ? 1_232 : 65_535), 'the response is too long');
    const decoded = packets.decode(Buffer.from(answer));
    mustHold(decoded.id === before.readUInt16BE(0), 'the response has the wrong id');
    return `rcode ${answer[3]! & 15}`;
  };
}

/** Splits header lines into `[name, value, …]`, as Node does. */
function linesIn(input: Uint8Array): string[] {
  return textOf(input)
    .split('\n')
    .flatMap((line) => {
      const colon = line.indexOf(':');
      return colon <= 0 ? [] : [line.slice(0, colon), line.slice(colon + 1).trim()];
    });
}
const lowered = (raw: readonly string[]): Fields => endToEnd(raw);

const keys = [{ id: 'k1', secret: new Uint8Array(32).fill(4) }];
const rule = { dropParameters: ['utm_*', 'sid'], sortParameters: true, ignoreQuery: false };

/** Runs every parser that the edge applies to a request head, and lets a PoP serve the request. */
async function requestRead(input: Uint8Array): Promise<string> {
  const [start = '', ...rest] = textOf(input).split('\n');
  const [method = '', url = ''] = start.split(' ');
  const rawHeaders = linesIn(bytesOf(rest.join('\n')));
  const message = { rawHeaders, method, url, httpVersionMajor: 1, socket: {} } as unknown as IncomingMessage;
  const request = new EdgeRequest(message);
  const host = canonicalHost(request.host, 80);
  const target = canonicalTarget(host, request.target, rule);
  const again = canonicalTarget(host, target.path, rule);
  mustHold(again.key === target.key, `canonicalization is not idempotent: ${target.key} ${again.key}`);
  const { conditions, directives } = request;
  const stored: Fields = [
    ['etag', '"a"'],
    ['last-modified', 'Sun, 06 Nov 1994 08:49:37 GMT'],
  ];
  evaluate(conditions, 200, stored, NOW);
  ifRangeMatches(conditions.ifRange, stored, NOW);
  for (const name of ['max-age', 'max-stale', 'min-fresh']) directives.seconds(name);
  const ranges = checkedRanges(request.range ?? '', 1_000);
  variantOf(['accept-encoding', 'accept-language', 'cookie'], request.lines);
  const claim = signatureClaim(request.target);
  if (typeof claim === 'object') checkSignature(claim, keys, host, target.path, NOW / 1000);
  const headers = lowered(rawHeaders)
    .filter(([name]) => name !== 'host')
    .flat();
  await deliver(({ victim }) =>
    victim.request({ method, host: STALE_HOST, path: request.target, headers, address: '127.0.0.1' }),
  );
  return `${request.method.slice(0, 4)} ${ranges?.length}`;
}

/** Runs every parser that the edge applies to the head of an origin response, and serves it from the store. */
async function responseRead(input: Uint8Array): Promise<string> {
  const headers = lowered(linesIn(input));
  const request = { hasAuthorization: false, directives: Directives.NONE, lines: () => [] };
  const heuristic = { fraction: 0.1, maxSeconds: 3_600 };
  const policy = cachePolicyOf({ status: 200, headers }, { heuristic, sharesCookies: false }, NOW);
  if (!whyNotStored(request, policy))
    mustHold(policy.lifetimeMs >= 0 && Number.isFinite(policy.lifetimeMs), 'invalid freshness lifetime');
  mustHold(initialAge(headers, NOW - 5, NOW) >= 0, 'a negative age');
  varyNames(headers);
  trailingFields(Object.fromEntries(headers));
  const update = freshenedFields(headers, [['etag', '"b"']]);
  mustHold(update.length <= headers.length + 1, 'freshening added too many headers');
  if (!policy.refusal && areStorable(headers)) await serve({ status: 200, headers });
  return policy.refusal ?? 'stored';
}

function structured(input: Uint8Array): unknown {
  const value = textOf(input);
  cacheControlOf([['cdn-cache-control', value]]);
  parseTags(value);
  parseDate(value, NOW);
  for (const parse of [parseDictionary, parseList, parseItem]) {
    try {
      parse(value);
    } catch (error) {
      // The library throws its own error on malformed input, which its callers catch.
      mustHold(error instanceof Error && !(error instanceof RangeError), 'the parser crashed');
    }
  }
  return undefined;
}

const minted = mintToken(keys[0]!, { site: 'shop', expires: NOW / 1000 + 60, paths: ['/a/'] });
const zone = `$ORIGIN cdn.example.
$TTL 1h
@ IN SOA ns1 hostmaster ( 1 7200 3600
  1209600 300 ) ; comment
@ NS ns1
ns1 A 192.0.2.1
www 300 IN AAAA 2001:db8::1
txt TXT "a \\"quoted\\" text" more
_sip._tcp SRV 10 20 5060 sip.example.
@ CAA 0 issue "ca.example"
@ HTTPS 1 . alpn=h2,h3 ipv4hint=192.0.2.1
mx MX 10 mail
`;

const zoneQueries = Object.entries({
  '': 'ANY',
  'www.': 'AAAA',
  'txt.': 'TXT',
  '_sip._tcp.': 'SRV',
  'mx.': 'MX',
  'none.': 'A',
}).map(([label, type]) => query(`${label}cdn.example`, type));

/** DNS queries, zone files, HTTP messages and tokens. */
export const listenerTargets: readonly Target[] = [
  {
    name: 'dns-query',
    share: 4,
    shape: 'bytes',
    seeds: queries,
    run: (input) => `${new Query().parse(input)}`,
  },
  { name: 'dns-udp', share: 4, shape: 'bytes', seeds: queries, maxBytes: 1_500, run: answered('udp') },
  { name: 'dns-tcp', share: 4, shape: 'bytes', seeds: queries, maxBytes: 65_535, run: answered('tcp') },
  {
    name: 'zone-file',
    shape: text,
    seeds: [bytesOf(zone)],
    maxBytes: 64 * 1024,
    words: [
      '$ORIGIN',
      '$TTL',
      '$INCLUDE',
      ' IN ',
      ' TXT ',
      ' HTTPS ',
      ' SVCB ',
      '1w2d',
      '\\065',
      '"',
      '( ',
      ' )',
      '@',
    ],
    run: (input) => {
      const records = parseZoneFile(input, 'cdn.example');
      const served = createWorld({ zones: [{ name: 'cdn.example', records }] });
      for (const asked of zoneQueries) mustHold(served.raw(asked) !== undefined, 'a query gets no response');
    },
  },
  {
    name: 'http-request',
    share: 2,
    shape: text,
    run: requestRead,
    maxBytes: 16 * 1024,
    seeds: [
      'GET /a/b/../c%2Fd?utm_x=1&b=2&a=%41 HTTP/1.1\nHost: shop.example:80\nAccept-Language: de, en;q=0.5\nRange: bytes=0-9,20-29,-5',
      'GET http://shop.example/x?q HTTP/1.1\nHost: other\nCache-Control: no-cache, max-age="5", max-stale\nIf-None-Match: W/"a", "b"\nIf-Modified-Since: Sunday, 06-Nov-94 08:49:37 GMT',
      `GET /a/${signatureQuery(keys[0]!, 'shop.example', { prefix: '/a/' }, NOW / 1000)} HTTP/1.1\nhost: shop.example\nif-range: "a"`,
      'HEAD / HTTP/1.1\nHost: [2001:db8::1]:8080\nVia: 1.1 a, 1.1 b\nPragma: no-cache\nAccept-Encoding: gzip;q=0, br, *',
    ].map(bytesOf),
    words: [
      'bytes=',
      'q=0.',
      'presage-signature=',
      'presage-prefix=%2F',
      '/./',
      '/../',
      '%2e%2e',
      '%5C',
      '\nHost: ',
      '*/*',
    ],
  },
  {
    name: 'http-response',
    share: 2,
    shape: text,
    run: responseRead,
    maxBytes: 16 * 1024,
    seeds: [
      'Cache-Control: max-age=60, private="set-cookie, x", stale-if-error=5\nAge: 5\nDate: Sun, 06 Nov 1994 08:49:37 GMT\nVary: Accept, *',
      'CDN-Cache-Control: max-age=5, no-cache="a"\nExpires: Sun Nov  6 08:49:37 1994\nConnection: x-a, close\nX-A: 1\nETag: "x"',
      'cache-control: no-cache, must-understand, s-maxage=x\nset-cookie: a=b\nlast-modified: Sun, 06 Nov 1994 08:49:37 GMT',
    ].map(bytesOf),
    words: [
      'max-age=',
      's-maxage',
      'no-store',
      'must-understand',
      'immutable',
      ', ',
      '="',
      '\nCache-Control: ',
      '\nVary: ',
    ],
  },
  {
    name: 'structured-field',
    share: 3,
    shape: text,
    run: structured,
    maxBytes: 8_192,
    seeds: [
      'max-age=60, a;b=1, (1 2);c',
      '"text", :AQI=:, ?1, @1659578233, %"f%c3%bc"',
      'W/"a", "b"',
      'params=("a" "b+c" "d&e" "%c3%a9"), key-order',
      'params, except=("id"), key-order=?0',
    ].map(bytesOf),
    words: [':AA==:', '?0', '?1', '(', ')', ';a', '1.5', '@1', '%"', '*a/b'],
  },
  {
    name: 'bearer-token',
    share: 3,
    shape: text,
    seeds: [bytesOf(minted)],
    words: ['eyJ', '.', '==', 'bnVsbA'],
    run: (input) => checkToken(textOf(input), keys, 'shop', '/a/b', NOW / 1000),
  },
];
