import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { readLogFile } from '../../../node/ingest/logs/log-reader.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { installed } from '../../support/programs.ts';

const LINES = 2000;
const directory = mkdtempSync(join(tmpdir(), 'presage-goaccess-'));
afterAll(() => rmSync(directory, { recursive: true }));

const random = seededRandom(1);
const below = (limit: number) => random.uint32() % limit;
const pick = <T>(...items: T[]) => items[below(items.length)]!;

const requestOf = (number: number) => ({
  date: new Date(Date.UTC(2024, 1, 20) + 1000 * below(20 * 86_400)),
  client: pick(`192.0.${below(256)}.${below(256)}`, `2001:db8::${(1 + below(4000)).toString(16)}`),
  user: pick('-', 'jane', 'jane doe', 'CN=a b, O=c', '""', 'a 10.0.0.1 b'),
  method: pick('GET', 'HEAD', 'POST'),
  host: pick('www.example', 'img.example', '198.51.100.1'),
  url: `/${number}/${pick('a', 'café', 'caf%C3%A9', 'a%20b', 'a;b=c', '日本')}${pick('', '?a=1&b', '?a[]=1')}`,
  status: pick(200, 206, 301, 503),
  bytes: below(1e9),
});
type Request = ReturnType<typeof requestOf>;

function combined({ date, client, user, method, url, status, bytes }: Request): string {
  const time = date.toUTCString().replace(/.*, (\d+) (\w+) (\d+) (\S+) GMT/, '$1/$2/$3:$4');
  const zone = pick('+0000', '+0200', '-0700');
  return `${client} - ${user} [${time} ${zone}] "${method} ${url} HTTP/1.1" ${status} ${bytes} "-" "A [b] (c; d)"`;
}

const own = (format: string, date: string, time = date) => [
  `--log-format=${format}`,
  `--date-format=${date}`,
  `--time-format=${time}`,
];
const zoned = (format: string) => [
  `--log-format=${format} %^[%x] "%r" %s %b "%R" "%u"`,
  '--datetime-format=%d/%b/%Y:%H:%M:%S %z',
  '--tz=UTC',
];

/** GoAccess is told the layout of each format. Presage has to detect it. */
const FORMATS: { name: string; options: string[]; header?: string; line(request: Request): string }[] = [
  { name: 'combined', options: zoned('%h'), line: combined },
  { name: 'virtual host', options: zoned('%v:%^ %h'), line: (r) => `${r.host}:443 ${combined(r)}` },
  {
    name: 'Caddy',
    options: own(
      '{"ts":"%x.%^","request":{"client_ip":"%h","method":"%m","host":"%v","uri":"%U"},"size":"%b","status":"%s"}',
      '%s',
    ),
    line: ({ date, client, method, host, url, status, bytes }) =>
      JSON.stringify({
        ts: +date / 1000 + 0.25,
        request: { remote_ip: '10.0.0.1', client_ip: client, method, host, uri: url },
        size: bytes,
        status,
      }),
  },
  {
    name: 'W3C',
    options: own('%d %t %b %h %m %v %U %s', '%Y-%m-%d', '%T'),
    header: '#Fields: date time sc-bytes c-ip cs-method cs-host cs-uri sc-status\n',
    line: (r) =>
      [...r.date.toISOString().split(/[T.]/, 2), r.bytes, r.client, r.method, r.host, r.url, r.status].join(
        ' ',
      ),
  },
  {
    name: 'Squid',
    options: own('%x.%^ %~%^ %h %^/%s %b %m %U %^', '%s'),
    line: (r) =>
      `${+r.date / 1000}.123     57 ${r.client} TCP_MISS/${r.status} ${r.bytes} ${r.method} http://${r.host}${r.url} - HIER_NONE/- -`,
  },
];

interface Item {
  readonly data: string;
  readonly method?: string;
  readonly bytes: { readonly count: number };
  readonly items?: Item[];
}

/** For each panel of the report, the key of one of our entries and of one of its items. */
const PANELS: Record<string, [ours: (entry: LogEntry) => string, theirs?: (item: Item) => string]> = {
  requests: [
    ({ method, url }) => `${method} ${decodeURIComponent(url)}`,
    ({ method, data }) => `${method} ${data.replace(/^http:..[^/]+/, '')}`,
  ],
  hosts: [({ client }) => client],
  vhosts: [({ host }) => host],
  status_codes: [({ status }) => String(status), ({ data }) => data.slice(0, 3)],
  visitors: [({ at }) => new Date(at).toISOString().slice(0, 16).replaceAll(/\D/g, '')],
};

function totals(rows: [key: string, bytes: number][]): Record<string, number> {
  const sums: Record<string, number> = {};
  for (const [key, bytes] of rows) sums[key] = (sums[key] ?? 0) + bytes;
  return sums;
}

// GoAccess reports only totals. Sizes are random, so a line under another key changes them.
it.for(FORMATS)(
  `reads ${LINES} generated lines as GoAccess does: $name`,
  async ({ options, header = '', line }, { skip }) => {
    skip(!installed('goaccess'));
    const file = join(directory, 'access.log');
    writeFileSync(file, header + Array.from({ length: LINES }, (_, i) => `${line(requestOf(i))}\n`).join(''));
    const entries: LogEntry[] = [];
    for await (const batch of readLogFile(file)) entries.push(...batch);
    expect(entries).toHaveLength(LINES);

    const flags = [
      file,
      '--no-global-config',
      '--date-spec=min',
      `--max-items=${LINES}`,
      '-o',
      'json',
      ...options,
    ];
    const run = spawnSync('goaccess', flags, { env: { ...process.env, TZ: 'UTC' }, maxBuffer: 64 << 20 });
    expect(run.status, String(run.stderr)).toBe(0);
    const report = JSON.parse(String(run.stdout)) as Record<string, { data: Item[] }>;
    for (const [panel, [ours, theirs = (item: Item) => item.data]] of Object.entries(PANELS)) {
      if (panel === 'vhosts' && !options[0]!.includes('%v')) continue;
      const items = report[panel]!.data.flatMap((item) => (panel === 'status_codes' ? item.items! : [item]));
      expect(totals(entries.map((entry) => [ours(entry), entry.bytes])), panel).toEqual(
        totals(items.map((item) => [theirs(item), item.bytes.count])),
      );
    }
  },
);
