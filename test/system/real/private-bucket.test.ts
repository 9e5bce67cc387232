import { createHash, randomBytes } from 'node:crypto';
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Daemon, http, startDaemon, until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { KEY, presign, S3_PROGRAMS, SECRET, s3Client, serveS3 } from './programs/s3.ts';
import { Relay } from './relay.ts';
import { Stage, settle, writeFiles } from './stage.ts';

const MIB = 1024 ** 2;
/** The film is read in ranges that do not coincide with its slices. */
const RANGE_BYTES = 3 * MIB + 1234;
const FILM_BYTES = 24 * MIB;
const ODD = 'a b~[1]+ü&(x).txt';

const sha256 = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');

describe.runIf(installed(...S3_PROGRAMS))('A private bucket', () => {
  const stage = new Stage();
  const ranges: { readonly range: string; readonly hash: string }[] = [];
  let secrets: string;
  let bucket: Relay;
  let pop: Daemon;

  beforeAll(async () => {
    const buckets = stage.folder('buckets');
    writeFiles(join(buckets, 'site'), {
      'index.html': 'home',
      'docs/index.html': 'docs',
      [ODD]: 'odd',
      'other.txt': 'other',
    });
    for (let start = 0; start < FILM_BYTES; start += RANGE_BYTES) {
      const bytes = randomBytes(Math.min(RANGE_BYTES, FILM_BYTES - start));
      appendFileSync(join(buckets, 'site/film.mp4'), bytes);
      ranges.push({ range: `bytes=${start}-${start + bytes.length - 1}`, hash: sha256(bytes) });
    }
    settle(join(buckets, 'site/film.mp4'));
    bucket = await Relay.start(stage, { port: await serveS3(stage, buckets) });
    secrets = stage.folder('secrets');
    const config = `secrets.directory = "${secrets}"
      [[sites]]
      id = "static"
      hosts = ["www.test"]
      origin = "${bucket.url}/site"
      preset = "s3"
      originAuth.secret = "bucket"
      [[sites]]
      id = "signed"
      hosts = ["*"]
      origin = "${bucket.url}"
      authorize = "origin"
      rules = [{ path = ["/*/*"], lifetime = "1h", key.query = [] }]`;
    const directory = stage.folder('pop');
    writeFiles(directory, { 'presage.toml': config });
    pop = await startDaemon(join(directory, 'data'), ['--config', join(directory, 'presage.toml')]);
    stage.defer(() => pop.stop('SIGKILL'));
  }, 300_000);
  afterAll(() => stage.close());

  const get = (path: string, headers = {}, method = 'GET') =>
    http({ url: pop.ready.http + path, method, headers: { host: 'www.test', ...headers } });
  const problems = async () =>
    (await pop.rpc<{ lacks: string[] }>('status')).lacks.filter((lack) => lack.includes('secret'));

  it('reports a missing secret and a wrong one, and takes the right one without a signal', async () => {
    expect([(await get('/')).status, await problems()]).toEqual([
      502,
      [expect.stringContaining('"bucket" is missing')],
    ]);
    writeFiles(secrets, { bucket: `${KEY}:WRONG` });
    expect([(await get('/')).status, await problems()]).toEqual([
      502,
      [expect.stringContaining('SignatureDoesNotMatch')],
    ]);
    writeFiles(secrets, { bucket: `${KEY}:${SECRET}\n` });
    await until('the secret is accepted', async () => (await get('/')).status === 200);
    expect(await problems()).toEqual([]);
  });

  it('is a static site that can be neither listed nor changed', async () => {
    const texts = [];
    for (const path of ['/', '/?list-type=2', '/docs/', `/${encodeURIComponent(ODD)}`, encodeURI(`/${ODD}`)])
      texts.push((await get(path)).text);
    expect(texts).toEqual(['home', 'home', 'docs', 'odd', 'odd']);
    expect((await get('/docs/')).headers['cache-status']).toContain('; hit');
    expect(await get('/docs')).toMatchObject({ status: 302, headers: { location: '/docs/' } });
    expect(await get('/missing')).toMatchObject({ status: 404, text: 'Not Found\n' });
    for (const method of ['PUT', 'DELETE']) expect((await get('/index.html', {}, method)).status).toBe(405);
  });

  it('serves a large file in ranges, the second time without the bucket', async () => {
    // Backwards, so that no range continues the previous one.
    const read = async () => {
      const [before, startedAt] = [bucket.requests.length, performance.now()];
      for (const { range, hash } of ranges.toReversed()) {
        const { status, body } = await get('/film.mp4', { range });
        expect([range, status, sha256(body)]).toEqual([range, 206, hash]);
      }
      const asked = bucket.requests
        .slice(before)
        .map(({ headers }) => headers.range?.match(/\d+/g)?.map(Number) ?? []);
      const bytes = asked.reduce((sum, [first = 0, last = FILM_BYTES - 1]) => sum + last - first + 1, 0);
      const seconds = ((performance.now() - startedAt) / 1000).toFixed(1);
      process.stdout.write(
        `private bucket | ${FILM_BYTES / MIB} MiB in ${ranges.length} ranges, ${seconds} s | ${asked.length} requests for ${(bytes / MIB).toFixed(1)} MiB at the bucket\n`,
      );
      return bytes;
    };
    // The first range reaches the origin as it came, and the slices at its ends are then fetched whole.
    expect(await read()).toBeLessThanOrEqual(FILM_BYTES + 2 * MIB);
    expect(await read()).toBe(0);
  }, 900_000);

  it('stores an object once for all signatures, each of which the bucket checks', async () => {
    const host = new URL(pop.ready.http ?? '').host;
    const before = bucket.requests.length;
    for (const seconds of [100, 200])
      expect((await get(presign(host, 'site/other.txt', seconds), { host })).text).toBe('other');
    expect(String(await s3Client(stage, `http://${host}`).get('site/other.txt'))).toBe('other');
    const whole = bucket.requests
      .slice(before)
      .filter(({ method, headers }) => method === 'GET' && !headers.range);
    expect(whole).toHaveLength(1);
    for (const refused of [
      '/site/other.txt',
      presign(host, 'site/other.txt', 100).replace('Expires=100', 'Expires=900'),
    ])
      expect((await get(refused, { host })).status).toBeGreaterThanOrEqual(400);
    expect(await s3Client(stage, `http://${host}`).list('site')).toContain('other.txt');
  });
});
