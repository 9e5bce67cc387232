import { hash, randomBytes } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../../support/ports.ts';
import { installed, modelProgram } from '../../../support/programs.ts';
import { REGISTRY_PROGRAMS, startRegistry } from '../programs/registry.ts';
import { Stage } from '../stage.ts';
import { Pipeline } from './pipeline.ts';

const OLLAMA = modelProgram('ollama');
const MANIFEST = 'application/vnd.docker.distribution.manifest.v2+json';

it.runIf(installed(...REGISTRY_PROGRAMS, OLLAMA))(
  'Ollama pulls a preloaded model while its registry is down',
  async () => {
    const stage = new Stage();
    onTestFinished(() => stage.close());
    const port = await startRegistry(stage);
    const repository = `http://127.0.0.1:${port}/v2/library/tiny`;
    const upload = async (mediaType: string, body: Buffer<ArrayBuffer>) => {
      const digest = `sha256:${hash('sha256', body)}`;
      const { headers } = await fetch(`${repository}/blobs/uploads/`, { method: 'POST' });
      await fetch(`${headers.get('location')}&digest=${digest}`, { method: 'PUT', body });
      return { mediaType, digest, size: body.length };
    };
    const config = await upload('application/vnd.docker.container.image.v1+json', Buffer.from('{}'));
    const weights = await upload('application/vnd.ollama.image.model', randomBytes(12_000_000));
    await fetch(`${repository}/manifests/v1`, {
      method: 'PUT',
      headers: { 'content-type': MANIFEST },
      body: JSON.stringify({ schemaVersion: 2, mediaType: MANIFEST, config, layers: [weights] }),
    });
    const pipeline = await Pipeline.start(stage, { port, toml: 'preset = "oci"' });
    await pipeline.confirm(`${pipeline.host}/library/tiny:v1`);
    pipeline.stopOrigin();

    const own = await freePort();
    const env = {
      OLLAMA_HOST: `127.0.0.1:${own}`,
      OLLAMA_MODELS: stage.folder('models'),
      OLLAMA_NO_CLOUD: '1',
    };
    await stage.serve(own, OLLAMA, ['serve'], { env });
    await stage.run(OLLAMA, ['pull', '--insecure', `http://${pipeline.host}/library/tiny:v1`], { env });
    expect(readdirSync(join(env.OLLAMA_MODELS, 'blobs'))).toContain(weights.digest.replace(':', '-'));
  },
  180_000,
);
