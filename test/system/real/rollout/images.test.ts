import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { http } from '../../../e2e/daemon.ts';
import { isAudit } from '../../../support/audits.ts';
import { installed } from '../../../support/programs.ts';
import { buildImage, REGISTRY_PROGRAMS, skopeo, startRegistry } from '../programs/registry.ts';
import { Stage } from '../stage.ts';
import { Pipeline } from './pipeline.ts';

describe.runIf(installed(...REGISTRY_PROGRAMS, 'curl'))('A pipeline that ships an image', () => {
  const stage = new Stage();
  let pipeline: Pipeline;
  let registry: ReturnType<typeof skopeo>;

  beforeAll(async () => {
    const port = await startRegistry(stage);
    registry = skopeo(stage, `127.0.0.1:${port}`);
    const other = `[[sites]]\nid = "other"\nhosts = ["other.test"]\norigin = "http://127.0.0.1:${port}"`;
    pipeline = await Pipeline.start(stage, { port, toml: `preset = "oci"\n${other}` });
  }, 120_000);
  afterAll(() => stage.close());

  const pulls = (name: string) => pipeline.atEach(() => skopeo(stage, pipeline.host).pull(name));
  const call = (token: string, path: string, method = 'GET', body?: string) =>
    http({
      url: pipeline.api + path,
      method,
      headers: { authorization: `Bearer ${token}` },
      ...(body && { body }),
    });

  it('is confirmed by one curl', async () => {
    const image = await buildImage(stage);
    await registry.push(image, 'team/tool:v1');
    const output = await stage.run('curl', [
      ...['--fail-with-body', '--oauth2-bearer', pipeline.token],
      ...['--data', `${pipeline.host}/team/tool:v1`, `${pipeline.api}/preloads?wait=1m`],
    ]);
    expect(JSON.parse(output)).toMatchObject({ state: 'confirmed' });
    const before = pipeline.site.origin.requests.length;
    expect(await pulls('team/tool:v1')).toEqual([image.hashes, image.hashes, image.hashes]);
    const blobs = pipeline.site.origin.requests
      .slice(before)
      .filter((one) => one.target.includes('/blobs/') && !isAudit(one));
    expect(blobs).toEqual([]);
  }, 120_000);

  it('has a token that can do nothing else', async () => {
    const { token } = pipeline;
    const start = (args: string[], given = token) => pipeline.preload(args, { token: given });
    const name = `${pipeline.host}/team/tool:v1`;
    const refusals = {
      wrong: await start([name], `${token.slice(0, -4)}AAAA`),
      ofPurges: await start([name], await pipeline.createToken({ name: 'cms', site: 'main' })),
      foreign: await start([name], await pipeline.createToken({ name: 'b', site: 'other', preload: true })),
      forced: await start([name, '--force']),
      kept: await start([name, '--keep', '30d']),
      large: await start(
        [name],
        await pipeline.createToken({ name: 'c', site: 'main', preload: true, maxBytes: 1_000_000 }),
      ),
      expired: await start(
        [name],
        await pipeline.createToken({ name: 'd', site: 'main', preload: true, forMs: 1 }),
      ),
    };
    for (const [why, { code, output }] of Object.entries(refusals)) {
      process.stdout.write(`${why}: ${output}`);
      expect.soft(code, why).not.toBe(0);
      expect.soft(output, why).toMatch(/token/);
    }
    expect((await call(token, '/service/main/purge_all', 'POST')).text).toContain('is not for purges');
    const purge = await http({
      url: `http://${pipeline.host}/v2/team/tool/manifests/v1`,
      method: 'PURGE',
      headers: { authorization: `Bearer ${token}` },
    });
    expect(purge.status).toBe(401);

    const [{ id }] = JSON.parse((await call(token, '/preloads')).text).releases;
    const stranger = await pipeline.createToken({ name: 'e', site: 'other', preload: true });
    expect(JSON.parse((await call(stranger, '/preloads')).text).releases).toEqual([]);
    for (const [path, method] of [[id], [`${id}/files`], [id, 'DELETE']])
      expect((await call(stranger, `/preloads/${path}`, method)).status).toBe(404);
    await pipeline.site.cluster.pops[0]!.rpc('token.revoke', { name: 'e' });
    await expect.poll(async () => (await call(stranger, '/preloads')).status, { timeout: 20_000 }).toBe(401);
  }, 120_000);

  it('confirms a moved tag only when all PoPs serve the new image, which outlasts the registry', async () => {
    const [old, image] = [await buildImage(stage), await buildImage(stage)];
    await registry.push(old, 'team/app:prod');
    expect(await pulls('team/app:prod')).toEqual([old.hashes, old.hashes, old.hashes]);
    await registry.push(image, 'team/app:prod');
    const before = pipeline.site.origin.received;
    await pipeline.confirm(`${pipeline.host}/team/app:prod`);
    const all = [image.hashes, image.hashes, image.hashes];
    expect(await pulls('team/app:prod')).toEqual(all);
    const sent = pipeline.site.origin.received - before;
    process.stdout.write(`the origin has sent ${sent} bytes for an image of 14.3 MB\n`);
    expect(sent).toBeLessThan(1.1 * 14_400_000);

    pipeline.stopOrigin();
    expect(await pulls('team/app:prod')).toEqual(all);
    // containerd resolves the tag with HEAD and this list of types, and then asks for the digest.
    const accept = [
      'application/vnd.docker.distribution.manifest.v2+json',
      'application/vnd.docker.distribution.manifest.list.v2+json',
      'application/vnd.oci.image.manifest.v1+json',
      'application/vnd.oci.image.index.v1+json',
      '*/*',
    ].join(', ');
    await pipeline.atEach(async () => {
      const head = (name: string) =>
        http({
          url: `http://${pipeline.host}/v2/team/app/manifests/${name}?ns=registry.test`,
          method: 'HEAD',
          headers: { accept },
        });
      const digest = (await head('prod')).headers['docker-content-digest'] ?? '';
      expect(image.hashes).toContain(digest.replace('sha256:', ''));
      expect((await head(digest)).status).toBe(200);
    });
  }, 180_000);
});
