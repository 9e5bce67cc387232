import { spawn, spawnSync } from 'node:child_process';
import { randomBytes, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { Client } from 'undici';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { METRICS } from '../../protocol/core/ports/metrics.ts';
import { startCluster } from '../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../e2e/daemon.ts';
import { resolve } from '../e2e/resolver.ts';
import { ONE, TWO } from '../integration/http/certificates.ts';
import { type Handler, startOrigin } from '../integration/http/origin.ts';
import { freePort } from '../support/ports.ts';
import { installed } from '../support/programs.ts';
import { parseMetrics, scrape } from '../support/prometheus-text.ts';
import { elapse } from '../support/real-time.ts';
import { startCollector } from './trace-collector.ts';

const EXAMPLES = join(import.meta.dirname, '../../node/examples/monitoring');
const HOST = 'one.example';
const cacheable: Handler = ({ url }, response) =>
  void response
    .writeHead(200, { 'cache-control': 'max-age=3600' })
    .end('x'.repeat(/^\/(large|premiere)/.test(url ?? '') ? 30_000 : 100));

const directory = scratch(afterAll);
const pem = join(directory, 'tls.pem');
const origin = await startOrigin(cacheable);
const collector = await startCollector();
const targets = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
const clients = new Map<Daemon, Client>();
/** The first PoP serves HTTP/1.1 behind a proxy for TLS. The second serves HTTP/2, and DNS from threads. */
let plain: Daemon;
let secure: Daemon;

beforeAll(async () => {
  writeFileSync(pem, `${ONE.certificate}\n${ONE.key}`, { mode: 0o600 });
  const cluster = await startCluster(directory, 2, {
    waitsForPeers: true,
    origin: origin.url,
    flags: (index) => [
      ...['--metrics', targets[index] ?? '', '--traces-endpoint', collector.url, '--traces-sample', '0'],
      // Copies because of demand would add origin requests, and turn misses into hits.
      ...['--http-own-requests', 'off'],
      ...(index === 0
        ? ['--access-log', 'combined', '--http-trusted', '127.0.0.1/32', '--storage-memory', '1MiB']
        : ['--http-tls-certificate', pem, '--http-tls-key', pem, '--dns-threads', '2']),
    ],
  });
  [plain, secure] = cluster.pops as [Daemon, Daemon];
  for (const pop of cluster.pops) {
    clients.set(
      pop,
      new Client(pop.ready.http ?? '', { allowH2: true, connect: { rejectUnauthorized: false } }),
    );
  }
  for (const pop of cluster.pops) {
    await until('purges are reconciled', async () => (await metric(pop, 'purges_reconciled')) === 1);
  }
  await cluster.meshed();
});

afterAll(async () => {
  for (const [pop, client] of clients) await Promise.all([client.destroy(), pop.stop('SIGKILL')]);
  collector.close();
  await origin.close();
});

async function get(pop: Daemon, path: string, headers = {}): Promise<string> {
  const response = await clients
    .get(pop)
    ?.request({ method: 'GET', path, headers: { host: HOST, 'x-forwarded-proto': 'https', ...headers } });
  await response?.body.text();
  return String(response?.headers['cache-status']);
}

/** Returns the sum of all series of a metric that have these label values. */
const metric = async (pop: Daemon, name: string, ...values: string[]): Promise<number> =>
  [...parseMetrics(await scrape(pop))]
    .filter(([series]) => series.split('{')[0] === name && values.every((one) => series.includes(`"${one}"`)))
    .reduce((sum, [, value]) => sum + value, 0);

describe('Metrics', () => {
  it('count each HTTP request once, including fast hits and refusals', async () => {
    for (const pop of [plain, secure]) {
      let hits = 0;
      for (let sent = 0; sent < 20; sent += 1)
        if ((await get(pop, `/${pop.ready.name}`)).includes('; hit')) hits += 1;
      await get(pop, '/%00');
      expect(hits).toBeGreaterThan(0);
      expect(await metric(pop, 'http_requests_total', 'main', '2xx', 'hit')).toBe(hits);
      expect(await metric(pop, 'http_requests_total', 'main', '4xx', 'none')).toBe(1);
      expect(await metric(pop, 'http_response_bytes_total', '2xx')).toBe(2_000);
      expect(await metric(pop, 'http_request_duration_seconds_bucket', '+Inf')).toBe(21);
    }
    const fetched = async () =>
      (await metric(plain, 'origin_bytes_total')) + (await metric(secure, 'origin_bytes_total'));
    // An audit may still be arriving.
    await expect.poll(async () => (await fetched()) - 100 * origin.seen.length).toBe(0);
  });

  it('count DNS responses by site, also from threads', async () => {
    for (const pop of [plain, secure]) {
      await resolve(pop, 'www.cdn.test');
      for (const name of [
        'dns_answers_total',
        'dns_response_bytes_total',
        'dns_request_duration_seconds_sum',
      ])
        await expect.poll(() => metric(pop, name, 'main', 'NOERROR')).toBeGreaterThan(0);
    }
  });

  it('count only the first hit on a copy as mirrored, even if it is read from disk again', async () => {
    const url = `http://${HOST}/premiere`;
    await plain.rpc('announce', { url, region: 'r0', at: Date.now() + 5_000, expect: 10_000 });
    await until('the copy is stored', async () =>
      JSON.stringify(await plain.rpc('replicas')).includes('/premiere'),
    );
    await get(plain, '/premiere');
    await until(
      'the use is counted',
      async () => (await metric(plain, 'copied_bytes', 'announcement', 'used')) > 0,
    );
    // Responses that are used more often push the copy out of memory.
    for (let sent = 0; sent < 600; sent += 1) await get(plain, `/large/${Math.floor(sent / 4)}`);
    expect(await get(plain, '/premiere')).toContain('; hit');
    expect(await metric(plain, 'http_mirrored_hits_total', 'main')).toBe(1);
  });

  it('report the expiry of a renewed TLS certificate instead of the previous one', async () => {
    const expiry = (name: string) => metric(secure, 'certificate_expiry_timestamp_seconds', 'tls', name);
    expect(await expiry(HOST)).toBe(new X509Certificate(ONE.certificate).validToDate.getTime() / 1000);
    writeFileSync(pem, `${TWO.certificate}\n${TWO.key}`);
    secure.process.kill('SIGHUP');
    await expect.poll(() => expiry('two.example')).toBeGreaterThan(0);
    expect(await expiry(HOST)).toBe(0);
  });

  it('count a client that left as status 499 instead of a server error', async () => {
    const socket = connect(Number(new URL(plain.ready.http ?? '').port), '127.0.0.1');
    origin.handler = () => void socket.resetAndDestroy();
    onTestFinished(() => {
      origin.handler = cacheable;
    });
    socket.write(`GET /left HTTP/1.1\r\nhost: ${HOST}\r\n\r\n`);
    await expect.poll(() => readFileSync(join(plain.dataDir, 'access.log'), 'utf8')).toContain('/left');
    expect(await metric(plain, 'http_requests_total', '5xx')).toBe(0);
  });

  it('have a port that serves nothing else', async () => {
    expect((await http({ url: `http://${targets[0]}/rpc`, method: 'POST' })).status).toBe(404);
  });
});

describe('Logs', () => {
  it('continue in a new access log after SIGHUP', async () => {
    const file = join(plain.dataDir, 'access.log');
    await get(plain, '/before');
    renameSync(file, `${file}.1`);
    plain.process.kill('SIGHUP');
    await until('the log is reopened', () => plain.log().includes('access log reopened'));
    await get(plain, '/after');
    await expect
      .poll(() => readFileSync(file, 'utf8'))
      .toMatch(/^127\.0\.0\.1 .*"GET \/after HTTP\/1.1" 200 100 .*\n$/);
    expect(readFileSync(`${file}.1`, 'utf8')).toContain('/before');
  });

  it('have one line when the origin fails, and one when it recovers', async () => {
    const before = plain.log().length;
    origin.handler = ({ socket }) => void socket.destroy();
    for (let sent = 0; sent < 10; sent += 1) await get(plain, `/down/${sent}`);
    expect(await metric(plain, 'origin_down_since_timestamp_seconds', 'main')).toBeGreaterThan(0);
    origin.handler = cacheable;
    await until('the origin has recovered', async () => {
      for (const pop of [plain, secure]) await get(pop, `/up/${Math.random()}`);
      return (
        plain.log().includes('origin recovered') &&
        (await metric(secure, 'origin_down_since_timestamp_seconds')) === 0
      );
    });
    expect(
      plain
        .log()
        .slice(before)
        .match(/(?<="message":")origin[^"]*/g),
    ).toEqual(['origin unreachable', 'origin recovered']);
    expect(await metric(plain, 'origin_down_since_timestamp_seconds')).toBe(0);
  });
});

describe('Traces', () => {
  const CLIENT_SPAN = '00f067aa0ba902b7';
  const traced = (traceId: string, flags = '01') => ({
    traceparent: `00-${traceId}-${CLIENT_SPAN}-${flags}`,
  });
  /** Returns the chain of spans below `parent`. */
  const chain = (traceId: string, parent = CLIENT_SPAN): string[] =>
    collector.spans
      .filter((span) => span.traceId === traceId && span.parent === parent)
      .flatMap(({ id, name, attributes }) => [
        `${attributes['service.instance.id']} ${name}`,
        ...chain(traceId, id),
      ]);

  it('contain only sampled requests, including hits from memory', async () => {
    await get(plain, '/pop0', traced('a'.repeat(32), '00'));
    await get(plain, '/pop0', { traceparent: 'nonsense' });
    await get(plain, '/pop0', traced('b'.repeat(32)));
    await expect
      .poll(() => collector.spans)
      .toMatchObject([{ traceId: 'b'.repeat(32), attributes: { 'presage.cache': 'hit' } }]);
  });

  it('follow a miss to the origin, through a parent, and to the PoP that stores the response', async () => {
    const chains = new Set<string>();
    // A hash of each URL chooses its parent.
    await until('both PoPs have been the parent', async () => {
      const traceId = randomBytes(16).toString('hex');
      await get(plain, `/${traceId}`, traced(traceId));
      await expect.poll(() => String(chain(traceId))).toMatch(/^pop0 GET,.*origin request$/);
      const last = collector.spans.find((span) => span.traceId === traceId && span.name === 'origin request');
      expect(origin.seen.find(({ url }) => url === `/${traceId}`)?.headers.traceparent).toBe(
        `00-${traceId}-${last?.id}-01`,
      );
      return chains.add(String(chain(traceId))).size === 2;
    });
    expect([...chains].sort()).toEqual([
      'pop0 GET,pop0 origin request',
      'pop0 GET,pop0 parent,pop1 serve child,pop1 origin request',
    ]);
    await until('a holder has been asked', async () => {
      const traceId = randomBytes(16).toString('hex');
      await get(secure, `/${traceId}`);
      await elapse(500, 'pace');
      if (!String(await get(plain, `/${traceId}`, traced(traceId))).includes('peer')) return false;
      await expect.poll(() => chain(traceId)).toHaveLength(3);
      return String(chain(traceId)) === 'pop0 GET,pop0 peer request,pop1 serve peer';
    });
  });
});

describe.runIf(installed('prometheus', 'promtool'))('Prometheus', () => {
  it('has no complaint about any metric', async () => {
    // promtool skips metrics without a sample, such as counters of errors that have not happened.
    const input = (await scrape(secure))
      // These names contain a type of metric that is not theirs. They are those of prom-client.
      .replace(/^.*nodejs_active_\w+_total.*\n/gm, '')
      .replace(/^# TYPE (\w+) (counter|gauge)\n(?!\w)/gm, '$&$1 0\n');
    const { status, stderr } = spawnSync('promtool', ['check', 'metrics'], { input, encoding: 'utf8' });
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
  });

  it('evaluates every rule, and finds data for every query of the Grafana dashboard', async () => {
    const api = await startPrometheus();
    const rules = readFileSync(join(EXAMPLES, 'rules.yml'), 'utf8');
    const dashboard = readFileSync(join(EXAMPLES, 'grafana.json'), 'utf8');
    const panels: { targets?: { expr: string }[] }[] = JSON.parse(dashboard).panels;
    const queries = panels
      .flatMap((panel) => panel.targets ?? [])
      .map(({ expr }) => expr.replaceAll('$__rate_interval', '1m').replace(/\$(instance|site)/g, '.*'));
    const waiting = new Set([...queries, ...(rules.match(/(?<=record: ).+/g) ?? [])]);
    const poll = async () => {
      await secure.rpc('purge', { url: `http://${HOST}/busy` });
      for (let sent = 0; sent < 5; sent += 1)
        await Promise.all([get(plain, '/busy'), resolve(plain, 'www.cdn.test')]);
      for (const query of waiting) {
        const { result } = await api(`query?${new URLSearchParams({ query })}`);
        if (result.some(({ value }: { value: string[] }) => Number.isFinite(Number(value[1]))))
          waiting.delete(query);
      }
      return [...waiting];
    };
    await expect.poll(poll, { timeout: 60_000, interval: 1_000 }).toEqual([]);

    const { groups } = await api('rules');
    for (const group of groups) for (const rule of group.rules) expect(rule).toMatchObject({ health: 'ok' });
    const scraped: string[] = await api('label/__name__/values');
    const known = [...scraped, ...Object.keys(METRICS).map((name) => `presage_${name}`)];
    expect((rules + dashboard).match(/(?<!:)presage_\w+/g)?.filter((name) => !known.includes(name))).toEqual(
      [],
    );
  });
});

/** Starts a Prometheus that scrapes both PoPs. Returns a function that calls its API. */
async function startPrometheus() {
  const [file, address] = [join(directory, 'prometheus.yml'), `127.0.0.1:${await freePort()}`];
  const config = {
    global: { scrape_interval: '2s', evaluation_interval: '1s' },
    rule_files: [join(EXAMPLES, 'rules.yml')],
    scrape_configs: [{ job_name: 'presage', static_configs: [{ targets }] }],
  };
  writeFileSync(file, JSON.stringify(config));
  const flags = [
    `--config.file=${file}`,
    `--storage.tsdb.path=${directory}/tsdb`,
    `--web.listen-address=${address}`,
  ];
  const child = spawn('prometheus', flags, { stdio: 'ignore' });
  onTestFinished(async () => {
    if (child.kill('SIGKILL')) await once(child, 'exit');
  });
  return async (path: string) => {
    const { status, text } = await http({ url: `http://${address}/api/v1/${path}` });
    expect(status, text).toBe(200);
    return JSON.parse(text).data;
  };
}
