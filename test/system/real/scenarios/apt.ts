import { program } from '../harness/program.ts';
import { APT_PROGRAMS, startAptRepository } from '../programs/apt.ts';

export const apt = program({
  name: 'apt',
  needs: APT_PROGRAMS,
  preset: 'apt',
  start: ({ stage }) => startAptRepository(stage),
  async scenario(run, { client, publish }) {
    const [ann, bob, eve] = run.users;
    async function install() {
      const machine = client(run.url);
      await machine.update();
      return machine.download();
    }

    await run.twice('install', ann, install);
    await run.step('install', bob, install);
    await run.publish(() => publish(['app'], 2));
    for (const user of [bob, eve]) await run.step('install', user, install);
  },
});
