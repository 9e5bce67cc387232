import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '../../../support/programs.ts';
import { download, HUB_PROGRAMS, HUB_TOKEN, Hub, hashesOf } from '../programs/hub.ts';
import { Stage } from '../stage.ts';
import { Pipeline } from './pipeline.ts';

describe.runIf(installed(...HUB_PROGRAMS))('A pipeline that ships a model', () => {
  const stage = new Stage();
  const first = {
    'README.md': Buffer.from('# First'),
    'config.json': Buffer.from('{}'),
    'onnx/model (fp16).onnx': randomBytes(9_000_000),
    'model.safetensors': randomBytes(13_000_000),
  };
  const second = { ...first, 'README.md': Buffer.from('# Second') };
  let hub: Hub;
  let pipeline: Pipeline;

  beforeAll(async () => {
    hub = await Hub.start(stage);
    pipeline = await Pipeline.start(stage, {
      port: hub.port,
      toml: 'preset = "huggingface"\nfollow = ["localhost"]',
    });
  }, 120_000);
  afterAll(() => stage.close());

  const sent = () => hub.downloads.reduce((sum, { bytes }) => sum + bytes, 0);
  const get = (model: string, options = {}) => download(stage, `http://${pipeline.host}`, model, options);
  const thrice = (files: typeof first) => [0, 1, 2].map(() => hashesOf(files));

  it('serves a public model from the store, also to a client with a token and Xet', async () => {
    const files = { 'config.json': Buffer.from('{}'), 'weights.bin': randomBytes(12_000_000) };
    hub.commit('team/asked', files);
    expect(await get('team/asked', { token: HUB_TOKEN })).toEqual(hashesOf(files));
    const before = sent();
    expect(await get('team/asked')).toEqual(hashesOf(files));
    const { 'weights.bin': weights } = hashesOf(files);
    expect(await get('team/asked', { token: HUB_TOKEN, file: 'weights.bin' })).toEqual({
      'weights.bin': weights,
    });
    expect(sent() - before).toBeLessThan(2_000_000);
    expect(hub.downloads.filter(({ path }) => path.includes('xet'))).toEqual([]);
  }, 120_000);

  it('passes a gated model through', async () => {
    const files = { 'secret.json': Buffer.from('{"a":1}'), 'gated.bin': randomBytes(300_000) };
    hub.commit('team/gated', files);
    expect(await get('team/gated', { token: HUB_TOKEN })).toEqual(hashesOf(files));
    for (const file of Object.keys(files))
      await expect(get('team/gated', { file })).rejects.toThrow('GatedRepoError');
  }, 120_000);

  it('confirms a revision, and fetches no weights for one with another README', async () => {
    hub.commit('team/model', first);
    const before = sent();
    await pipeline.confirm(`${pipeline.host}/team/model@main`);
    expect(await pipeline.atEach(() => get('team/model'))).toEqual(thrice(first));
    const once = sent() - before;
    expect(once).toBeLessThan(1.1 * 22_000_000);

    hub.commit('team/model', second);
    await pipeline.confirm(`${pipeline.host}/team/model@main`);
    const again = sent() - before - once;
    process.stdout.write(`the hub has sent ${once} bytes of 22 MB of weights, and then ${again}\n`);
    expect(again).toBeLessThan(200_000);

    pipeline.stopOrigin();
    expect(await pipeline.atEach(() => get('team/model', { token: HUB_TOKEN }))).toEqual(thrice(second));
    expect(await get('team/model', { file: 'README.md' })).toEqual(
      hashesOf({ 'README.md': second['README.md'] }),
    );
  }, 180_000);
});
