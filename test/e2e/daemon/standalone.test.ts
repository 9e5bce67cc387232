import { execFileSync } from 'node:child_process';
import { statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'node:tls';
import * as v from 'valibot';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { isMethodName, METHODS, type MethodName } from '../../../node/admin/rpc/methods/methods.ts';
import { type Daemon, type HttpResponse, http, scratch, startDaemon, until } from '../daemon.ts';
import { bodyOf, startOrigin, type TestOrigin } from '../origin.ts';
import { resolve } from '../resolver.ts';

let origin: TestOrigin;
let daemon: Daemon;
const cleanups: (() => void)[] = [];
beforeAll(async () => {
  origin = await startOrigin();
  daemon = await startDaemon(
    scratch((clean) => cleanups.push(clean)),
    ['--origin', origin.url, '--http-warm', 'off'],
  );
});
afterAll(async () => {
  await daemon.stop('SIGKILL');
  await origin.close();
  for (const clean of cleanups) clean();
});

/** Repeats a request until it is a hit, because a response may be stored only after it was sent. */
async function hit(url: string, headers: Record<string, string> = {}): Promise<HttpResponse> {
  let response: HttpResponse | undefined;
  await until(`${url} is stored`, async () => {
    response = await http({ url, headers });
    return /; hit/.test(response.headers['cache-status'] ?? '');
  });
  return response!;
}

/** Requests that a daemon expects for a resource; 0 if it has counted none. */
async function requestsPerHour(from: Daemon, resource: string): Promise<number> {
  const { steps } = await from.rpc<{ steps: { facts: Record<string, number> }[] }>('explain', { resource });
  return steps.find(({ facts }) => 'requestsPerHour' in facts)?.facts.requestsPerHour ?? 0;
}

describe('A standalone daemon', () => {
  it('serves health, metrics and discovery on a socket that only its owner can open', async () => {
    const socketPath = join(daemon.dataDir, 'rpc.sock');
    expect(statSync(socketPath).mode & 0o777).toBe(0o600);
    expect((await http({ socketPath, path: '/healthz' })).status).toBe(200);
    expect((await http({ socketPath, path: '/readyz' })).status).toBe(200);
    expect((await http({ socketPath, path: '/metrics' })).text).toMatch(/presage_/);
    const methods = (await daemon.rpc<{ methods: { name: string }[] }>('rpc.discover')).methods.map(
      ({ name }) => name,
    );
    expect(methods).toEqual(
      expect.arrayContaining(['status', 'peers', 'purge', 'tag', 'explain', 'plan', 'replicas']),
    );
    await expect(daemon.rpc('no-such-method')).rejects.toThrow(/no-such-method/);
  });

  it('returns results that match the schemas in rpc.discover', async () => {
    const url = `${daemon.ready.http}/described`;
    await http({ url });
    const params: Partial<Record<MethodName, object>> = {
      status: {},
      peers: {},
      epochs: {},
      overview: {},
      sites: {},
      history: {},
      spread: { resource: url },
      trending: {},
      plan: {},
      accuracy: {},
      replicas: {},
      config: {},
      tag: { resource: url },
      explain: { resource: url },
      forecast: { resource: url },
      link: { url },
      signal: { url },
      announce: { url, at: Date.now() + 3_600_000 },
      purge: { url },
      ingest: { observations: [] },
      purges: {},
      drain: { wait: false },
      undrain: {},
      advise: {},
    };
    for (const name of Object.keys(params).filter(isMethodName)) {
      const result = v.safeParse(METHODS[name].result, await daemon.rpc(name, params[name]));
      expect(result.issues, name).toBeUndefined();
    }
  });

  it('explains a resource that is not here without copies or other PoPs', async () => {
    const url = `${daemon.ready.http}/explained`;
    await hit(url);
    await daemon.rpc('purge', { url, wait: true });
    expect(JSON.stringify(await daemon.rpc('explain', { resource: url }))).not.toMatch(
      /(?<!not )replicated because|other PoP/,
    );
  });

  it('purges by URL, surrogate key and prefix, and revalidates after a soft purge', async () => {
    const get = (path: string) => http({ url: `${daemon.ready.http}${path}` });
    const host = new URL(daemon.ready.http ?? '').host;
    for (const path of ['/p/1', '/p/2', '/q/1', '/s/1']) await get(path);
    await daemon.rpc('purge', { url: `http://${host}/p/1`, wait: true });
    expect((await get('/p/1')).headers['cache-status']).not.toMatch(/; hit/);
    await hit(`${daemon.ready.http}/p/2`);
    await daemon.rpc('purge', { tag: 'dir-q', wait: true });
    expect((await get('/q/1')).headers['cache-status']).not.toMatch(/; hit/);
    await daemon.rpc('purge', { prefix: `http://${host}/p/`, wait: true });
    expect((await get('/p/2')).headers['cache-status']).not.toMatch(/; hit/);
    await daemon.rpc('purge', { url: `http://${host}/s/1`, soft: true, wait: true });
    const asked = origin.asked.get('/s/1') ?? 0;
    expect((await get('/s/1')).status).toBe(200);
    expect(origin.asked.get('/s/1')).toBe(asked + 1);
  });

  it('reloads its TLS certificate on SIGHUP', async () => {
    const directory = scratch(onTestFinished);
    const files = { certificate: join(directory, 'tls.pem'), key: join(directory, 'tls.key') };
    const make = (name: string) =>
      execFileSync(
        'openssl',
        [
          ...[
            'req',
            '-x509',
            '-newkey',
            'ec',
            '-pkeyopt',
            'ec_paramgen_curve:prime256v1',
            '-nodes',
            '-days',
            '2',
          ],
          ...['-subj', `/CN=${name}`, '-keyout', files.key, '-out', files.certificate],
        ],
        { stdio: 'ignore' },
      );
    make('first');
    const tls = ['--http-tls-certificate', files.certificate, '--http-tls-key', files.key];
    const secure = await startDaemon(join(directory, 'data'), ['--origin', origin.url, ...tls]);
    onTestFinished(async () => void (await secure.stop('SIGKILL')));
    expect(secure.ready.http).toMatch(/^https:/);
    const { hostname, port } = new URL(secure.ready.http ?? '');
    const named = () =>
      new Promise<string>((resolve, reject) => {
        const socket = connect({ host: hostname, port: Number(port), rejectUnauthorized: false }, () => {
          resolve(String(socket.getPeerCertificate().subject.CN));
          socket.destroy();
        });
        socket.on('error', reject);
      });
    expect(await named()).toBe('first');
    const problems = async () => String((await secure.rpc<{ lacks: string[] }>('status')).lacks);
    writeFileSync(files.key, '');
    secure.process.kill('SIGHUP');
    await until('the empty key is reported', async () => (await problems()).includes(files.key));
    expect(await named()).toBe('first');
    make('second');
    secure.process.kill('SIGHUP');
    await until('the renewed certificate is shown', async () => (await named()) === 'second');
    await until('the problem is gone', async () => !(await problems()).includes(files.key));
    expect(await secure.stop()).toBe(0);
  });

  it('answers DNS for every name with its own address', async () => {
    expect(await resolve(daemon, 'any.example')).toEqual(['127.0.0.1']);
  });

  it('refuses to start with a locked data directory or an invalid configuration', async () => {
    await expect(startDaemon(daemon.dataDir, ['--origin', origin.url])).rejects.toThrow(/STORE_LOCKED/);
    await expect(startDaemon(scratch(onTestFinished), ['--storage-budget', 'plenty'])).rejects.toThrow(
      /storage\.budget/,
    );
  });

  it('keeps its cache and request rates across a restart', async () => {
    const url = `${daemon.ready.http}/pictures/a.bin`;
    const miss = await http({ url });
    expect(miss.status).toBe(200);
    expect(miss.body.equals(bodyOf('/pictures/a.bin', 1, 4_000))).toBe(true);
    const stored = await hit(url);
    expect(stored.body.equals(miss.body)).toBe(true);
    expect(origin.asked.get('/pictures/a.bin')).toBe(1);
    const etag = stored.headers.etag ?? '';
    expect((await http({ url, headers: { 'if-none-match': etag } })).status).toBe(304);
    const range = await http({ url, headers: { range: 'bytes=10-19' } });
    expect(range.status).toBe(206);
    expect(range.body.equals(miss.body.subarray(10, 20))).toBe(true);
    await until('the requests are counted', async () => (await requestsPerHour(daemon, url)) > 0.1);
    expect(await daemon.stop()).toBe(0);

    const second = await startDaemon(daemon.dataDir, ['--origin', origin.url]);
    onTestFinished(async () => void (await second.stop('SIGKILL')));
    expect(await requestsPerHour(second, url)).toBeGreaterThan(0.1);
    const again = await http({
      url: `${second.ready.http}/pictures/a.bin`,
      headers: { host: new URL(url).host },
    });
    expect(again.headers['cache-status']).toMatch(/; hit/);
    expect(again.body.equals(miss.body)).toBe(true);
    expect(origin.asked.get('/pictures/a.bin')).toBe(1);
    expect(await second.stop()).toBe(0);
  });
});
