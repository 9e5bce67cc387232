import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { Readable, Writable } from 'node:stream';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import * as v from 'valibot';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { EventHub } from '../../../node/admin/rpc/events.ts';
import { METHODS, type MethodName } from '../../../node/admin/rpc/methods/methods.ts';
import { createRpc, type RpcServer } from '../../../node/admin/rpc/server.ts';
import { runCli } from '../../../node/cli/cli.ts';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import { freePort } from '../../support/ports.ts';
import { silentLog } from '../../support/step-clock.ts';
import { methodsReturning, SAMPLES } from '../admin/rpc/samples.ts';

const program = resolve(import.meta.dirname, '../../../node/presage.ts');
const LINE = '192.0.2.7 - - [17/May/2015:10:05:03 +0000] "GET /a HTTP/1.1" 200 5 "-" "agent"\n';

let directory: string;
let server: RpcServer;
const calls: { method: string; params: Record<string, unknown> }[] = [];

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'presage-cli-'));
  const methods = methodsReturning((method, given) => {
    const params = v.parse(v.record(v.string(), v.unknown()), given);
    calls.push({ method, params });
    if (method !== 'ingest') return SAMPLES[method];
    const { length } = v.parse(v.array(v.unknown()), params.observations);
    return { accepted: length - 1, refused: 1, reasons: [{ code: 'HTTP_UNKNOWN_SITE', count: 1 }] };
  });
  server = await createRpc(
    {
      methods,
      events: new EventHub(Date.now),
      metrics: new MetricsRegistry({ process: false }),
      log: silentLog,
      health: () => ({ ready: true, lacks: [] }),
    },
    { dataDir: directory, version: '0' },
  );
});
afterAll(async () => {
  await server.close();
  rmSync(directory, { recursive: true });
});
beforeEach(() => {
  calls.length = 0;
});

const sink = () => {
  const parts: string[] = [];
  const stream = new Writable({
    write(part: Buffer, _encoding, done) {
      parts.push(part.toString());
      done();
    },
  });
  return { stream, text: () => parts.join('') };
};

async function run(args: readonly string[], options: { env?: Record<string, string>; stdin?: string } = {}) {
  const out = sink();
  const err = sink();
  const code = await runCli(args, {
    stdin: Readable.from(options.stdin === undefined ? [] : [Buffer.from(options.stdin)]),
    stdout: out.stream,
    stderr: err.stream,
    env: { PRESAGE_DATA_DIR: directory, ...options.env },
    cwd: directory,
  });
  return { code, out: out.text(), err: err.text() };
}

const COMMANDS: readonly (readonly [
  method: MethodName,
  args: readonly string[],
  params: Record<string, unknown>,
])[] = [
  ['status', ['status'], {}],
  ['sites', ['sites', '--site', 'www', '--limit', '3'], { site: 'www', limit: 3, spanMs: 900_000 }],
  [
    'top',
    ['top', '--by', 'errors', '--last', '1h'],
    { by: 'errors', of: 'urls', spanMs: 3_600_000, limit: 20 },
  ],
  ['peers', ['peers'], {}],
  ['epochs', ['epochs', '--limit', '3'], { limit: 3 }],
  ['trending', ['trending', '--region', 'eu'], { limit: 20, region: 'eu' }],
  ['forecast', ['forecast', 'h/a'], { resource: 'h/a' }],
  ['plan', ['plan', '--pop', 'fra1'], { limit: 50, pop: 'fra1' }],
  [
    'replicas',
    ['replicas', '--source', 'plan', '--prefix', 'h/'],
    { limit: 50, source: 'plan', prefix: 'h/' },
  ],
  ['tag', ['tag', 'h/a'], { resource: 'h/a' }],
  ['explain', ['explain', 'http://h/a'], { resource: 'http://h/a' }],
  [
    'explain',
    ['explain', 'h/a', '--method', 'PUT', '--header', 'A: 1', '--header', 'B: 2', '--from', '::1'],
    { resource: 'h/a', method: 'PUT', headers: ['A: 1', 'B: 2'], from: '::1' },
  ],
  ['overview', ['overview'], {}],
  ['accuracy', ['accuracy'], {}],
  ['link', ['link', 'http://h/a'], { url: 'http://h/a' }],
  ['store.check', ['store', 'check'], { timeoutMs: 3_600_000 }],
  [
    'announce',
    ['announce', 'http://h/a', '--at', '2026-12-01T20:00:00Z', '--expect', '9'],
    { url: 'http://h/a', at: Date.UTC(2026, 11, 1, 20), expect: 9, check: true },
  ],
  ['announce.list', ['announce', 'list'], {}],
  ['announce.cancel', ['announce', 'cancel', 'h/a'], { url: 'h/a' }],
  ['gain', ['gain', '--days', '14'], { days: 14, limit: 2_048 }],
  [
    'signal',
    ['signal', 'http://h/a', '--strength', '9', '--region', 'eu'],
    { url: 'http://h/a', strength: 9, region: 'eu' },
  ],
  [
    'dns.set',
    ['dns', 'set', 'a.example', 'TXT', 'v', '--ttl', '60', '--wait', '--timeout', '2000'],
    { name: 'a.example', type: 'TXT', value: 'v', ttlSeconds: 60, wait: true, timeoutMs: 2_000 },
  ],
  ['config', ['config', '--running'], {}],
  [
    'purge',
    ['purge', '--tag', 'news', '--soft'],
    { tag: 'news', soft: true, wait: false, timeoutMs: 10_000 },
  ],
];

describe('RPC command', () => {
  it.each(COMMANDS)('sends the parameters of %s and prints the result', async (method, args, params) => {
    const human = await run(args);
    expect([human.code, human.err]).toEqual([0, '']);
    expect(calls).toEqual([{ method, params }]);
    expect(human.out.length).toBeGreaterThan(10);
    expect(human.out).not.toContain('\u001b');
    expect(human.out).not.toMatch(/undefined|NaN|\[object/);
    const machine = await run([...args, '--json']);
    expect(JSON.parse(machine.out)).toEqual(SAMPLES[method]);
  });

  it('continues a tail with its id, and keeps remarks and control characters out of its lines', async () => {
    const { code, out, err } = await run(['tail', '--status', '5xx', '--slower', '1s', '--count', '2']);
    expect(calls.at(-1)?.params).toMatchObject({ id: 'a', status: '5xx', minWaitMs: 1_000 });
    expect([code, out]).toEqual([0, expect.stringMatching(/^(\S+ fra1 500 pass .*evil.*\n){2}$/)]);
    expect(err).toContain('Skipped 2 requests');
    expect(out + err).not.toContain('\u001b');
  });

  it('uses sample results that match their schemas', () => {
    for (const [method, result] of Object.entries(SAMPLES)) {
      expect(v.safeParse(METHODS[method as MethodName].result, result).issues).toBeUndefined();
    }
  });

  it('exits with 1 if a purge is unacknowledged or does not have exactly one target', async () => {
    const { code, out } = await run(['purge', 'http://h/a', '--wait', '--timeout', '500']);
    expect(code).toBe(1);
    expect(calls[0]?.params).toEqual({ url: 'http://h/a', soft: false, wait: true, timeoutMs: 500 });
    expect(out).toContain('PEER_TIMEOUT');
    for (const args of [['purge'], ['purge', 'http://h/a', '--tag', 'b']]) {
      const wrong = await run(args);
      expect([wrong.code, wrong.err.includes('RPC_PARAMS')]).toEqual([1, true]);
    }
  });

  it('prints code and remedy, as text or JSON, if no daemon runs', async () => {
    const env = { PRESAGE_DATA_DIR: join(directory, 'none') };
    const human = await run(['status'], { env });
    expect([human.code, human.out]).toEqual([1, '']);
    expect(human.err).toMatch(
      /^error: cannot connect to the daemon in .*\nRPC_UNREACHABLE: Start the daemon/,
    );
    const machine = await run(['status', '--json'], { env });
    expect(JSON.parse(machine.err).error).toMatchObject({ code: 'RPC_UNREACHABLE' });
  });

  it('finds the daemon by flag, variable or configuration file', async () => {
    const file = join(directory, 'presage.toml');
    writeFileSync(file, 'dataDir = "."\n');
    const env = { PRESAGE_DATA_DIR: '' };
    expect((await run(['status', '--config', file], { env })).code).toBe(0);
    expect((await run(['status', '--data-dir', directory], { env })).code).toBe(0);
    expect((await run(['status'], { env: { ...env, PRESAGE_CONFIG: file } })).code).toBe(0);
  });
});

describe('dashboard', () => {
  it('prints the URL with the token in the fragment', async () => {
    const { out } = await run(['dashboard']);
    const token = readFileSync(join(directory, 'rpc.token'), 'utf8').trim();
    expect(out).toBe(`http://127.0.0.1:9090/#token=${token}\n`);
  });
});

describe('ingest', () => {
  it('sends logs in batches and reports malformed and rejected lines', async () => {
    const plain = join(directory, 'a.log');
    const packed = join(directory, 'b.log.gz');
    writeFileSync(plain, `${LINE.repeat(4500)}rubbish\n`);
    writeFileSync(packed, gzipSync(LINE.repeat(10)));
    const { code, out, err } = await run(['ingest', plain, packed, '--host', 'www.example', '--json']);
    expect(code).toBe(0);
    expect(calls.map(({ params }) => (params.observations as unknown[]).length)).toEqual([
      2000, 2000, 500, 10,
    ]);
    expect(calls[0]?.params.host).toBe('www.example');
    expect(JSON.parse(out)).toEqual({
      input: expect.objectContaining({
        lines: 4511,
        clients: 1,
        warnings: [expect.stringContaining('balancer')],
      }),
      read: 4510,
      accepted: 4506,
      refused: 4,
      malformed: 1,
      reasons: [{ code: 'HTTP_UNKNOWN_SITE', count: 4 }],
    });
    expect(err).toBe(`${plain}:4501: not in a known log format\n`);
  });

  it('fails if no request counts, and names the option that helps', async () => {
    const hostless = await run(['ingest', '-'], { stdin: LINE });
    expect([hostless.code, hostless.err]).toEqual([1, expect.stringMatching(/INPUT_UNUSED: .*--host/)]);
    expect(hostless.out).toContain('0 accepted, 1 refused');
    const wrong = await run(['ingest', '-', '--host', 'other.example', '--json'], { stdin: LINE });
    expect([wrong.code, JSON.parse(wrong.err).error.remedy]).toEqual([1, expect.stringContaining('--host')]);
    const bypassed = await run(['ingest', '-'], { stdin: `${LINE.trimEnd()} BYPASS\n` });
    expect([bypassed.code, bypassed.err]).toEqual([1, expect.stringContaining('--include-bypassed')]);
    expect((await run(['ingest', '-'], { stdin: '' })).code).toBe(0);
  });

  it('warns if only some requests are for an unknown site', async () => {
    const { code, err } = await run(['ingest', '-'], { stdin: LINE + LINE });
    expect([code, err]).toEqual([0, expect.stringMatching(/^warning: .*--host/)]);
  });

  it('prints no counts if no daemon runs', async () => {
    const { code, out, err } = await run(['ingest', '-', '--data-dir', join(directory, 'none')], {
      stdin: LINE,
    });
    expect(code).not.toBe(0);
    expect([out, err]).toEqual(['', expect.stringContaining('RPC_')]);
  });

  it('reads standard input, but fails on missing or entirely malformed input', async () => {
    const piped = await run(['ingest', '-'], { stdin: LINE + LINE });
    expect([piped.code, piped.out]).toEqual([
      0,
      'Read 2 lines, and used 2, from 1 client in 1 network.\n1 accepted, 1 refused, 0 malformed lines\n1 × HTTP_UNKNOWN_SITE\n',
    ]);
    const rubbish = await run(['ingest', '-'], { stdin: 'x\n' });
    expect([rubbish.code, rubbish.err.includes('INPUT_MALFORMED')]).toEqual([1, true]);
    const missing = await run(['ingest', 'nowhere.log']);
    expect([missing.code, missing.err.includes('no such file')]).toEqual([1, true]);
  });
});

describe('runCli', () => {
  it('prints help for every command', async () => {
    const { out, code } = await run(['help', '--all']);
    expect(code).toBe(0);
    const names = [...out.matchAll(/^ {2}([a-z]+)/gm)].map((match) => match[1]);
    for (const name of 'start demo keys status peers epochs trending forecast plan replicas tag explain accuracy purge announce signal ingest link sign dns config simulate predict preload release'.split(
      ' ',
    )) {
      expect(names).toContain(name);
      const help = await run([name, '--help']);
      expect([help.code, help.out.startsWith(`Usage: presage ${name}`)]).toEqual([0, true]);
    }
  });

  it.each([
    ['purge --tag a --tag b --wait', "already has 'a'"],
    ['preload http://h/a --region eu --region us', "already has 'eu'"],
    ['config --origin http://a --origin http://b', "already has 'http://a'"],
    ['token create cms --for 1h --for 2h', "already has '1h'"],
  ])('refuses `%s`, which would lose a value', async (line, message) => {
    expect(await run(line.split(' '))).toMatchObject({ code: 2, err: expect.stringContaining(message) });
  });

  it('fits the commands of daily work on one screen, and suggests the others too', async () => {
    const { out } = await run(['--help']);
    const lines = out.trimEnd().split('\n');
    expect([lines.length < 24, lines.filter(({ length }) => length > 80)]).toEqual([true, []]);
    const all = (await run(['help', '--all'])).out;
    for (const [row] of out.matchAll(/^ {2}[a-z]+ /gm)) expect(all).toContain(`\n${row}`);
    expect((await run(['acuracy'])).err).toContain('Did you mean accuracy?');
  });

  it('lists every command in a small, named group', async () => {
    const { out } = await run(['help', '--all']);
    const namesIn = (text: string) => text.match(/(?<=^ {2})[a-z]+/gm) ?? [];
    const groups = (out.match(/^Commands .*\n(?: .*\n)+/gm) ?? []).map(namesIn);
    expect(groups.flat()).toEqual(namesIn(out));
    expect(groups[0]?.[0]).toBe('start');
    for (const names of groups) expect(names.length).toBeLessThanOrEqual(10);
  });

  it.each(['start', 'list', 'show', 'files', 'cancel'])(
    'keeps release %s as an alias of preload',
    async (name) => {
      const { out } = await run(['release', name, '--help']);
      expect(out).toContain(`Usage: presage release ${name}`);
      expect((await run(['preload', name, '--help'])).out).toBe(out.replace('release', 'preload'));
    },
  );

  it.each([
    [['simulate', '--log', 'a.log', '--ttl', '1h', '--lifetime', '1h'], 'cannot be used with'],
    [['statsu'], 'Did you mean status?'],
    [['warm', 'https://a.example/'], 'Use `presage preload`'],
    [['status', '--jsn'], '--json'],
    [['epochs', '--limit', 'x'], 'whole number'],
    [['forecast'], 'missing required argument'],
    [['predict'], '--horizon'],
    [['start', '--orign', 'x'], '--origin'],
  ])('reports a usage error for %j', async (args, hint) => {
    const { code, err } = await run(args);
    expect([code, err.includes(hint)]).toEqual([2, true]);
  });

  it('prints the effective configuration without a daemon', async () => {
    const { out } = await run([
      'config',
      '--json',
      '--http',
      ':80',
      '--listen',
      '/ip4/1.2.3.4/tcp/1',
      '--listen',
      '/ip6/::1/tcp/2',
    ]);
    const values = new Map(JSON.parse(out).values.map((entry: { key: string }) => [entry.key, entry]));
    expect(values.get('http.listen')).toMatchObject({ value: '[::]:80', source: 'flag', from: '--http' });
    expect(values.get('p2p.listen')).toMatchObject({ value: '/ip4/1.2.3.4/tcp/1,/ip6/::1/tcp/2' });
    expect(values.get('dataDir')).toMatchObject({ value: directory, source: 'variable' });
    const wrong = await run(['config', '--epoch-length', '30']);
    expect([wrong.code, wrong.err.includes('CONFIG_INVALID')]).toEqual([1, true]);
  });
});

describe('presage process', () => {
  it('names the listening address that is already in use', async () => {
    const taken = createServer().listen(await freePort(), '127.0.0.1');
    await once(taken, 'listening');
    const http = `127.0.0.1:${(taken.address() as AddressInfo).port}`;
    const args = [program, 'start', '--data-dir', join(directory, 'taken'), '--http', http, '--dns', 'off'];
    const failure = await promisify(execFile)(process.execPath, args).catch((error: unknown) => error);
    expect(failure).toMatchObject({
      code: 1,
      stderr: expect.stringContaining(`cannot listen on port ${http.split(':')[1]} of 127.0.0.1`),
    });
    expect(failure).toMatchObject({ stderr: expect.stringContaining('CONFIG_INVALID') });
    taken.close();
  });

  it('keeps other users from the file into which a shell writes a token', async () => {
    const line = `umask 022; "$0" ${program} token create cms --data-dir ${directory} > token; stat -c %a token`;
    const { stdout } = await promisify(execFile)('sh', ['-c', line, process.execPath], { cwd: directory });
    expect(stdout).toBe('600\n');
  });

  it('prints results, and exits quietly if standard output is closed', async () => {
    const { stdout } = await promisify(execFile)(process.execPath, [
      program,
      'status',
      '--json',
      '--data-dir',
      directory,
    ]);
    expect(JSON.parse(stdout)).toEqual(SAMPLES.status);
    const child = spawn(process.execPath, [program, 'help', 'start'], { stdio: ['ignore', 'pipe', 'pipe'] });
    child.stdout.destroy();
    let err = '';
    child.stderr.on('data', (part: Buffer) => {
      err += part.toString();
    });
    const code = await new Promise((done) => child.on('close', done));
    expect([code, err]).toEqual([0, '']);
  });
});
