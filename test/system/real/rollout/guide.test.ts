import { readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { PRESAGE } from '../../../e2e/daemon.ts';
import { installed } from '../../../support/programs.ts';
import { scriptOf } from '../../docs/page.ts';
import { buildImage, REGISTRY_PROGRAMS, skopeo, startRegistry } from '../programs/registry.ts';
import { Stage } from '../stage.ts';
import { Pipeline } from './pipeline.ts';

it.runIf(installed(...REGISTRY_PROGRAMS, 'curl'))(
  'runs all commands in docs/guides/rollout.md',
  async () => {
    const stage = new Stage();
    onTestFinished(() => stage.close());
    const port = await startRegistry(stage);
    const pipeline = await Pipeline.start(stage, { port, toml: 'preset = "oci"' });
    const [cwd, image] = [stage.folder('job'), await buildImage(stage)];
    symlinkSync(image.directory, join(cwd, 'image'));
    const page = readFileSync(join(import.meta.dirname, '../../../../docs/guides/rollout.md'), 'utf8')
      .replaceAll('hub.example.net', pipeline.host)
      .replaceAll('registry.example.com', `127.0.0.1:${port}`)
      .replace('create ci', `create guide --data-dir ${pipeline.site.cluster.pops[1]!.dataDir}`)
      .replace('--site hub', '--site main')
      .replace('skopeo copy', 'skopeo --insecure-policy copy --dest-tls-verify=false');
    const script = `presage() { '${process.execPath}' '${PRESAGE}' "$@"; }\n${scriptOf(page)}`;
    await stage.run('bash', ['-c', script], { cwd, env: { PRESAGE_API: pipeline.api } });
    pipeline.stopOrigin();
    const pulled = await pipeline.atEach(() => skopeo(stage, pipeline.host).pull('team/app:v1'));
    expect(pulled).toEqual([image.hashes, image.hashes, image.hashes]);
  },
  240_000,
);
