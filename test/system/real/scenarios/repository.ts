import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, renameSync, statSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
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

interface Repository extends Pick<Program, 'name' | 'needs' | 'preset' | 'rules'> {
  /** Adds a version to a folder that has the earlier ones. */
  add(stage: Stage, root: string, version: number): unknown;
  /** Returns further directives for nginx. */
  directives?(stage: Stage, url: string): string;
  /** Runs the client on a new machine, and returns a line for each file that it got. `first` is the folder of version 1. */
  download(stage: Stage, url: string, first: string): Promise<string[]>;
}

/** Returns the program for a folder behind nginx, from which users download before and after new versions appear. */
export const repository = ({ add, directives, download, needs, ...rest }: Repository) =>
  program({
    ...rest,
    download,
    needs: ['nginx', ...needs],
    async build(stage) {
      const folders: string[] = [];
      for (const version of [1, 2, 3]) {
        const root = stage.folder(`version${version}`);
        if (version > 1) await stage.run('cp', ['-a', `${folders.at(-1)}/.`, root]);
        await add(stage, root, version);
        // The ETag of nginx is a file's size and second, so two versions must not share their second.
        const time = `${5 - version} days ago`;
        await stage.run('find', [
          root,
          '-type',
          'f',
          '-mtime',
          '-1',
          '-exec',
          'touch',
          '-d',
          time,
          '{}',
          '+',
        ]);
        folders.push(root);
      }
      return folders;
    },
    async start({ stage, url, built }) {
      const links = stage.folder('links');
      const root = join(links, '1');
      for (const [index, folder] of built.entries()) symlinkSync(folder, join(links, `${index + 1}`));
      const port = await startNginx(stage, `root ${root}; ${directives?.(stage, url) ?? ''}`);
      return {
        port,
        first: built[0]!,
        publish: (version: number) => renameSync(join(links, `${version}`), root),
      };
    },
    async scenario(run, origin) {
      const [ann, bob, eve] = run.users;
      const client = () => download(run.stage, run.url, origin.first);
      // Each package has an index of its own, so some may be old and others new. The client checks that all files match.
      const mixed = async () => (await client()).length > 0;
      await run.twice('download', ann, client);
      await run.publish(() => origin.publish(2));
      // What another PoP fetches would tell this one of the new version.
      if (!rest.preset) await run.step('download', ann, client);
      // This PoP has nothing, so it could mix old files of a peer with new ones of the origin.
      for (const user of [bob, ann]) await run.step('download', user, rest.preset ? mixed : client);
      await run.publish(() => origin.publish(3));
      await run.later('download', eve, client);
      await run.step('download', ann, client);
    },
  });
