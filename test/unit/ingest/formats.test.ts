import { Readable } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { LogAccount } from '../../../node/ingest/logs/account.ts';
import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { type LogFormat, readLog } from '../../../node/ingest/logs/log-reader.ts';

const TIME = '17/May/2015:10:05:03 +0000';
const ISO = '2015-05-17T10:05:03Z';
const ENTRY = {
  at: Date.parse(ISO),
  client: '192.0.2.7',
  method: 'GET',
  host: 'a.example',
  url: '/a?b=1',
  status: 200,
  bytes: 5,
};

async function read(text: string, format: LogFormat = 'auto'): Promise<unknown[]> {
  const found: unknown[] = [];
  const malformed = (_: number, reason: string) => found.push(reason);
  for await (const batch of readLog(Readable.from([Buffer.from(text)]), { format, malformed }))
    found.push(...batch);
  return found;
}

const nginx = (peer: string, more: string) =>
  `a.example ${peer} - - [${TIME}] "GET /a?b=1 HTTP/1.1" 200 5 "-" "a \\" PASS b" ${more}`;
const bunny = (cache: string) =>
  `${cache}|200|${ENTRY.at}|5|390|192.0.2.7|-|https://a.example/a?b=1|WA|curl/8|322b|DE`;
const lanCache = (cache: string) =>
  `[steam] 192.0.2.7 / - - - [${TIME}] "GET /a?b=1 HTTP/1.1" 200 5 "-" "Valve/Steam" "${cache}" "a.example" "-"`;
const azure = (cacheStatus: string, isReceivedFromClient = true) =>
  JSON.stringify({
    time: '2015-05-17T10:05:03.0000000Z',
    category: 'FrontDoorAccessLog',
    properties: {
      httpMethod: 'GET',
      requestUri: 'https://a.example:443/a?b=1',
      responseBytes: '5',
      clientIp: '192.0.2.7',
      httpStatusCode: '200',
      cacheStatus,
      isReceivedFromClient,
    },
  });
const fastly = (state: string, isEdge = true) =>
  `<134>${ISO} cache-fra1 logs[62]: { "timestamp": "2015-05-17T10:05:03+0000", "client_ip": "192.0.2.7", "host": "a.example", ` +
  `"url": "/a?b=1", "request_method": "GET", "response_state": "${state}", "response_status": 200, ` +
  `"response_body_size": 5, "fastly_is_edge": ${isEdge} }`;

describe('A log', () => {
  it.each([
    [
      'nginx behind a balancer',
      (cache: string) => nginx('10.0.0.1', `"192.0.2.7, 10.0.0.9" ${cache}`),
      'BYPASS',
    ],
    ['Bunny', bunny, 'BYPASS'],
    ['LanCache', lanCache, 'BYPASS'],
    ['Azure Front Door', azure, 'PRIVATE_NOSTORE'],
    ['Azure, with the values of X-Cache,', azure, 'CONFIG_NOCACHE'],
    ['Fastly', fastly, 'HITPASS'],
  ])('of %s is detected, with the requests that bypassed the cache', async (_, line, bypass) => {
    expect(await read(`${line('HIT')}\n${line(bypass)}`)).toEqual([ENTRY, { ...ENTRY, route: 'bypass' }]);
  });

  it('causes a warning with a cache result whose meaning is unknown', async () => {
    const account = new LogAccount();
    for (const entry of await read(['TCP_REMOTE_HIT', 'SKIPPED', 'N/A'].map((one) => azure(one)).join('\n')))
      account.use(entry as LogEntry);
    expect(account.report().warnings).toEqual([expect.stringContaining('count as cacheable: SKIPPED.')]);
  });

  const akamai = {
    reqTimeSec: `${ENTRY.at / 1000}`,
    cliIP: ENTRY.client,
    reqHost: 'a.example',
    statusCode: '200',
    bytes: '5',
  };
  it.each([
    ['Akamai', JSON.stringify({ ...akamai, reqPath: 'a', queryStr: 'b=1' }), 'auto', ENTRY],
    ['a mapping', JSON.stringify({ ...akamai, to: 'a.example/a?b=1' }), 'url=to', ENTRY],
    [
      'apt-cacher-ng',
      `${ENTRY.at / 1000}|O|5|192.0.2.7|debrep/pool/a.deb`,
      '$msec|O|$bytes_sent|$remote_addr|$uri',
      { ...ENTRY, host: '', status: 0, url: '/debrep/pool/a.deb' },
    ],
    [
      'a tunnel',
      JSON.stringify({ ...akamai, to: 'a.example:443' }),
      'url=to',
      expect.stringContaining('no valid URL'),
    ],
  ])('of %s gets the first slash of a path, if it has one', async (_, line, format, expected) => {
    expect(await read(line, format as LogFormat)).toEqual([expected]);
  });

  it('of Akamai tells which requests were not cacheable', async () => {
    const rows = ['1', '0'].map((cacheable) => ({
      ...akamai,
      reqPath: 'a?b=1',
      cacheStatus: '0',
      cacheable,
    }));
    const table = [Object.keys(rows[0]!), ...rows.map(Object.values)].join('\n');
    for (const text of [rows.map((row) => JSON.stringify(row)).join('\n'), table])
      expect(await read(text)).toEqual([ENTRY, { ...ENTRY, route: 'bypass' }]);
  });

  const nexus = (numbers: string, thread = ' [qtp17-42]') =>
    `192.0.2.7 - jane doe [${TIME}] "GET /a?b=1 HTTP/1.1" 200 ${numbers} "Apache-Maven/3.9 (Java 21)"${thread}`;
  it.each<[LogFormat, string]>([
    ['auto', nexus('- 5 31')],
    ['auto', nexus('0 5 31')],
    ['auto', `nexus-1  | ${nexus('- 5 31')}`],
    ['auto', nexus('5 31')],
    ['auto', nexus('5 31', '')],
    // Apache with two further numbers
    ['auto', nexus('5 700 31', '')],
    ['nexus', nexus('- 5 31', '')],
    ['nexus', `nexus-1  | ${nexus('5 31')}`],
  ])('like that of Nexus has the size of the response with the format %s: %s', async (format, line) => {
    expect(await read(line, format)).toEqual([{ ...ENTRY, host: '' }]);
  });

  it.each([
    [`${ISO}|5e1f0c2a|192.0.2.7|anonymous|GET|/libs/a.jar|200|-1|5|31|Gradle/8.5 (a|b)`, 5],
    [`${ISO}||192.0.2.7|ci|GET|libs/a.jar|200|0|-1|31|`, 0],
    ['20150517100503|31|REQUEST|192.0.2.7|anonymous|GET|/libs/a.jar|HTTP/1.1|200|5', 5],
  ])('of Artifactory has the URL that clients request: %s', async (line, bytes) => {
    for (const format of ['auto', 'artifactory'] as const)
      expect(await read(line, format)).toEqual([
        { ...ENTRY, host: '', url: '/artifactory/libs/a.jar', bytes },
      ]);
  });

  it('of the requests that Artifactory itself sends is no demand', async () => {
    const line = `${ISO}|5e1f0c2a|central|ci|GET|https://a.example/a.jar|200|0|5|31`;
    expect(await read(line)).toEqual(['not in a known log format']);
  });

  it('marks the requests at a shield, which would count twice', async () => {
    expect(await read(`${azure('MISS', false)}\n${fastly('MISS', false)}`)).toEqual(
      Array(2).fill({ ...ENTRY, route: 'shield' }),
    );
  });

  it('of Azure may be wrapped in records', async () => {
    expect(await read(`{"records": [${azure('HIT')}, ${azure('HIT')}]}\n`.repeat(2))).toEqual(
      Array(4).fill(ENTRY),
    );
  });

  it.each(['"-"', '"10.0.0.5"', '"198.51.100.1:8080"', '"0.003"'])(
    'keeps its public client before %s',
    async (field) => {
      expect(await read(nginx('192.0.2.7', field))).toEqual([ENTRY]);
    },
  );
});

describe('A format of the operator', () => {
  it.each<[LogFormat, string]>([
    [
      '$time_local $http_x_forwarded_for $request $host $status $body_bytes_sent',
      `${TIME} 192.0.2.7, 10.0.0.1 GET /a?b=1 HTTP/1.1 a.example 200 5`,
    ],
    [
      `log_format main escape=json '$msec\\t"$http_user_agent" $remote_addr '\n  '$scheme://$host$uri$is_args$args $status $bytes_sent';`,
      `${ENTRY.at / 1000}\t"a\\" b" 192.0.2.7 https://a.example/a?b=1 200 5`,
    ],
    [
      'time=when,client=host,url=req.to,bytes=out',
      JSON.stringify({
        when: ISO,
        time: 0.2,
        host: '192.0.2.7',
        req: { to: 'http://a.example/a?b=1' },
        status: 200,
        out: 5,
      }),
    ],
    [
      'time=Zeit, client=Kunde, url=Ziel',
      `Zeit;Kunde;Ziel;status;size\n${ISO};192.0.2.7;http://a.example/a?b=1;200;5`,
    ],
  ])('reads %s', async (format, text) => expect(await read(text, format)).toEqual([ENTRY]));

  it.each<[LogFormat, string]>([
    ['$time_local $remote_addr $uri$is_args$args $status', `${TIME} ::1 /a- 200`],
    ['$time_local $remote_addr:$remote_port $uri $request_time$pipe', `${TIME} ::1:4711 /a 0.000.`],
    [`log_format a '$time_local ' # the client's part\n $remote_addr,$uri;`, `${TIME} ::1,/a`],
  ])('reads what nginx writes for %s', async (format, text) =>
    expect(await read(text, format)).toMatchObject([{ client: '::1', url: '/a' }]),
  );

  it('says what it lacks, or where a line differs', async () => {
    await expect(read('', '$time_local $request')).rejects.toThrow('has no client');
    await expect(read('', '$msec$remote_addr $request')).rejects.toThrow('the end of $msec');
    await expect(read('', 'ip=a')).rejects.toThrow('ip=a: expected FIELD=NAME');
    expect(await read('1|2', '$msec|$remote_addr|$request')).toEqual(['no "|" after $remote_addr']);
    expect(await read('{"a": 1}', 'time=b')).toEqual(['no field called b; fields for --format: a']);
  });
});

describe('Values that are judged by their shape', () => {
  const json = (fields: object) =>
    JSON.stringify({
      time: ISO,
      remote_addr: '192.0.2.7',
      host: 'a.example',
      status: 200,
      response_bytes: 5,
      ...fields,
    });
  const manager = (upstream: string, sent: string) =>
    `[${TIME}] ${upstream}200 - GET https a.example "/a?b=1" [Client 192.0.2.7] [Length 5] [Gzip -] ${sent}"curl" "-"`;
  const haproxy = (peer: string, captured: string) =>
    `${peer}:4000 [17/May/2015:10:05:03.000] in web/a 0/0/1/1/2 200 5 - - ---- 1/1/0/0/0 0/0 {${captured}} "GET /a?b=1 HTTP/1.1"`;

  it.each([
    json({ request: 'GET', request_path: '/a?b=1' }),
    json({ request: '7f3a', uri: '/a', args: 'b=1' }),
    json({ url: 'a.example', path: '/a?b=1', status: 'HIT', status_code: 200 }),
    json({ url: '/a?b=1', time: 0.012, timestamp: ISO, bytes: '5 B' }),
    manager('- 200 ', '[Sent-to 10.0.0.2] '),
    manager('MISS 502, 200 ', '[Sent-to app] '),
    manager('', ''),
    haproxy('10.0.0.1', 'a.example|192.0.2.7, 10.0.0.9'),
    haproxy('192.0.2.7', '192.168.0.4|a.example'),
    '[2015-05-17T10:05:03.000Z] "GET /a?b=1 HTTP/1.1" 200 - 0 5 2 1 "192.0.2.7" "curl/8" "cc21d9b0" "a.example" "10.0.2.1:80"',
  ])('reads %s', async (line) => expect(await read(line)).toEqual([ENTRY]));

  it('lists the fields of a refused line', async () => {
    expect(await read('{"when":1,"req":{"target":"/"}}')).toEqual([
      'no URL; fields for --format: when, req.target',
    ]);
  });
});
