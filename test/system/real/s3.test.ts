import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http, until } from '../../e2e/daemon.ts';
import { installed } from '../../support/programs.ts';
import { presign, S3_PROGRAMS, s3Client, startS3 } from './programs/s3.ts';
import { Site } from './site.ts';
import { Stage } from './stage.ts';

const REPORT = randomBytes(50_000);
const FILM = randomBytes(10_000_000);

describe.runIf(installed(...S3_PROGRAMS))('S3 with heuristic lifetimes', () => {
  const stage = new Stage();
  let port: number;
  let site: Site;
  beforeAll(async () => {
    port = await startS3(stage, { 'files/report.pdf': REPORT, 'files/film.mp4': FILM });
    site = await Site.start(stage, { port, epoch: '2s', flags: ['--http-heuristic', '0.1'] });
  });
  afterAll(() => stage.close());

  it('lists and gets with signed requests, and adds no load', async () => {
    const runs = await site.runs('S3, heuristic', async ({ url }) => {
      const rclone = s3Client(stage, url);
      expect(await rclone.list('files')).toEqual(['film.mp4', 'report.pdf']);
      expect((await rclone.get('files/report.pdf')).equals(REPORT)).toBe(true);
      expect((await rclone.get('files/film.mp4')).equals(FILM)).toBe(true);
    });
    // Only the origin can check a signature.
    for (const { clients, origin } of Object.values(runs)) expect(origin).toBe(clients);
  });

  it('serves a presigned URL until it expires, and nothing without a signature', async () => {
    const headers = { host: 's3.test' };
    const visitors = [await site.visitor(0), await site.visitor(1)];
    const atEachPop = (target: string) =>
      Promise.all(visitors.map(({ url }) => http({ url: url + target, headers })));
    const target = presign(headers.host, 'files/report.pdf', 15);
    for (const { body } of await atEachPop(target)) expect(body.equals(REPORT)).toBe(true);

    const directly = async (path: string) =>
      (await http({ url: `http://127.0.0.1:${port}${path}`, headers })).status;
    await until('the URL has expired', async () => (await directly(target)) !== 200);
    for (const refused of [target, '/files/report.pdf']) {
      const status = await directly(refused);
      expect(status).toBeGreaterThanOrEqual(400);
      expect((await atEachPop(refused)).map((response) => response.status)).toEqual([status, status]);
    }
  });
});
