import { program } from '../harness/program.ts';
import { NPM_PROGRAMS, startVerdaccio } from '../programs/npm.ts';

export const npm = program({
  name: 'npm',
  needs: NPM_PROGRAMS,
  preset: 'npm',
  start: ({ stage }) => startVerdaccio(stage),
  async scenario(run, { client }) {
    const [ann, bob, eve] = run.users;
    const author = () => client(run.url, { signedIn: true });
    const fetchTool = async () => {
      const paths = ['/@private%2ftool', '/@private/tool/-/tool-1.0.0.tgz'];
      const responses = run.users.flatMap((user) => paths.map((path) => user.get(path)));
      return (await Promise.all(responses)).map(({ status }) => status);
    };

    await run.twice('install', ann, () => client(run.url).install('app'));
    await run.step('Bob publishes', bob, () => author().publish('app', '1.1.0'));
    await run.soon('latest', ann, () => client(run.url).latest('app'));
    await run.step('Bob uses a private package', bob, async () => {
      await author().publish('@private/tool', '1.0.0');
      return author().install('@private/tool');
    });
    await run.step('guests want it', eve, fetchTool);
  },
});
