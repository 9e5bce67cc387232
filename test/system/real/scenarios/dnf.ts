import { join } from 'node:path';
import { signingEnvironment } from '../programs/gpg.ts';
import { writeFiles } from '../stage.ts';
import { contentOf, dependenciesOf, filesOf, packagesOf, repository } from './repository.ts';

/** Builds the packages in $SOURCES, and writes and signs the indexes. The old indexes are deleted. */
const PUBLISH = `
  rpmbuild --quiet -bb -D "_topdir $SOURCES" -D "_dbpath $SOURCES/db" -D "_rpmdir $PWD" -D '__os_install_post %nil' \\
    "$SOURCES/all.spec"
  createrepo_c --quiet --no-database .
  gpg --batch --yes --armor --detach-sign repodata/repomd.xml
  gpg --armor --export > key.asc`;

/** Returns one spec file for all packages of a version, because rpmbuild is slow to start. */
function specOf(version: number): string {
  const sections = packagesOf(version).flatMap((name) => [
    `%package -n ${name}\nSummary: test\nAutoReqProv: no`,
    ...dependenciesOf(name).map((other) => `Requires: ${other}`),
    `%description -n ${name}\n%files -n ${name}\n/${name}`,
  ]);
  const head = `Name: all\nVersion: ${version}+git\nRelease: 1\nSummary: test\nLicense: MIT\nBuildArch: noarch`;
  return [head, '%description', '%install', 'cp %{_topdir}/files/* %{buildroot}', ...sections, ''].join('\n');
}

/** An RPM repository with a signed index. dnf checks the signature and all hashes. */
export const dnf = repository({
  name: 'dnf',
  needs: ['dnf', 'rpmbuild', 'createrepo_c', 'gpg'],
  preset: 'rpm',
  async add(stage, root, version) {
    const SOURCES = stage.folder('sources');
    const env = await signingEnvironment(stage);
    writeFiles(SOURCES, { 'all.spec': specOf(version) });
    for (const name of packagesOf(version))
      writeFiles(SOURCES, { [`files/${name}`]: contentOf(name, version) });
    await stage.run('sh', ['-ec', PUBLISH], { cwd: root, env: { ...env, SOURCES } });
  },
  async download(stage, url, first) {
    const root = stage.folder('dnf');
    const settings = [
      '[main]',
      `installroot=${root}`,
      'reposdir=/dev/null',
      'retries=1',
      '[test]',
      'name=test',
      `baseurl=${url}/`,
      'repo_gpgcheck=1',
      `gpgkey=file://${first}/key.asc`,
      'skip_if_unavailable=0',
    ];
    writeFiles(root, { 'dnf.conf': settings.join('\n') });
    const flags = [
      `--config=${root}/dnf.conf`,
      '--releasever=1',
      '--assumeyes',
      `--destdir=${root}/packages`,
    ];
    // Unlike `install`, this command of dnf-plugins-core does not need root.
    await stage.run('dnf', [...flags, 'download', '--resolve', 'app']);
    return filesOf(join(root, 'packages'));
  },
});
