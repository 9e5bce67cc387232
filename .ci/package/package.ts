import { execFileSync, spawnSync } from 'node:child_process';
import { hash } from 'node:crypto';
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { gzipSync } from 'node:zlib';
import { findCommit } from '../../node/platform/commit.ts';
import { bundle, ROOT, readJson, write } from './bundle.ts';
import { manPage } from './man-page.ts';

// Builds a .deb and a tarball for Linux. Both have the bundle and a Node of their own, in the version of the lock file.
// Nothing is compiled: the npm registry has Node and the native libraries for each architecture.

const DEBIAN_NAMES: Readonly<Record<string, string>> = { x64: 'amd64', arm64: 'arm64' };
const USAGE = 'usage: npm run package -- [x64] [arm64] [--out DIRECTORY]';
const COMPLETIONS = {
  bash: 'bash-completion/completions/presage',
  zsh: 'zsh/vendor-completions/_presage',
  fish: 'fish/vendor_completions.d/presage.fish',
};
/** The optional packages with native code, without the platform that ends their names. */
const NATIVE = ['@koromix/koffi', '@msgpackr-extract/msgpackr-extract'];
const LAUNCHER = `#!/bin/sh
self=$(readlink -f "$0")
exec "\${self%/bin/*}/libexec/node" "\${self%/bin/*}/node/presage.js" "$@"
`;

const { version, description } = readJson(ROOT, 'package.json');
const locked = readJson(ROOT, 'package-lock.json').packages;
const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { cwd: ROOT, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });

/** Unpacks a package of the registry into `directory`. If the lock file has its hash, that must match. */
function download(name: string, wanted: string, directory: string, ...files: string[]): void {
  mkdirSync(directory, { recursive: true });
  const flags = ['--prefer-offline', '--loglevel=error', '--pack-destination', directory];
  const archive = join(directory, run('npm', 'pack', `${name}@${wanted}`, ...flags).trim());
  const { integrity } = locked[`node_modules/${name}`] ?? {};
  if (integrity && integrity !== `sha512-${hash('sha512', readFileSync(archive), 'base64')}`)
    throw new Error(`${name}@${wanted} differs from package-lock.json`);
  run(
    'tar',
    '-xf',
    archive,
    '-C',
    directory,
    '--no-same-owner',
    '--strip-components=1',
    ...files.map((file) => `package/${file}`),
  );
  rmSync(archive);
}

/** Turns a copy of the bundle into the program for one architecture. */
function addBinaries(program: string, architecture: string): void {
  const platform = `linux-${architecture}`;
  const modules = join(program, 'node_modules');
  for (const name of ['classic-level', 'sodium-native'])
    for (const folder of readdirSync(join(modules, name, 'prebuilds')).filter((one) => one !== platform))
      rmSync(join(modules, name, 'prebuilds', folder), { recursive: true });
  for (const name of NATIVE.map((one) => `${one}-${platform}`)) {
    rmSync(join(modules, name, '..'), { recursive: true, force: true });
    download(name, locked[`node_modules/${name}`].version, join(modules, name));
  }
  const libexec = join(program, 'libexec');
  download(`node-${platform}`, locked['node_modules/node'].version, libexec, 'bin/node', 'LICENSE');
  renameSync(join(libexec, 'bin/node'), join(libexec, 'node'));
  rmSync(join(libexec, 'bin'), { recursive: true });
  write(join(program, 'bin/presage'), LAUNCHER, 0o755);
}

/** Writes the manual, the man page and the completions, in the folders of /usr/share. */
function addShared(program: string): void {
  const share = join(program, 'share');
  for (const name of ['README.md', 'CHANGELOG.md', 'SECURITY.md', 'docs'])
    cpSync(join(ROOT, name), join(share, 'doc/presage', name), { recursive: true });
  renameSync(join(program, 'LICENSES'), join(share, 'doc/presage/copyright'));
  const page = manPage(readFileSync(join(ROOT, 'docs/reference/commands.md'), 'utf8'), version);
  write(join(share, 'man/man1/presage.1.gz'), gzipSync(page));
  for (const [shell, path] of Object.entries(COMPLETIONS))
    write(join(share, path), run(process.execPath, 'node/presage.ts', 'completion', shell));
}

/** Moves a program to its places below `root`, and packs them. */
function packDeb(program: string, root: string, architecture: string, file: string): void {
  mkdirSync(join(root, 'usr/lib'), { recursive: true });
  renameSync(join(program, 'share'), join(root, 'usr/share'));
  renameSync(program, join(root, 'usr/lib/presage'));
  mkdirSync(join(root, 'usr/bin'));
  symlinkSync('../lib/presage/bin/presage', join(root, 'usr/bin/presage'));
  const unit = readFileSync(join(ROOT, 'node/examples/systemd/presage.service'), 'utf8');
  write(join(root, 'lib/systemd/system/presage.service'), unit.replace('ExecStart=', 'ExecStart=/usr/bin/'));
  const fields = {
    Package: 'presage',
    Version: debianVersion(),
    Architecture: DEBIAN_NAMES[architecture],
    Maintainer: 'The Presage developers',
    'Installed-Size': Number.parseInt(run('du', '-sk', root), 10),
    Depends: 'libc6 (>= 2.33), libstdc++6, libgcc-s1, passwd',
    Section: 'web',
    Priority: 'optional',
    Description: `self-hosted CDN that replicates files before the first request\n ${description}.`,
  };
  cpSync(join(import.meta.dirname, 'debian'), join(root, 'DEBIAN'), { recursive: true });
  const control = Object.entries(fields).map(([name, value]) => `${name}: ${value}\n`);
  write(join(root, 'DEBIAN/control'), control.join(''));
  run('chmod', '-R', 'u=rwX,go=rX', root);
  run('dpkg-deb', '--root-owner-group', '-Zzstd', '-z9', '--build', root, file);
}

/** Adds the time of the commit, so that apt takes the package of a later one as an upgrade. */
function debianVersion(): string {
  const commit = findCommit();
  return commit ? `${version}+${run('git', 'log', '-1', '--format=%ct').trim()}.${commit}` : version;
}

const { values, positionals } = parseArgs({
  options: { out: { type: 'string', default: '.' } },
  allowPositionals: true,
});
const architectures = positionals.length > 0 ? positionals : [process.arch];
if (!architectures.every((one) => one in DEBIAN_NAMES)) {
  console.error(USAGE);
  process.exit(2);
}
const hasDpkg = spawnSync('dpkg-deb', ['--version']).status === 0;
const stage = mkdtempSync(join(tmpdir(), 'presage-package-'));
const announce = (file: string) => console.log(`${file} (${(statSync(file).size / 1e6).toFixed(0)} MB)`);
try {
  mkdirSync(values.out, { recursive: true });
  await bundle(join(stage, 'bundle'));
  addShared(join(stage, 'bundle'));
  for (const architecture of architectures) {
    // The folder has no version in its name, so that a service finds an upgrade where it found the earlier program.
    const program = join(stage, 'presage');
    rmSync(program, { recursive: true, force: true });
    cpSync(join(stage, 'bundle'), program, { recursive: true });
    addBinaries(program, architecture);
    run('chmod', '-R', 'u=rwX,go=rX', program);
    const tarball = resolve(values.out, `presage-${version}-linux-${architecture}.tar.gz`);
    run('tar', '--owner=0', '--group=0', '-czf', tarball, '-C', stage, 'presage');
    announce(tarball);
    if (!hasDpkg) continue;
    const deb = resolve(values.out, `presage_${version}_${DEBIAN_NAMES[architecture]}.deb`);
    packDeb(program, join(stage, architecture), architecture, deb);
    announce(deb);
  }
  if (!hasDpkg) console.error('No .deb was built, because this machine has no dpkg-deb.');
} finally {
  rmSync(stage, { recursive: true, force: true });
}
