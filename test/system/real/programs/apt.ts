import { randomBytes } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { type Stage, writeFiles } from '../stage.ts';
import { signingEnvironment } from './gpg.ts';
import { startNginx } from './nginx.ts';

export const APT_PROGRAMS = ['apt-get', 'apt-ftparchive', 'dpkg-deb', 'gpg', 'nginx'];

const LIBRARIES = Array.from({ length: 40 }, (_, index) => `lib${index || 'c++'}`);
/** `app` and its dependencies. */
export const PACKAGES = ['app', ...LIBRARIES];
/** Returns the path of a version of a package, as apt requests it. */
export const debOf = (name: string, version: number): string =>
  `/pool/${name.replaceAll('+', '%2b')}_${version}_amd64.deb`;
const PACKAGE_BYTES = 100_000;

/**
 * Builds the packages that lie in $SOURCES, dates them back as on a mirror, and writes and signs the indexes. InRelease
 * appears last and at once, as on a mirror.
 */
const PUBLISH = `
  index=dists/stable/main/binary-amd64 release=APT::FTPArchive::Release
  mkdir -p pool $index
  for source in "$SOURCES"/*; do chmod 755 "$source/DEBIAN"; dpkg-deb -Znone --root-owner-group -b "$source" pool; done
  apt-ftparchive packages pool > $index/Packages
  gzip -nkf $index/Packages
  apt-ftparchive -o $release::Suite=stable -o $release::Components=main -o $release::Architectures=amd64 \\
    -o APT::FTPArchive::DoByHash=$BY_HASH -o APT::FTPArchive::By-Hash-Keep=100 release dists/stable > "$SOURCES/Release"
  gpg --clearsign -o InRelease "$SOURCES/Release"
  find . -type f -mmin -60 -exec touch -d "$AGE" {} +
  mv InRelease dists/stable/`;

/** Starts a signed apt repository on nginx. `directives` are added to its server. */
export async function startAptRepository(stage: Stage, directives = '') {
  const root = stage.folder('repository');
  const signing = await signingEnvironment(stage);
  const key = join(signing.GNUPGHOME, 'public.gpg');
  await stage.run('gpg', ['--batch', '--output', key, '--export'], { env: signing });

  /** With `byHash`, apt requests the indexes by their hashes, so it survives an update between two requests. */
  async function publish(names: readonly string[], version: number, { byHash = false } = {}): Promise<void> {
    const SOURCES = stage.folder('sources');
    for (const name of names) {
      const depends = name === 'app' ? `Depends: ${LIBRARIES.join(', ')}\n` : '';
      writeFiles(join(SOURCES, name), {
        'DEBIAN/control': `Package: ${name}\nVersion: ${version}\nArchitecture: amd64\n${depends}Maintainer: Test <test@example.test>\nDescription: test\n`,
        [`usr/share/${name}/data`]: randomBytes(PACKAGE_BYTES),
      });
    }
    const AGE = `${100 - version} hours ago`;
    await stage.run('sh', ['-ec', PUBLISH], {
      cwd: root,
      env: { ...signing, SOURCES, AGE, BY_HASH: String(byHash) },
    });
  }
  await publish(PACKAGES, 1);

  /** Returns apt on a machine without packages, lists or a cache. It checks the signature and all hashes. */
  function client(url: string, suite = 'stable main') {
    const directory = stage.folder('apt');
    writeFiles(directory, {
      'apt.conf': `Dir "${directory}"; Dir::State::status "${directory}/status"; APT::Architecture "amd64";
        APT::Sandbox::User "${userInfo().username}"; Acquire::Retries "0";`,
      status: '',
      'etc/apt/sources.list': `deb [arch=amd64 signed-by=${key}] ${url} ${suite}\n`,
      'etc/apt/apt.conf.d/empty': '',
      'etc/apt/preferences.d/empty': '',
      'var/lib/apt/lists/partial/empty': '',
      'var/cache/apt/archives/partial/empty': '',
    });
    const env = { APT_CONFIG: join(directory, 'apt.conf') };
    const aptGet = (...args: string[]) => stage.run('apt-get', args, { env });
    const downloaded = () =>
      readdirSync(join(directory, 'var/cache/apt/archives')).filter((name) => name.endsWith('.deb'));
    return {
      update: () => aptGet('update', '--error-on=any'),
      /** Returns the newest version of a package in the indexes. */
      async versionOf(name: string): Promise<number> {
        return Number(
          /^Version: (\d+)$/m.exec(
            await stage.run('apt-cache', ['show', '--no-all-versions', name], { env }),
          )?.[1],
        );
      },
      /** Downloads `app` with its dependencies, and returns the names of the files. */
      async download(): Promise<string[]> {
        await aptGet('install', '--yes', '--download-only', 'app');
        return downloaded();
      },
      /** Downloads the updates for a machine that has version 1 of all packages, and returns the names of the files. */
      async upgrade(): Promise<string[]> {
        const installed = (name: string) =>
          `Package: ${name}\nStatus: install ok installed\nVersion: 1\nArchitecture: amd64\n`;
        writeFiles(directory, { status: PACKAGES.map(installed).join('\n') });
        await aptGet('upgrade', '--yes', '--download-only');
        return downloaded();
      },
    };
  }

  return { port: await startNginx(stage, `root ${root}; ${directives}`), root, signing, publish, client };
}

export type AptRepository = Awaited<ReturnType<typeof startAptRepository>>;
