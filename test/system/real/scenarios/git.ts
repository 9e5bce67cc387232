import { program } from '../harness/program.ts';
import { GIT_PROGRAMS, startGitServer } from '../programs/git.ts';
import { writeFiles } from '../stage.ts';
import { contentOf, hashesOf } from './repository.ts';

const CONFIG = `[user]\nname = Test\nemail = test@example.test
  [init]\ndefaultBranch = main
  [lfs]\nlocksverify = false
  [filter "lfs"]\nprocess = git-lfs filter-process\nrequired = true\n`;

/** Returns the files of a commit: 5 MB for git itself and 12 MB for git-lfs at first, then a part of both. */
function filesOf(version: number) {
  const names = (count: number, folder: string) => Array.from({ length: count }, (_, n) => `${folder}/${n}`);
  const sized = (bytes: number) => (name: string) => [name, contentOf(name, version, bytes)] as const;
  return Object.fromEntries([
    ...names(version === 1 ? 5 : 2, 'code').map(sized(1_000_000)),
    ...names(version === 1 ? 4 : 1, 'large').map(sized(3_000_000)),
  ]);
}

/** A git repository with large files. Users publish by pushing to the site. */
export const git = program({
  name: 'git, git-lfs',
  needs: GIT_PROGRAMS,
  rules: 'rules = [{ path = ["/objects/*"], lifetime = "30d" }]',
  start: async ({ stage, url }) => ({ port: await startGitServer(stage, url) }),
  async scenario(run) {
    const [ann, bob, eve] = run.users;
    const HOME = run.stage.folder('home');
    writeFiles(HOME, { '.gitconfig': CONFIG });
    const env = {
      HOME,
      GIT_CONFIG_NOSYSTEM: '1',
      GIT_TERMINAL_PROMPT: '0',
      REMOTE: `${run.url}/project.git`,
    };
    const shell = (cwd: string, script: string) => run.stage.run('sh', ['-ec', script], { cwd, env });
    const contents = (cwd: string) => hashesOf(cwd, /^(code|large)\//);

    async function clone(cwd = run.stage.folder('clone')): Promise<string[]> {
      await shell(cwd, 'git clone $REMOTE .');
      return contents(cwd);
    }

    async function push(version: number): Promise<void> {
      const cwd = run.stage.folder('work');
      await clone(cwd);
      writeFiles(cwd, { '.gitattributes': 'large/* filter=lfs -text\n', ...filesOf(version) });
      await shell(cwd, `git add .; git commit -m ${version}; git lfs push origin HEAD; git push origin HEAD`);
    }

    const kept = run.stage.folder('kept');
    // A write through another PoP would purge the files once, between the two counted clones.
    await run.step('first push', ann, () => push(1));
    await run.twice('clone', ann, () => clone());
    await run.step('clone', bob, () => clone(kept));
    await run.step('second push', eve, () => push(2));
    await run.step('pull', bob, () => shell(kept, 'git pull').then(() => contents(kept)));
    await run.step('new clone', ann, () => clone());
  },
});
