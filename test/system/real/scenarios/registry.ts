import { program } from '../harness/program.ts';
import { buildImage, REGISTRY_PROGRAMS, skopeo, startRegistry } from '../programs/registry.ts';

export const registry = program({
  name: 'skopeo',
  needs: REGISTRY_PROGRAMS,
  build: async (stage) => ({ first: await buildImage(stage), second: await buildImage(stage) }),
  start: async ({ stage, built }) => ({ ...built, port: await startRegistry(stage) }),
  async scenario(run, { first, second }) {
    const [ann, bob] = run.users;
    const { push, pull } = skopeo(run.stage, run.host);

    await run.step('push', bob, async () => void (await push(first, 'team/app:v1')));
    await run.twice('pull', ann, () => pull('team/app:v1'));
    await run.step('move the tag', bob, async () => void (await push(second, 'team/app:v1')));
    await run.soon('pull', ann, () => pull('team/app:v1'));
  },
});
