import { Readable } from 'node:stream';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { parseCombined } from '../../../node/ingest/logs/formats/combined.ts';
import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { parseJsonLine } from '../../../node/ingest/logs/formats/json-lines.ts';
import { type ReadLogOptions, readLog, readLogFile } from '../../../node/ingest/logs/log-reader.ts';
import { payloadOf } from '../../../node/ingest/logs/syslog.ts';

const AT = Date.UTC(2015, 4, 17, 10, 5, 3);
const LINE =
  '83.149.9.216 - - [17/May/2015:10:05:03 +0000] "GET /a.png?x=1 HTTP/1.1" 200 203023 "http://b.example/" "Mozilla/5.0 (X)"';

const ROW = {
  note: { text: '"}\\' },
  at: AT,
  client: '192.0.2.9',
  url: 'http://h/a?b',
  status: 200,
  bytes: 12,
};

async function* pieces(bytes: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}

async function read(bytes: Uint8Array | string, options: ReadLogOptions = {}, size = 7) {
  const malformed: [number, string][] = [];
  const found: LogEntry[] = [];
  const source = pieces(typeof bytes === 'string' ? Buffer.from(bytes) : bytes, size);
  for await (const batch of readLog(source, {
    ...options,
    malformed: (line, reason) => malformed.push([line, reason]),
  })) {
    found.push(...batch);
  }
  return { found, malformed };
}

describe('parseCombined', () => {
  it('parses the combined format of Apache and nginx', () => {
    expect(parseCombined(LINE, 'www.example')).toEqual({
      at: AT,
      client: '83.149.9.216',
      method: 'GET',
      url: '/a.png?x=1',
      host: 'www.example',
      status: 200,
      bytes: 203023,
      referer: 'http://b.example/',
    });
  });

  it.each([
    ['the common format', LINE.slice(0, LINE.indexOf(' "http')), { url: '/a.png?x=1', bytes: 203023 }],
    ['a virtual host in front', `Shop.example:443 ${LINE}`, { host: 'shop.example', client: '83.149.9.216' }],
    ['a user with a space', LINE.replace('- - [', '- jane doe ['), { client: '83.149.9.216', host: '' }],
    [
      'a user with brackets',
      LINE.replace('- - [', 'id a [b] 10.0.0.1 ['),
      { client: '83.149.9.216', host: '' },
    ],
    [
      'an address as virtual host',
      `10.0.0.1 ${LINE.replace('- [', 'a b [')}`,
      { client: '83.149.9.216', host: '10.0.0.1' },
    ],
    ['a list of forwarded addresses', `203.0.113.7, ${LINE}`, { client: '203.0.113.7', host: '' }],
    ['a fraction of a second', LINE.replace(':03 ', ':03.123 '), { at: AT + 123 }],
    ['escaped UTF-8', LINE.replace('a.png', 'caf\\xc3\\xa9é\\t'), { url: '/caf%C3%A9%C3%A9%09?x=1' }],
    ['another time zone', LINE.replace('+0000', '-0330'), { at: AT + 3.5 * 3_600_000 }],
    ['a response without a body', LINE.replace(' 203023 ', ' - '), { bytes: 0 }],
    ['IPv6', LINE.replace('83.149.9.216', '2001:db8::1'), { client: '2001:db8::1' }],
    ['escaped quotes', LINE.replace('/a.png', '/a\\"b'), { url: '/a"b?x=1' }],
    ['escaped bytes', LINE.replace('/a.png', '/a\\x20b'), { url: '/a%20b?x=1' }],
    ['spaces in the target', LINE.replace('/a.png', '/a b'), { url: '/a%20b?x=1' }],
    [
      'an absolute target',
      LINE.replace('/a.png', 'http://Other.example:80/c'),
      { host: 'other.example', url: '/c?x=1' },
    ],
    ['HTTP/0.9', LINE.replace(' HTTP/1.1', ''), { url: '/a.png?x=1' }],
    ['a fragment', LINE.replace('x=1', 'x=1#top'), { url: '/a.png?x=1' }],
    ['a truncated user agent', LINE.slice(0, -3), { status: 200 }],
  ])('understands %s', (_what, line, expected) => {
    expect(parseCombined(line, '')).toMatchObject(expected);
  });

  it.each([
    ['', 'not a combined log line'],
    ['\u0000\u0001', 'not a combined log line'],
    [LINE.replace('May', 'Mai'), 'no valid time'],
    [LINE.replace('17/May', '31/Feb'), 'no valid time'],
    [LINE.replace('203023', '20k'), 'no status after the request'],
    [`May 17 10:05:03 edge nginx: ${LINE}`, 'not a combined log line'],
    [LINE.replace('2015', '0015'), 'no valid time'],
    [LINE.replace('GET /a.png?x=1 HTTP/1.1', '-'), 'no valid request line'],
    [LINE.replace('GET', '\\x16\\x03'), 'no valid method'],
    [LINE.replace('/a.png', '*'), 'no valid URL'],
    [LINE.replace(' 200 ', ' abc '), 'no status after the request'],
    [LINE.slice(0, 60), 'the request has no closing quote'],
    [LINE.replace('/a.png', `/${'a'.repeat(9000)}`), 'the URL is too long'],
    [`ev|l.example ${LINE}`, 'no valid host name'],
  ])('rejects %.40j', (line, reason) => {
    expect(parseCombined(line, '')).toBe(reason);
  });

  it('parses hostile lines in linear time', () => {
    // A quadratic parser would exceed the test timeout by orders of magnitude.
    for (const part of [' ', '"', '\\', '[', 'a ', '" 200 ', '\\"', '" "'])
      expect(parseCombined(LINE.slice(0, 47) + part.repeat(500_000), '')).toBeTypeOf('string');
    for (const part of [' ', 'a ', '- - [', '['])
      expect(parseCombined(part.repeat(500_000), '')).toBeTypeOf('string');
  });
});

describe('parseJsonLine', () => {
  it.each([
    ['Presage', { at: AT, client: 'c', method: 'GET', url: '/a', host: 'h', status: 200, bytes: 5 }],
    [
      'nginx',
      {
        time_iso8601: '2015-05-17T10:05:03+00:00',
        remote_addr: 'c',
        request: 'GET /a HTTP/1.1',
        status: '200',
        body_bytes_sent: '5',
        http_host: 'h:80',
      },
    ],
    [
      'nginx with msec',
      {
        msec: '1431857103.000',
        remote_addr: 'c',
        request_uri: '/a',
        request_method: 'get',
        status: 200,
        bytes_sent: 5,
        host: 'H',
      },
    ],
    [
      'nginx with time_local',
      { time_local: '17/May/2015:12:05:03 +0200', ip: 'c', uri: '/a', host: 'h', status: 200, size: 5 },
    ],
    [
      'Caddy',
      {
        ts: AT / 1000,
        request: { remote_ip: 'c', method: 'GET', host: 'h', uri: '/a' },
        status: 200,
        size: 5,
      },
    ],
    [
      'Elastic',
      {
        '@timestamp': '2015-05-17T10:05:03Z',
        'source.ip': 'c',
        'url.original': 'https://h/a',
        'http.request.method': 'GET',
        'http.response.status_code': 200,
        'http.response.body.bytes': 5,
      },
    ],
  ])('parses the format of %s', (_whose, row) => {
    expect(parseJsonLine(JSON.stringify(row), '')).toEqual({
      at: AT,
      client: 'c',
      method: 'GET',
      url: '/a',
      host: 'h',
      status: 200,
      bytes: 5,
    });
  });

  const parse = (row: object) =>
    parseJsonLine(JSON.stringify({ '@timestamp': AT + 9000, ip: 'c', path: '/p', ...row }), '');

  it.each([
    '17/May/2015:12:05:03 +0200',
    '2015-05-17 10:05:03',
    '2015-05-17T05:05:03,000000001-05',
    AT / 1000,
    AT * 1000,
    `${AT}000000`,
  ])('reads the time %s', (time) => expect(parse({ time_local: time })).toMatchObject({ at: AT }));

  it.each([
    [{ uri: '/index.php', request_uri: '/shop?id=7' }, { url: '/shop?id=7' }],
    [{ path: '/var/log/access.json', request: 'GET /x y HTTP/1.1' }, { url: '/x%20y' }],
    [{ uri: '/shop', args: 'id=7', request_uri: '' }, { url: '/shop?id=7' }],
    [{ host: 'machine', http_host: 'site' }, { host: 'site' }],
    [{ request: { remote_ip: '10.0.0.1', client_ip: '198.51.100.9' } }, { client: '198.51.100.9' }],
    [{ request: { remote_ip: '10.0.0.1', client_ip: '' } }, { client: '10.0.0.1' }],
    [{ x_forwarded_for: 'unknown', remote_addr: '[2001:db8::1]:443' }, { client: '2001:db8::1' }],
    [
      { request: { size: 1 }, response: { size: 2, status: 404 } },
      { bytes: 2, status: 404 },
    ],
    [
      { host: { name: 'machine' }, url: { original: '/a', domain: 'site' } },
      { host: 'site', url: '/a' },
    ],
  ])('chooses the fields of %j by their meaning', (row, expected) =>
    expect(parse(row)).toMatchObject(expected),
  );

  it.each([
    '{',
    '[]',
    'null',
    '1',
    '{}',
    '{"url":1}',
    '{"url":"/a"}',
    '{"url":"/a","at":"x","client":"c"}',
    `{"url":"/a","client":"c","at":${AT},"status":[]}`.replace('[]', '1.5'),
    `{"url":"/a","client":"c","at":${AT},"bytes":-1}`,
    `{"url":"/a","client":"c","at":${AT},"bytes":1e400}`,
    `{"__proto__":{"url":"/a"}}`,
  ])('rejects %s', (line) => {
    expect(typeof parseJsonLine(line, '')).toBe('string');
  });
});

describe('readLog', () => {
  const tsv =
    'host\tlogname\ttime\tmethod\turl\tresponse\tbytes\treferer\tuseragent\na.example\t-\t807256800\tGET\t/x.gif\t200\t1713\t\t\n';

  it('detects the format from the first line', async () => {
    expect((await read(tsv, { host: 'nasa' })).found).toEqual([
      {
        at: 807_256_800_000,
        client: 'a.example',
        method: 'GET',
        url: '/x.gif',
        host: 'nasa',
        status: 200,
        bytes: 1713,
      },
    ]);
    expect((await read(`\n\n${LINE}\n`)).found).toHaveLength(1);
    expect((await read(`{"at":${AT},"client":"c","url":"/"}`)).found).toHaveLength(1);
  });

  it('skips the byte order mark', async () => {
    expect(await read(Buffer.from(`\ufeff${LINE}\n`), {}, 1)).toEqual(await read(LINE));
  });

  it.each([Buffer.from(`\ufeff${LINE}\n`, 'utf16le'), `${LINE}\r${LINE}\r`])(
    'says to save a log in UTF-16, or with lines that end in CR, as UTF-8',
    async (content) => {
      const reasons: string[] = [];
      const pieces = Readable.from([Buffer.from(content)]);
      expect(
        await Readable.from(readLog(pieces, { malformed: (_, why) => reasons.push(why) })).toArray(),
      ).toEqual([]);
      expect(reasons[0]).toContain('save the file as UTF-8');
    },
  );

  const rows = ['/a', '/b', '/c', '/d'].map((url) => ({ at: AT, client: 'c', url }));
  describe.each([
    ['lines', rows.map((row) => JSON.stringify(row)).join('\n')],
    ['an indented array', JSON.stringify(rows, null, 2)],
    ['an array with a row in each line', `[\n${rows.map((row) => JSON.stringify(row)).join(',\n')}\n]\n`],
    ['the wrappers of Azure', rows.map((row) => JSON.stringify({ records: [row] })).join('\n')],
  ])('with JSON in %s', (_, text) => {
    it.each(['"/\0b"', '\xff"/b"', '"/"b"', '"/b'])('loses only the row that has %j', async (damaged) => {
      for (const size of [1, 7, 1_000]) {
        const lines: number[] = [];
        const bytes = Buffer.from(text.replace('"/b"', damaged), 'latin1');
        const pieces = Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) =>
          bytes.subarray(at * size, (at + 1) * size),
        );
        const found = await Readable.from(
          readLog(Readable.from(pieces), { malformed: (line) => lines.push(line) }),
        ).toArray();
        expect([found.flat().map(({ url }) => url), lines]).toEqual([['/a', '/c', '/d'], [2]]);
      }
    });
  });

  it('keeps bytes that are not UTF-8', async () => {
    expect((await read(Buffer.from(LINE.replace('a.png', 'é'), 'latin1'))).found).toMatchObject([
      { url: '/%E9?x=1' },
    ]);
  });

  it.each([
    [
      'Squid',
      '1431857103.000     57 192.0.2.9 TCP_MISS/200 12 GET http://h/a?b - HIER_DIRECT/192.0.2.1 text/html',
    ],
    [
      'CloudFront',
      '#Version: 1.0\n#Fields: date time x-edge-location sc-bytes c-ip cs-method cs(Host) cs-uri-stem sc-status cs-uri-query x-host-header\n' +
        '2015-05-17\t10:05:03\tFRA2\t12\t192.0.2.9\tGET\td1.cloudfront.net\t/a\t200\tb\th',
    ],
    [
      'W3C with changing columns',
      '#Fields: date\n#Fields: c-ip cs(User-Agent) cs-uri sc-status sc-bytes time date\n192.0.2.9 "a b" http://h/a?b 200 12 10:05:03 2015-05-17',
    ],
    [
      'IIS Advanced Logging',
      '#Fields:  date time cs-uri-stem cs-uri-query sc-status sc-bytes cs(Host) EndRequest-UTC c-ip BeginRequest-UTC\n' +
        '2015-05-17 10:05:03.000 /a b 200 12 "h" 2015-05-17 10:05:03.000 192.0.2.9 2015-05-17 10:05:02.900',
    ],
    [
      'an Application Load Balancer',
      'h2 2015-05-17T10:05:03.000000Z app/lb/50dc 192.0.2.9:2817 10.0.0.1:80 0.000 0.001 -1 200 - 34 12 "GET https://h:443/a?b HTTP/2.0" "curl/8" - -',
    ],
    [
      'a Classic Load Balancer',
      '2015-05-17T10:05:03.000000Z lb 192.0.2.9:2817 10.0.0.1:80 0.1 0.1 0.1 200 200 0 12 "GET http://h:80/a?b HTTP/1.1" "curl/8" - -',
    ],
    [
      'S3',
      '79a5 bucket [17/May/2015:10:05:03 +0000] 192.0.2.9 - 3E57 REST.GET.OBJECT a "GET /a?b HTTP/1.1" 200 - 12 99 7 6 "-" "curl/8 (x)" - s9l= SigV4 AES AuthHeader h TLSv1.2 - -',
    ],
    [
      'HAProxy in a file of syslog',
      'May 17 10:05:03 lb haproxy[14]: 192.0.2.9:33317 [17/May/2015:10:05:03.000] www~ app/s1 1/0/3/6/10 200 12 - - ---- 1/1/1/1/0 0/0 "GET https://h/a?b HTTP/2.0"',
    ],
    [
      'JSON with the time under date',
      `{"date":${AT / 1000},"remote":"192.0.2.9","path":"/a","request_query":"b","host":"h","code":200,"size":12}`,
    ],
    ['CSV', 'time,client_ip,host,url,status,bytes\n2015-05-17 10:05:03,192.0.2.9,h,/a?b,200,12.0'],
    [
      'a spreadsheet',
      'sep=;\r\n"Date";"Time";"Client IP";"Note";"URL";"Status";"Bytes"\r\n;;;;;;\r\n2015-05-17;10:05:03;192.0.2.9;"a;""b"" c";"http://h/a?b";200;12\r\n',
    ],
    ['a JSON array', JSON.stringify([ROW])],
    ['an indented JSON array', JSON.stringify([ROW], null, 2)],
    ['indented JSON', JSON.stringify(ROW, null, 2)],
  ])('reads the format of %s', async (_whose, text) => {
    const entry = {
      at: AT,
      client: '192.0.2.9',
      method: 'GET',
      url: '/a?b',
      host: 'h',
      status: 200,
      bytes: 12,
    };
    expect(await read(text)).toEqual({ found: [entry], malformed: [] });
  });

  it.each([
    'web-1  | ',
    '\u001b[36mweb_1  |\u001b[0m ',
    'web-1  | 2015-05-17T10:05:03.123456789Z ',
    '[pod/web-7d/nginx] ',
    '2015-05-17T10:05:03.1Z stdout F ',
    'May  7 10:05:03 edge1 nginx[12]: ',
    '2015-05-17T10:05:03.123456+00:00 edge1 nginx: ',
  ])('reads lines behind the prefix %j', async (prefix) => {
    for (const line of [LINE, JSON.stringify(ROW)])
      expect(await read(prefix + line)).toEqual(await read(line));
  });

  it.each([
    ['- - [', 'shop.museum - [', 'shop.museum'],
    ['- - [', 'www.example.org - - [', 'www.example.org'],
    ['- - [', '- example.de [', 'example.de'],
    ['- - [', '- - www.example.org:443 [', 'www.example.org'],
    ['] "', '] www.example.org "', 'www.example.org'],
    ['] "', '] "www.example.org" "', 'www.example.org'],
    ['- - [', '- jane.doe [', 'default'],
  ])('finds the site of a combined line with %j as %j', async (from, to, host) => {
    const { found } = await read(LINE.replace(from, to), { host: 'default' });
    expect(found).toMatchObject([{ client: '83.149.9.216', host, url: '/a.png?x=1' }]);
  });

  it('finds a query and a site under unknown names', async () => {
    const row = { at: AT, ip: '::1', path: '/a', query_time: '0.1', req_query: 'b=1', domain: 'example.org' };
    expect((await read(JSON.stringify(row))).found).toMatchObject([{ url: '/a?b=1', host: 'example.org' }]);
  });

  it('reads a JSON array that is longer than a line may be', async () => {
    expect((await read(JSON.stringify(new Array(2_000).fill(ROW)), {}, 5_000)).found).toHaveLength(2_000);
  });

  it.each([
    ['{"url":"/","status":"","bytes":"",}', /not JSON/],
    [`\u001b[32m${LINE}`, /no valid client/],
    ['time,url\n1431857103,/a', /no column called client/],
    ['time,client,url,bytes\n1431857103,c,/a,b,12', /5 cells, but the header has 4/],
    ['time,client,url\n5/6/2015 10:05,c,/a', /5\/6\/2015 10:05; expected ISO 8601/],
  ])('names what is wrong with %j', async (text, reason) => {
    const { found, malformed } = await read(text);
    expect([found, malformed[0]?.[1]]).toEqual([[], expect.stringMatching(reason)]);
  });

  it('names an archive that it cannot unpack', async () => {
    await expect(read('BZh91AY')).rejects.toThrow(/run bunzip2/);
  });

  it('reads all frames of zstd, and refuses a truncated one', async () => {
    const frame = zstdCompressSync(`${LINE}\n`);
    const skippable = Buffer.from('502a4d180100000000', 'hex');
    expect((await read(Buffer.concat([skippable, frame, frame, skippable, frame]))).found).toHaveLength(3);
    await expect(read(Buffer.concat([frame, frame.subarray(0, -3)]))).rejects.toThrow(/damaged/);
  });

  it('does not let a truncated first line decide the format', async () => {
    expect((await read(`"url":"/"}\n{"at":${AT},"client":"c","url":"/"}`)).found).toHaveLength(1);
  });

  it('reads plain and gzipped logs with any chunk size or line ending', async () => {
    const text = `${LINE}\r\n${LINE}\n${LINE}`;
    for (const size of [1, 2, 64, 10_000]) {
      expect((await read(text, {}, size)).found).toHaveLength(3);
      expect((await read(gzipSync(text), {}, size)).found).toHaveLength(3);
    }
    expect((await read('')).found).toEqual([]);
    expect((await read('x', {}, 1)).malformed).toHaveLength(1);
  });

  it('reports malformed lines by number and continues', async () => {
    const { found, malformed } = await read(`${LINE}\nrubbish\n\n${'y'.repeat(70_000)}\n${LINE}\n`, {}, 5000);
    expect(found).toHaveLength(2);
    expect(malformed).toEqual([
      [2, 'not in a known log format'],
      [4, 'longer than 65536 bytes'],
    ]);
  });

  it('does not buffer an endless line', async () => {
    // Reuse one chunk, so that uncollected garbage does not count as memory growth.
    const piece = Buffer.alloc(1 << 20, 'z');
    async function* endless() {
      for (let part = 0; part < 1_000; part += 1) yield piece;
    }
    const before = process.memoryUsage().rss;
    const malformed: number[] = [];
    for await (const _ of readLog(endless(), { malformed: (line) => malformed.push(line) }))
      expect.unreachable();
    expect(malformed).toEqual([1]);
    expect(process.memoryUsage().rss - before).toBeLessThan(150 << 20);
  });

  it('throws for damaged gzip data or a missing file', async () => {
    const packed = gzipSync(Buffer.from(`${LINE}\n`.repeat(5000)));
    await expect(read(packed.subarray(0, packed.length - 20), {}, 1000)).rejects.toMatchObject({
      code: 'INPUT_MALFORMED',
    });
    await expect(readLogFile('/nonexistent').next()).rejects.toMatchObject({ code: 'INPUT_UNREADABLE' });
  });
});

describe('payloadOf', () => {
  it.each([
    ['RFC 3164', `<190>May 17 10:05:03 edge1 nginx: ${LINE}`],
    ['RFC 3164 with a process', `<190>May  7 10:05:03 edge1 nginx[123]: ${LINE}`],
    ['RFC 3164 without a host', `<190>May 17 10:05:03 nginx: ${LINE}`],
    ['RFC 5424', `<190>1 2015-05-17T10:05:03.1Z edge1 nginx 12 access - ${LINE}`],
    ['RFC 5424 with data', `<190>1 - - - - - [a@1 b="c\\]"][d@2] \ufeff${LINE}\n`],
    ['no header', LINE],
  ])('extracts the log line from a syslog message (%s)', (_what, message) => {
    expect(payloadOf(message)).toBe(LINE);
  });
});
