import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, renameSync, statSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { IS_LONG } from '../../../programs.ts';
import { type Program, program } from '../harness/program.ts';
import { startNginx } from '../programs/nginx.ts';
import type { Stage } from '../stage.ts';

/** The dependencies of the package `app`. */
const LIBRARIES = ['liba', 'libb', 'libc', 'libd', 'libe', 'libf'];
const PACKAGES = ['app', ...LIBRARIES];

export const dependenciesOf = (name: string): string[] => (name === 'app' ? LIBRARIES : []);

/** Returns the packages that have a version. Some stay at the first, so that clients mix old and new files. */
export const packagesOf = (version: number): string[] => (version === 1 ? PACKAGES : PACKAGES.slice(0, 3));

/** Returns incompressible bytes that are the same in every run. */
export const contentOf = (name: string, version: number, bytes = 20_000): Buffer =>
  createHash('shake256', { outputLength: bytes }).update(`${name} ${version}`).digest();

export const hashOf = (content: Buffer | string, algorithm = 'sha256'): string =>
  createHash(algorithm).update(content).digest('hex');

/** Returns the paths of the files below a directory that match a pattern, in order. */
export const filesOf = (directory: string, pattern = /./): string[] =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((name) => pattern.test(name) && statSync(join(directory, name)).isFile())
    .sort();

/** Like `filesOf`, with the start of each file's hash. */
export const hashesOf = (directory: string, pattern?: RegExp): string[] =>
  filesOf(directory, pattern).map(
    (name) => `${name} ${hashOf(readFileSync(join(directory, name))).slice(0, 12)}`,
  );

interface Repository extends Pick<Program, 'name' | 'needs' | 'long'> {
  /** Rules that an operator would write. */
  readonly rules: string;
  /** Adds a version to a folder that has the earlier ones. */
  add(stage: Stage, root: string, version: number): unknown;
  /** Returns further directives for nginx. */
  directives?(stage: Stage, url: string): string;
  /** Runs the client on a new machine, and returns a line for each file that it got. `first` is the folder of version 1. */
  download(stage: Stage, url: string, first: string): Promise<string[]>;
}

/**
 * Returns the program for a folder behind nginx, from which users download before and after a new version appears. The
 * clients are slow, so only `npm run test:long` tries the rules and a purge.
 */
export const repository = ({ add, directives, download, needs, rules, ...rest }: Repository) =>
  program({
    ...rest,
    ...(IS_LONG && { rules }),
    needs: ['nginx', ...needs],
    async build(stage) {
      const [first, second] = [stage.folder('first'), stage.folder('second')];
      // The ETag of nginx is a file's size and second, so two versions must not share their second.
      const backdate = (root: string, time: string) =>
        stage.run('find', [root, '-type', 'f', '-mtime', '-1', '-exec', 'touch', '-d', time, '{}', '+']);
      await add(stage, first, 1);
      await backdate(first, '3 days ago');
      await stage.run('cp', ['-a', `${first}/.`, second]);
      await add(stage, second, 2);
      await backdate(second, '2 days ago');
      return { first, second };
    },
    async start({ stage, url, built: { first, second } }) {
      const links = stage.folder('links');
      const [root, next] = [join(links, 'root'), join(links, 'next')];
      symlinkSync(first, root);
      symlinkSync(second, next);
      const port = await startNginx(stage, `root ${root}; ${directives?.(stage, url) ?? ''}`);
      return { port, first, publish: () => renameSync(next, root) };
    },
    async scenario(run, origin) {
      const [ann, bob, eve] = run.users;
      const client = () => download(run.stage, run.url, origin.first);
      await run.twice('download', ann, client);
      await run.publish(origin.publish);
      // This PoP has nothing, so it could mix old files of a peer with new ones of the origin.
      await run.step('download', bob, client);
      await run.step('download', ann, client);
      if (!IS_LONG) return;
      await run.deploy();
      await run.step('download', eve, client);
    },
  });
