import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http } from '../../e2e/daemon.ts';
import { isAudit } from '../../support/audits.ts';
import { installed } from '../../support/programs.ts';
import { elapse } from '../../support/real-time.ts';
import {
  buildImage,
  type Image,
  REGISTRY_PROGRAMS,
  skopeo,
  startRegistry,
  startTokenService,
} from './programs/registry.ts';
import { KEY, REGION, S3_PROGRAMS, SECRET, serveS3 } from './programs/s3.ts';
import { isCheck, Relay } from './relay.ts';
import { httpPortOf, Site } from './site.ts';
import { Stage, writeFiles } from './stage.ts';

const [ANN, BOB, MIRROR] = ['ann:first', 'bob:second', 'mirror:third-password'];
const NAME = 'team/app:v1';
const ACCEPT = 'application/vnd.oci.image.manifest.v1+json';

describe.runIf(installed(...REGISTRY_PROGRAMS, ...S3_PROGRAMS, 'htpasswd'))(
  'A private registry on S3',
  () => {
    const stage = new Stage();
    let image: Image;
    let bucket: Relay;
    let withTokens: Relay;
    let site: Site;
    let users: string;

    beforeAll(async () => {
      const buckets = stage.folder('buckets');
      image = await buildImage(stage);
      // A registry has the same layout on disk and in a bucket.
      const onDisk = await startRegistry(stage, {
        storage: { filesystem: { rootdirectory: join(buckets, 'images') } },
      });
      await skopeo(stage, `127.0.0.1:${onDisk}`).push(image, NAME);
      bucket = await Relay.start(stage, { port: await serveS3(stage, buckets) });
      const s3 = {
        accesskey: KEY,
        secretkey: SECRET,
        region: REGION,
        regionendpoint: bucket.url,
        bucket: 'images',
        secure: false,
      };
      const storage = { s3, maintenance: { uploadpurging: { enabled: false } } };
      users = join(stage.folder('users'), 'htpasswd');
      const lines = await Promise.all(
        [ANN, BOB].map((login) => stage.run('htpasswd', ['-Bbn', ...login.split(':')])),
      );
      writeFileSync(users, lines.join(''));
      const port = await startRegistry(stage, {
        storage,
        auth: { htpasswd: { realm: 'registry', path: users } },
      });
      const auth = await startTokenService(stage, MIRROR);
      withTokens = await Relay.start(stage, { port: await startRegistry(stage, { storage, auth }) });
      const secrets = stage.folder('secrets');
      writeFiles(secrets, { registry: `${MIRROR}\n` });
      const preset = 'preset = "oci"\nfollow = ["127.0.0.1"]';
      const mirror = `id = "mirror"\nhosts = ["localhost"]\norigin = "${withTokens.url}"\noriginAuth.secret = "registry"`;
      // The registry cannot upload to rclone, so pushes go to one with a disk.
      const writable = await startRegistry(stage, { auth: { htpasswd: { realm: 'registry', path: users } } });
      const rules = `rules = [{ path = ["/v2/disk/*"], origin = "http://127.0.0.1:${writable}", originHost = "$origin" }]`;
      const toml = `${preset}\nauthorize = "origin"\n${rules}\n[[sites]]\n${mirror}\n${preset}`;
      const flags = ['--secrets-directory', secrets, '--log-level', 'debug'];
      site = await Site.start(stage, { port, pops: 3, toml, flags });
    }, 180_000);
    afterAll(() => stage.close());

    const hostOf = (pop: number, name = '127.0.0.1') => `${name}:${httpPortOf(site.cluster.pops[pop])}`;
    /** Returns the hashes that PoPs have downloaded from the bucket. Only the registry's own requests are not presigned. */
    const downloads = () =>
      bucket.requests
        .filter((one) => one.method === 'GET' && one.target.includes('X-Amz-Signature') && !isAudit(one))
        .map(({ target }) => /[0-9a-f]{64}/.exec(target)?.[0]);
    const basic = (login: string) => ({ authorization: `Basic ${btoa(login)}` });
    /** Expects that a late peer explains each further fetch. */
    const expectRepeats = (fetches: number, before: number) =>
      expect.poll(() => site.repeats()).toBeGreaterThanOrEqual(before + fetches);
    let visitor: Relay;

    it('sends each layer once for three PoPs and two users, and only consent for later pulls', async () => {
      visitor = await site.visitor();
      expect(await skopeo(stage, visitor.host, ANN).pull(NAME)).toEqual(image.hashes);
      for (const [pop, login] of [
        [0, BOB],
        [1, ANN],
        [2, ANN],
      ] as const) {
        site.move(visitor, pop);
        const before = await site.repeats();
        const { length } = site.origin.requests;
        expect(await skopeo(stage, visitor.host, login).pull(NAME)).toEqual(image.hashes);
        const fetched = site.origin.requests
          .slice(length)
          .filter((request) => request.method !== 'HEAD' && request.target !== '/v2/')
          .filter((request) => !isCheck(request) && !isAudit(request));
        await expectRepeats(fetched.length, before);
      }
      // All but the manifest are blobs.
      expect(new Set(downloads()).size).toBe(image.hashes.length - 1);
      await expectRepeats(downloads().length - new Set(downloads()).size, 0);
      process.stdout.write(
        `private registry | 4 pulls at 3 PoPs | ${downloads().length} downloads of ${new Set(downloads()).size} blobs from the bucket\n`,
      );
    });

    it('gives no byte to a client without credentials, with wrong ones, or with revoked ones', async () => {
      writeFileSync(users, readFileSync(users, 'utf8').replace(/^bob:.*$/m, ''));
      // The first PoP remembers Bob for a minute.
      await elapse(60_000, 'expiry');
      const paths = ['manifests/v1', ...downloads().map((hash) => `blobs/sha256:${hash}`)];
      for (const pop of [0, 1, 2]) {
        site.move(visitor, pop);
        await expect(skopeo(stage, visitor.host, BOB).pull(NAME)).rejects.toThrow(
          /unauthorized|authentication/,
        );
        for (const path of paths) {
          const get = (headers: object) =>
            http({
              url: `http://${hostOf(pop)}/v2/team/app/${path}`,
              headers: { host: visitor.host, accept: ACCEPT, ...headers },
            });
          const allowed = await get(basic(ANN));
          expect(allowed.status).toBe(200);
          if (path.startsWith('blobs')) expect(allowed.headers['cache-status']).toContain('; hit');
          for (const headers of [{}, { range: 'bytes=0-9' }, basic('ann:wrong'), basic(BOB)])
            expect(await get(headers)).toMatchObject({
              status: 401,
              text: expect.stringContaining('UNAUTHORIZED'),
            });
        }
      }
    }, 180_000);

    it('takes a push from a user, and from nobody else', async () => {
      const other = await buildImage(stage);
      await expect(skopeo(stage, visitor.host).push(other, 'disk/new:v1')).rejects.toThrow(
        /unauthorized|authentication/,
      );
      await skopeo(stage, visitor.host, ANN).push(other, 'disk/new:v1');
      expect(await skopeo(stage, visitor.host, ANN).pull('disk/new:v1')).toEqual(other.hashes);
    });

    it('sends each layer once if all PoPs of a mirror want it at the same time', async () => {
      const hashes = [...new Set(downloads())].filter((hash) => image.hashes.includes(hash ?? ''));
      const [before, repeats] = [downloads().length, await site.repeats()];
      const read = (pop: number, hash = '') =>
        http({
          url: `http://${hostOf(pop)}/v2/team/app/blobs/sha256:${hash}`,
          headers: { host: 'localhost:1' },
        });
      const responses = await Promise.all(hashes.flatMap((hash) => [0, 1, 2].map((pop) => read(pop, hash))));
      expect(responses.filter(({ status }) => status !== 200)).toEqual([]);
      expect(new Set(downloads().slice(before))).toEqual(new Set(hashes));
      await expectRepeats(downloads().length - before - hashes.length, repeats);
    });

    it('is mirrored with the tokens of the PoPs, which show their secret nowhere', async () => {
      const host = hostOf(0, 'localhost');
      expect(await skopeo(stage, host).pull(NAME)).toEqual(image.hashes);
      const head = () =>
        http({
          url: `http://${hostOf(0)}/v2/team/app/manifests/v1`,
          method: 'HEAD',
          headers: { host, accept: ACCEPT },
        });
      const digest = (await head()).headers['docker-content-digest'];
      expect(image.hashes).toContain(digest?.replace('sha256:', ''));
      // The response to HEAD leaves before the manifest is stored.
      await expect.poll(async () => (await head()).headers['cache-status']).toContain('; hit');
      const before = withTokens.requests.length;
      expect((await head()).headers).toMatchObject({
        'docker-content-digest': digest,
        'cache-status': expect.stringContaining('; hit'),
      });
      expect(await skopeo(stage, host).pull(NAME)).toEqual(image.hashes);
      expect(withTokens.requests.slice(before).filter((request) => !isCheck(request))).toEqual([]);
      await expect(skopeo(stage, host).push(image, 'team/other:v1')).rejects.toThrow();

      const [pop] = site.cluster.pops;
      const shown = JSON.stringify([pop?.log(), await pop?.rpc('status'), await pop?.rpc('config')]);
      for (const secret of ['third-password', btoa(MIRROR), 'X-Amz-Signature', 'Bearer '])
        expect(shown).not.toContain(secret);
    });
  },
);
