import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { zstdCompressSync } from 'node:zlib';
import { createDispatcher } from '../../../node/admin/rpc/dispatch.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { LogDemand } from '../../../node/http/demand.ts';
import { decompressed } from '../../../node/ingest/logs/archives.ts';
import { parseCombined } from '../../../node/ingest/logs/formats/combined.ts';
import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { parseJsonLine } from '../../../node/ingest/logs/formats/json-lines.ts';
import { isLogFormat } from '../../../node/ingest/logs/formats/names.ts';
import { logParser } from '../../../node/ingest/logs/formats/parser.ts';
import { rowsOf } from '../../../node/ingest/logs/json-documents.ts';
import { type Line, linesOf } from '../../../node/ingest/logs/lines.ts';
import { payloadOf } from '../../../node/ingest/logs/syslog.ts';
import { parseNetwork } from '../../../protocol/cluster/charter/geography.ts';
import { methodsReturning } from '../../integration/admin/rpc/samples.ts';
import { STALE_HOST } from '../../sim/cluster/operator.ts';
import { deliver } from '../cluster.ts';
import { bytesOf, mustHold, type Shape, type Target, textOf } from '../target.ts';

const text: Shape = 'text';
const COMBINED =
  '192.0.2.7 - - [17/May/2015:10:05:03 +0000] "GET /a?b=c HTTP/1.1" 200 5 "http://r.example/" "agent \\"x\\""';
const JSON_LINE =
  '{"time":"2015-05-17T10:05:03Z","remote_addr":"192.0.2.7","request":"GET /a HTTP/1.1","status":200,"bytes_sent":5,"host":"h"}';
const CADDY =
  '{"ts":1431857103.5,"request":{"method":"GET","uri":"/a","host":"h","remote_ip":"::1"},"size":5}';
const TSV = 'host\tlogname\ttime\tmethod\turl\tresponse\tbytes\treferer\tuseragent';

/** Checks that a parser has returned either a reason for rejection or a well-formed request, which a PoP counts. */
async function observed(result: LogEntry | string): Promise<string> {
  if (typeof result === 'string') return result;
  mustHold(result.url.startsWith('/') && !/[\0- \x7f]/.test(result.url), 'invalid URL');
  mustHold(Number.isSafeInteger(result.bytes) && result.bytes >= 0, 'invalid size');
  mustHold(Number.isSafeInteger(result.at), 'invalid time');
  mustHold(result.host === result.host.toLowerCase(), 'the host is not in lower case');
  await deliver(({ pop }) => {
    const demand = new LogDemand(pop).of({ ...result, host: STALE_HOST }, undefined);
    if (typeof demand !== 'string') pop.observations.push(demand);
  });
  return 'observed';
}

const dispatcher = createDispatcher(
  methodsReturning(() => null),
  () => undefined,
);
const context = { signal: new AbortController().signal };
const call = (method: string, params: unknown) =>
  bytesOf(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }));

async function rpc(input: Uint8Array): Promise<string> {
  const answer = await dispatcher.answer(textOf(input), context);
  if (answer === undefined) return 'notification';
  const reply = JSON.parse(answer) as { error?: { code: number; data: { code: string } } };
  mustHold(reply.error?.data.code !== 'INTERNAL', `an internal error: ${answer.slice(0, 200)}`);
  return reply.error ? `${reply.error.code}` : 'result';
}

const directory = mkdtempSync(join(tmpdir(), 'presage-fuzz-'));
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));
const configFile = join(directory, 'presage.toml');
function config(input: Uint8Array): string {
  writeFileSync(configFile, input);
  return String(loadConfig({ file: configFile, env: {} }).storage.budget > 0);
}

/** Checks that line splitting does not depend on chunk boundaries. */
async function pieces(input: Uint8Array): Promise<string> {
  const read = async (size: number) => {
    const stream = (async function* () {
      for (let at = 0; at < input.length; at += size) yield input.subarray(at, at + size);
    })();
    const lines: Line[] = [];
    for await (const batch of linesOf(stream, 'raw', 300)) lines.push(...batch);
    return JSON.stringify(lines);
  };
  mustHold((await read(7)) === (await read(10_000)), 'lines depend on chunk boundaries');
  return 'read';
}

/** Access logs, RPC requests and configuration. */
export const inputTargets: readonly Target[] = [
  {
    name: 'log-combined',
    shape: text,
    seeds: [bytesOf(COMBINED), bytesOf(`www.example:80 ${COMBINED}`)],
    words: ['" 200 5', '[17/May/2015:10:05:03 -0700]', 'HTTP/', '\\x22'],
    maxBytes: 64 * 1024,
    run: (input) => observed(parseCombined(textOf(input), 'd')),
  },
  {
    name: 'log-json',
    share: 3,
    shape: text,
    seeds: [bytesOf(JSON_LINE), bytesOf(CADDY)],
    maxBytes: 64 * 1024,
    words: ['"url":', '"request":', '"at":', '1e400', '{}', '[]', '"http://'],
    run: (input) => observed(parseJsonLine(textOf(input), 'd')),
  },
  {
    name: 'log-detected',
    shape: text,
    seeds: [
      'HIT|200|1431857103000|5|7|192.0.2.7|-|https://h/a|DE|agent|id|DE',
      '[steam] 192.0.2.7 / - - - [17/May/2015:10:05:03 +0000] "GET /a HTTP/1.1" 200 5 "-" "b" "HIT" "h" "-"',
      `<134>2015-05-17T10:05:03Z cache-fra1 log[1]: ${COMBINED} "192.0.2.8" PASS`,
      '{"records":[{"time":"2015-05-17T10:05:03Z","properties":{"clientIp":"::1","requestUri":"https://h/a"}}]}',
    ].map(bytesOf),
    maxBytes: 64 * 1024,
    async run(input) {
      const [line = ''] = (await Readable.from(rowsOf(Readable.from([input]))).toArray()).flat();
      if (typeof line !== 'string') return line.fault;
      return observed(logParser('auto', 'd')(line) ?? 'header');
    },
  },
  {
    name: 'log-own-format',
    shape: text,
    seeds: [
      `log_format a '$msec $remote_addr:$remote_port ' "$host$uri$is_args$args"; # b\n1431857103 ::1:9 h/a?b`,
      `$http_x_forwarded_for - - [$time_local] "$request" $status $bytes_sent "\n${COMBINED}`,
      `time=ts,client=request.remote_ip\n${CADDY}`,
    ].map(bytesOf),
    words: ['$__proto__', '$upstream_addr', '.constructor', ', ', ' : '],
    run(input) {
      const [format = '', line = ''] = textOf(input).split('\n');
      return isLogFormat(format) && observed(logParser(format, 'd')(line) ?? 'header');
    },
  },
  {
    name: 'log-tsv',
    share: 3,
    shape: text,
    words: ['\t', 'host', 'time', 'url'],
    maxBytes: 64 * 1024,
    seeds: [bytesOf('h.example\t-\t807256800\tGET\t/a\t200\t5\t\t'), bytesOf(TSV)],
    run: (input) => {
      const parse = logParser('tsv', 'd');
      parse(TSV);
      return observed(parse(textOf(input)) ?? 'header');
    },
  },
  {
    name: 'syslog',
    share: 3,
    shape: text,
    maxBytes: 64 * 1024,
    seeds: [
      bytesOf(`<190>May 17 10:05:03 edge nginx: ${COMBINED}`),
      bytesOf(`<190>1 2015-05-17T10:05:03Z edge nginx 1 - [a b="c"][d] ${JSON_LINE}`),
    ],
    words: ['<1>', '[a b="c"]', '1 - - - - - - ', '\xef\xbb\xbf'],
    run: (input) => {
      const line = payloadOf(Buffer.from(input).toString('utf8'));
      return observed(line.startsWith('{') ? parseJsonLine(line, 'd') : parseCombined(line, 'd'));
    },
  },
  {
    name: 'log-lines',
    shape: text,
    seeds: [bytesOf(`${COMBINED}\r\n${JSON_LINE}\n\n`)],
    maxBytes: 16 * 1024,
    run: pieces,
  },
  {
    name: 'log-frames',
    shape: 'bytes',
    share: 0.02,
    seeds: [bytesOf(COMBINED), zstdCompressSync(JSON_LINE)],
    // Incompressible input stays as it is in its frame, so it can imitate the start of another one.
    async run(input) {
      const frames = Buffer.concat([zstdCompressSync(input), zstdCompressSync(input)]);
      const cut = (input[0] ?? 0) % frames.length;
      const read = await buffer(decompressed(Readable.from([frames.subarray(0, cut), frames.subarray(cut)])));
      mustHold(read.equals(Buffer.concat([input, input])), 'a part of the log is lost');
    },
  },
  {
    name: 'rpc',
    share: 3,
    shape: text,
    run: rpc,
    maxBytes: 64 * 1024,
    seeds: [
      call('status', {}),
      call('purge', { url: 'http://a/b', soft: true, wait: true, timeoutMs: 50 }),
      call('announce', { url: 'http://a/b', at: 1_800_000_000_000, expect: 5, region: 'eu' }),
      call('ingest', {
        observations: [
          { at: 1_431_857_103_000, client: 'c', method: 'GET', url: '/b', host: 'h', status: 200, bytes: 5 },
        ],
      }),
      call('dns.set', { name: 'a.example', type: 'TXT', value: 'v', ttlSeconds: 60 }),
      call('replicas', { limit: 3, source: 'plan', prefix: 'h/' }),
      call('epochs', [3]),
      bytesOf('[{"jsonrpc":"2.0","method":"status"},{"jsonrpc":"2.0","id":"x","method":"peers"}]'),
    ],
    words: [
      '"params":',
      '"id":null',
      '"method":"explain"',
      '{"resource":"http://h/a"}',
      '[[[[',
      '{"a":{"a":{"a":',
    ],
  },
  {
    name: 'config',
    shape: text,
    run: config,
    maxBytes: 16 * 1024,
    share: 0.2,
    seeds: [
      bytesOf(
        'name = "fra1"\nregion = "eu"\ndataDir = "/d"\norigin = "http://o.example"\n[http]\nlisten = "127.0.0.1:80"\n[storage]\nbudget = "10GiB"\nmemory = "64MiB"\n[p2p]\nlisten = ["/ip4/0.0.0.0/tcp/1"]\n[clock]\nspeed = 2\n',
      ),
      bytesOf(
        'origin = "http://o.example"\ngeo.position = "50.1,8.7"\ncapacity.bandwidth = "9MiB/s"\nstorage.disks = ["/a=9GiB"]\n',
      ),
    ],
    words: [
      '[cluster]\n',
      '[[',
      ']]',
      '= """',
      "'''",
      '1979-05-27T07:32:00Z',
      'inf',
      'a.b.c = ',
      '{ a = 1 }',
      '"5 GiB/s"',
    ],
  },
  {
    name: 'network',
    shape: text,
    seeds: ['10.0.0.0/8', '2001:db8::/32', '::ffff:1.2.3.4/96'].map(bytesOf),
    words: ['/', ':', '.', '/129'],
    run: (input) => `${parseNetwork(textOf(input)).length}`,
  },
];
