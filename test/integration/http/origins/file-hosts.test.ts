import { readFileSync } from 'node:fs';
import { createServer, type IncomingHttpHeaders, type RequestListener } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import { text } from 'node:stream/consumers';
import { gzipSync } from 'node:zlib';
import { afterEach, describe, expect, it } from 'vitest';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { createOrigin } from '../../../../node/http/origins/client.ts';
import type { OriginRequest } from '../../../../node/http/origins/origin.ts';
import { trustSystem } from '../../../../node/platform/authorities.ts';
import { realClock } from '../../../support/edge-under-test.ts';
import { selfSigned } from '../../../support/self-signed.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';
import { Stage } from '../../../system/real/stage.ts';

describe('An origin with `fileHosts`', () => {
  const stage = new Stage();
  afterEach(() => stage.close());

  /** Starts an origin and its file host, which respond alike. */
  async function start(respond: RequestListener) {
    const seen: (IncomingHttpHeaders & { path: string })[] = [];
    const recording = () =>
      createServer((request, response) => {
        seen.push({ ...request.headers, path: request.url ?? '' });
        respond(request, response);
      });
    const [origin, files] = [await stage.listen(recording()), await stage.listen(recording())];
    const client = createOrigin({}, { clock: realClock, log: silentLog, metrics: new CountingMetrics() });
    stage.defer(() => client.close());
    const [host, folder] = [`http://127.0.0.1:${files}`, `/_files/127.0.0.1_${files}`];
    async function fetch(path: string, request: Partial<OriginRequest> = {}, keys: object = {}) {
      const table = {
        id: 'a',
        hosts: ['*'],
        origin: `http://127.0.0.1:${origin}`,
        fileHosts: [host],
        ...keys,
      };
      const site = { ...readSite(table), secret: new Uint8Array(32), accessKeys: [] };
      const response = await client.fetch({
        site,
        method: 'GET',
        host: 'forged.test',
        path,
        headers: [],
        ...request,
      });
      const fields = Object.fromEntries(response.headers);
      return { status: response.status, fields, body: await text(response.body) };
    }
    return { seen, host, folder, fetch };
  }

  it('keeps credentials from a file host, and its cookies from clients', async () => {
    const { seen, host, folder, fetch } = await start((_, response) =>
      response.writeHead(302, { location: 'b.whl', 'set-cookie': 'a=1' }).end(),
    );
    const secrets = ['authorization', 'cookie', 'x-api-key', 'x-forwarded-for', 'x-forwarded-host'];
    const headers = [...secrets, 'range'].map((name) => [name, 'secret'] as const);
    const originAuth = { kind: 'header', name: 'x-token', secret: 'unread' };
    const { fields } = await fetch(
      `${folder}/p/a.whl`,
      { headers },
      { originAuth, originHost: 'index.test' },
    );
    const { connection: _, ...received } = seen[0]!;
    expect(received).toEqual({ host: new URL(host).host, path: '/p/a.whl', range: 'secret' });
    expect([fields.location, fields['set-cookie']]).toEqual([`${folder}/p/b.whl`, undefined]);
    await expect(fetch(`${folder}/p/a.whl`, { method: 'DELETE' })).rejects.toMatchObject({
      data: { status: 405 },
    });
  });

  it.each([
    ['etag', 'if-none-match', '"v1"'],
    ['last-modified', 'if-modified-since', 'Sat, 02 Jan 2021 00:00:00 GMT'],
  ])(
    'revalidates an index by its %s, but only under the same settings',
    async (validator, condition, value) => {
      const { host, folder, fetch } = await start(({ headers }, response) => {
        if (headers[condition] === value) response.writeHead(304).end();
        else
          response.writeHead(200, { [validator]: value }).end(JSON.stringify({ dl: `${host}/c`, api: host }));
      });
      const ask = (publicUrl: string, ...headers: [string, string][]) =>
        fetch('/config.json', { headers }, { publicUrl });
      const { fields, body } = await ask('https://a.test', [condition, value]);
      expect(JSON.parse(body)).toEqual({ dl: `https://a.test${folder}/c`, api: host });
      expect(await ask('https://a.test', ['if-none-match', fields.etag!])).toMatchObject({
        status: 304,
        fields: { etag: fields.etag },
      });
      expect((await ask('https://b.test', ['if-none-match', fields.etag!])).body).toContain('https://b.test');
    },
  );

  it.each([1, 20_000])(
    'returns a compressed page with %i links whole, and nothing else changed',
    async (links) => {
      const pageAt = (start: string) => `<a href="${start}/ä.whl">ä</a>\n`.repeat(links);
      const { seen, host, folder, fetch } = await start(({ url }, response) => {
        const coding = url === '/simple/a/' && {
          'content-encoding': 'gzip',
          vary: 'Accept-Encoding, Accept',
        };
        response.writeHead(200, { 'content-type': 'text/html', 'repr-digest': 'sha-256=:a:', ...coding });
        response.end(coding ? gzipSync(pageAt(host)) : pageAt(host));
      });
      const { fields, body } = await fetch('/simple/a/', { headers: [['range', 'bytes=5-']] });
      expect(body === pageAt(folder)).toBe(true);
      expect([fields.vary, fields['content-encoding'], fields['repr-digest'], seen[0]?.range].join()).toBe(
        'Accept,,,',
      );
      expect((await fetch('/whl/cpu/a/')).body === pageAt(folder)).toBe(true);
      expect((await fetch('/simple/a/notes.txt')).body === pageAt(host)).toBe(true);
    },
  );

  it('trusts a file host with an authority of the system, although the origin has its own', async () => {
    const [own, common] = [
      selfSigned(stage.folder('own'), ['own.test']),
      selfSigned(stage.folder('common'), ['localhost']),
    ];
    const tls = { cert: readFileSync(common.certificate), key: readFileSync(common.key) };
    const port = await stage.listen(createSecureServer(tls, (_, response) => response.end('wheel')));
    const system = trustSystem() as string[];
    system.push(String(tls.cert));
    stage.defer(() => system.pop());
    const { fetch } = await start((_, response) => response.end());
    const server = `https://localhost:${port}`;
    const keys = { origin: server, fileHosts: [server], originTls: { ca: own.certificate } };
    expect((await fetch(`/_files/localhost_${port}/a.whl`, {}, keys)).body).toBe('wheel');
    await expect(fetch('/a.whl', {}, keys)).rejects.toMatchObject({
      code: expect.stringMatching(/^ORIGIN_/),
    });
  });

  it('fails for an index that cannot be decompressed', async () => {
    const { fetch } = await start((_, response) =>
      response.writeHead(200, { 'content-encoding': 'gzip', 'content-type': 'text/html' }).end('no'),
    );
    await expect(fetch('/simple/a/')).rejects.toMatchObject({ code: 'ORIGIN_PROTOCOL' });
  });
});
