import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough, Readable, Writable } from 'node:stream';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { simulate } from '../../../node/cli/simulate.ts';
import type { ReplayOutcome } from '../../../node/cli/simulation/comparison.ts';
import type { Contribution } from '../../../node/cli/simulation/replay.ts';
import type { CommandIo } from '../../../node/platform/terminal.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

let directory: string;
let log: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'presage-simulate-'));
  log = join(directory, 'access.log');
  const random = seededRandom(5);
  const lines = Array.from({ length: 1500 }, (_, i) => {
    const n = Math.floor(150 * random.float() ** 2);
    const at = new Date(Date.UTC(2026, 0, 1) + i * 20_000);
    const time = `${String(at.getUTCDate()).padStart(2, '0')}/Jan/2026:${at.toISOString().slice(11, 19)} +0000`;
    return `10.0.${random.uint32() % 100}.7 - - [${time}] "GET /d/${n}.gif HTTP/1.1" 200 ${1000 + 97 * n} "-" "-"`;
  });
  lines.push('garbage', '10.0.0.1 - - [01/Jan/2026:00:00:00 +0000] "POST /x HTTP/1.1" 200 10 "-" "-"');
  writeFileSync(log, `${lines.join('\n')}\n`);
});
afterAll(() => rmSync(directory, { recursive: true }));

async function run(more: Partial<Parameters<typeof simulate>[0]> = {}): Promise<string> {
  let text = '';
  const sink = new Writable({
    write(chunk, _encoding, done) {
      text += String(chunk);
      done();
    },
  });
  const io: CommandIo = {
    stdin: Readable.from([]),
    stdout: sink,
    stderr: new PassThrough(),
    env: {},
    cwd: directory,
  };
  const options = { log: [log], format: 'auto', pops: '3', regionBy: 'hash', json: true, ...more } as const;
  expect(await simulate(options, io)).toBe(0);
  return text;
}

test('simulate prints one JSON object with all keys and policies', async () => {
  const report = JSON.parse(await run()) as { requests: number; bytes: number; policies: ReplayOutcome[] };
  expect(report.requests).toBe(1500);
  const names = report.policies.map(({ policy }) => policy);
  for (const name of [
    'reactive-lru',
    'cooperative',
    'gdsf',
    's3-fifo',
    'w-tinylfu',
    'popularity-push',
    'threshold-push',
    'presage',
    'oracle',
    'shielded-lru',
  ]) {
    expect(names).toContain(name);
  }
  for (const outcome of report.policies) {
    expect(Object.keys(outcome)).toEqual([
      ...[
        'storage',
        'policy',
        'hitRatio',
        'byteHitRatio',
        'coldMisses',
        'coldMissesAvoided',
        'originRequests',
        'originBytes',
        'peerBytes',
      ],
      ...['prefetchedBytes', 'wastedBytes', 'latencyMs'],
    ]);
    expect(Object.keys(outcome.latencyMs)).toEqual(['mean', 'p50', 'p95', 'p99']);
    expect(outcome.wastedBytes).toBeLessThanOrEqual(outcome.prefetchedBytes);
  }
  const of = (name: string) => report.policies.find(({ policy }) => policy === name)!;
  const pairs = of('reactive-lru').coldMisses;
  for (const outcome of report.policies) expect(outcome.coldMisses + outcome.coldMissesAvoided).toBe(pairs);
  expect(of('reactive-lru')).toMatchObject({ coldMissesAvoided: 0, peerBytes: 0, prefetchedBytes: 0 });
  expect(of('cooperative').originBytes).toBeLessThan(of('reactive-lru').originBytes);
  expect(of('oracle').latencyMs.mean).toBeLessThan(of('cooperative').latencyMs.mean);
});

test('simulate prints a table without --json', async () => {
  expect(await run({ json: false })).toMatch(
    /1 line: malformed.*clients would wait \d+ % less.*1,500 requests.*presage/s,
  );
});

test('simulate sends the clients of one country to one PoP without a database of the user', async () => {
  const american = join(directory, 'american.log');
  const line = (n: number) => `18.${n}.0.1 - - [01/Jan/2026:00:0${n}:00 +0000] "GET /a HTTP/1.1" 200 10\n`;
  writeFileSync(american, [0, 1, 2, 3, 4, 5, 6, 7].map(line).join(''));
  const { policies } = JSON.parse(await run({ log: [american], regionBy: 'geoip' }));
  expect(policies).toContainEqual(expect.objectContaining({ policy: 'reactive-lru', hitRatio: 7 / 8 }));
});

test('simulate throws coded errors for invalid options', async () => {
  await expect(run({ pops: '0' })).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  await expect(run({ pops: join(directory, 'none.json') })).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  await expect(run({ ttl: '0s' })).rejects.toThrow('--ttl: 0s: expected at least 1s');
  await expect(run({ lifetime: '0s' })).rejects.toThrow('--lifetime: 0s: expected at least 1s');
  await expect(run({ warmUp: '2d' })).rejects.toThrow('--warm-up: 2d: the log covers only');
  await expect(run({ storage: 'much' })).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  await expect(run({ log: [join(directory, 'none.log')] })).rejects.toMatchObject({
    code: 'INPUT_UNREADABLE',
  });
});

test('simulate copies published names before their first request, and counts those that nobody wants', async () => {
  const names = join(directory, 'names.jsonl');
  const line = (url: string) =>
    JSON.stringify({ at: '2025-12-31T23:00:00Z', url, index: '/feed', bytes: 500 });
  writeFileSync(names, `${line('/d/149.gif')}\n${line('/unwanted')}\n`);
  const { foresight } = JSON.parse(await run({ published: names })) as { foresight: Contribution[] };
  const published = foresight.find(({ kind }) => kind === 'published')!;
  expect(published).toMatchObject({ copies: 6, bytes: 3 * (1000 + 97 * 149 + 500) });
  expect(published.usedBytes).toBe(published.uses * (1000 + 97 * 149));
  expect(published.savedMs).toBeGreaterThan(0);

  writeFileSync(names, `${line('/a')}\n${line('b')}\n`);
  await expect(run({ published: names })).rejects.toThrow('names.jsonl:2: url: expected a path or a URL');
  await expect(run({ published: 'soon' })).rejects.toThrow('--published: soon: neither a duration');
});

test('simulate reads and validates a PoP layout file', async () => {
  const layout = join(directory, 'pops.json');
  const file = {
    pops: ['a', 'b'],
    distances: [
      [0, 40],
      [40, 0],
    ],
    originMs: 150,
  };
  writeFileSync(layout, JSON.stringify(file));
  expect(JSON.parse(await run({ pops: layout }))).toMatchObject({ pops: 2 });
  writeFileSync(layout, JSON.stringify({ ...file, distances: [[0, 40]] }));
  await expect(run({ pops: layout })).rejects.toMatchObject({ code: 'CONFIG_INVALID' });
  for (const [key, value] of Object.entries({ originMs: [50], countries: [['de']], thinkMs: -1 })) {
    writeFileSync(layout, JSON.stringify({ ...file, [key]: value }));
    await expect(run({ pops: layout })).rejects.toThrow(key);
  }
});

test('simulate accepts storage sizes in percent and writes an HTML report', async () => {
  const html = join(directory, 'report.html');
  const { policies } = JSON.parse(await run({ storage: '10%,all', html })) as { policies: ReplayOutcome[] };
  const storages = [...new Set(policies.map(({ storage }) => storage))];
  expect(storages).toHaveLength(2);
  expect(storages[0]! / storages[1]!).toBeCloseTo(0.1, 3);
  expect(readFileSync(html, 'utf8')).toMatch(/<svg.*presage/s);
});

test('simulate sends countries to their PoPs, and prefetches the parts that Referer shows', async () => {
  const [file, layout] = [join(directory, 'pages.tsv'), join(directory, 'countries.json')];
  const rows = [
    'host\ttime\turl\tresponse\tbytes\treferer',
    'a.example.de\t1700000000\t/\t200\t1000\t-',
    'a.example.de\t1700000001\t/a.png\t200\t1000\thttps://www.example.net/',
  ];
  writeFileSync(file, rows.join('\n'));
  const distances = [
    [0, 500],
    [500, 0],
  ];
  const countries = [['us'], ['DE']];
  writeFileSync(
    layout,
    JSON.stringify({ pops: ['a', 'b'], distances, clientMs: 30, originMs: [50, 200], countries }),
  );
  const text = await run({ log: [file], pops: layout, regionBy: 'tld', warmUp: '1s' });
  const { policies } = JSON.parse(text) as { policies: ReplayOutcome[] };
  const means = Object.fromEntries(policies.map(({ policy, latencyMs }) => [policy, latencyMs.mean]));
  expect(means).toMatchObject({ 'reactive-lru': 230, presage: 180 });
});

test('simulate counts all spellings of a URL as one resource', async () => {
  const file = join(directory, 'spellings.log');
  const paths = ['/café', '/caf\\xC3\\xA9', '/caf%C3%A9', '/caf%c3%a9', '/x/../%63afé'];
  const lineOf = (path: string) =>
    `10.0.0.1 - - [01/Jan/2026:00:00:00 +0000] "GET ${path} HTTP/1.1" 200 10\n`;
  writeFileSync(file, paths.map(lineOf).join(''));
  expect(JSON.parse(await run({ log: [file] }))).toMatchObject({ requests: 5, resources: 1 });
});

test('simulate promises nothing for requests that bypassed the cache, and warns of a single client', async () => {
  const passed = join(directory, 'passed.log');
  const line = (status: number) =>
    `10.0.0.1 - - [01/Jan/2026:00:00:00 +0000] "GET / HTTP/1.1" ${status} 9 "-" "-" BYPASS\n`;
  writeFileSync(passed, line(200).repeat(100) + line(304));
  const stored = join(directory, 'stored.log');
  writeFileSync(stored, line(200).replace('BYPASS', 'MISS'));
  expect(await run({ log: [passed, stored], json: false })).toContain(
    'Left out 100 lines for 900 B: bypassed the cache',
  );
  expect(await run({ log: [passed], json: false })).toMatch(
    /used 100,.*Warning: all requests have bypassed/s,
  );
  expect((await run({ log: [passed], includeBypassed: true, json: false })).split('\n', 3)).toEqual([
    'Read 101 lines, and used 100, from 1 client in 1 network.',
    'Left out 1 line for 9 B: not modified (304).',
    expect.stringContaining('If that is a load balancer'),
  ]);
});

/** Writes a table with these rows, and returns it as the option `log`. */
function tableOf(name: string, rows: readonly string[]): { log: string[] } {
  writeFileSync(join(directory, name), ['time,client,url,status,bytes,range', ...rows].join('\n'));
  return { log: [join(directory, name)] };
}

test('simulate replays ranges, reports the wait for the start, and says what it assumes', async () => {
  const rows = ['bytes=0-', 'bytes=0-', ''].map(
    (range, n) => `${1.7e9 + 60 * n},10.0.0.1,/a.mp4,206,3000000,${range}`,
  );
  const text = await run({ ...tableOf('ranges.csv', rows), json: false });
  expect(text).toMatch(
    /used 3,.*no Range or Content-Range for 1 response.*would start after.*1 resource of 5.72 MiB.*start ms/s,
  );
});

test('simulate says that parents bring the gain if no URL repeats', async () => {
  const rows = Array.from({ length: 200 }, (_, n) => `${1.7e9 + n},10.0.${n}.1,/${n}.zip,200,500000,`);
  expect(await run({ ...tableOf('unique.csv', rows), json: false })).toMatch(
    /wait ([1-9]\d) % less.*a parent saves \1 %, .* store 0 %, .* eviction 0 %/,
  );
});

test.each([
  [200, 0.997, 0.998],
  [40, 0.98, 0.995],
])(
  'simulate keeps the file of a daily peak of %i requests fresh on a forecast',
  async (readers, without, presage) => {
    const rows = Array.from({ length: 5 * readers }, (_, n) => {
      const [day, reader] = [Math.floor(n / readers), n % readers];
      return `${1.7e9 + 86_400 * day + 9 * reader},10.0.${reader}.1,/menu.pdf,200,50000,`;
    });
    const text = await run({ ...tableOf('menu.csv', rows), pops: '1', lifetime: '1h' });
    const { policies } = JSON.parse(text) as { policies: ReplayOutcome[] };
    const hits = Object.fromEntries(policies.map(({ policy, hitRatio }) => [policy, hitRatio]));
    // The cycle is known after three days. Until pauses have lost their credit, the counts keep the file fresh too.
    expect(hits).toMatchObject({ 'no-forecasts': without, presage });
  },
);
