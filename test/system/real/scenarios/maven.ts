import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeFiles } from '../stage.ts';
import { contentOf, dependenciesOf, filesOf, hashOf, packagesOf, repository } from './repository.ts';

/** The range of all versions, for which Maven reads `maven-metadata.xml`. */
const NEWEST = '[1,99]';

const coordinates = (name: string, version: number | string) =>
  `<groupId>example</groupId><artifactId>${name}</artifactId><version>${version}</version>`;
const pom = (content: string) => `<project><modelVersion>4.0.0</modelVersion>${content}</project>`;

/**
 * A Maven repository. Maven checks the checksum of each file. The project gets `app` as an extension of its
 * parent's build, because a goal that downloads dependencies would need real plugins.
 */
export const maven = repository({
  name: 'Maven',
  needs: ['mvn', 'zip'],
  preset: 'maven',
  async add(stage, root, version) {
    const add = (path: string, content: Buffer | string) =>
      writeFiles(root, { [path]: content, [`${path}.sha1`]: hashOf(content, 'sha1') });

    function addPom(name: string, content: string): void {
      add(`example/${name}/${version}/${name}-${version}.pom`, pom(coordinates(name, version) + content));
      const versions = Array.from({ length: version }, (_, index) => `<version>${index + 1}</version>`);
      add(
        `example/${name}/maven-metadata.xml`,
        `<metadata><groupId>example</groupId><artifactId>${name}</artifactId><versioning>
          <release>${version}</release><versions>${versions.join('')}</versions></versioning></metadata>`,
      );
    }

    async function addJar(folder: string, name: string, jarVersion: number): Promise<void> {
      const cwd = stage.folder('jar');
      writeFiles(cwd, { data: contentOf(name, jarVersion) });
      await stage.run('zip', ['-q', 'new.jar', 'data'], { cwd });
      add(`${folder}/${name}/${jarVersion}/${name}-${jarVersion}.jar`, readFileSync(join(cwd, 'new.jar')));
    }

    const extensions = `<extensions><extension>${coordinates('app', version)}</extension></extensions>`;
    addPom('parent', `<packaging>pom</packaging><build>${extensions}</build>`);
    for (const name of packagesOf(version)) {
      const needs = dependenciesOf(name).map((one) => `<dependency>${coordinates(one, NEWEST)}</dependency>`);
      addPom(name, `<dependencies>${needs.join('')}</dependencies>`);
      await addJar('example', name, version);
    }
    // Maven before 3.9 adds this library to every extension.
    if (version === 1) await addJar('org/codehaus/plexus', 'plexus-utils', 1.1);
  },
  async download(stage, url) {
    const cwd = stage.folder('maven');
    writeFiles(cwd, {
      'settings.xml': `<settings><localRepository>${cwd}/local</localRepository>
        <mirrors><mirror><id>test</id><mirrorOf>*</mirrorOf><url>${url}</url></mirror></mirrors></settings>`,
      'pom.xml': pom(`<parent>${coordinates('parent', NEWEST)}<relativePath/></parent>
        ${coordinates('project', 1)}<packaging>pom</packaging>`),
    });
    const flags = [
      '--batch-mode',
      '--quiet',
      '--strict-checksums',
      '-s',
      'settings.xml',
      '-gs',
      'settings.xml',
    ];
    // A short run gains nothing from the optimizing compiler or the parallel collector.
    const MAVEN_OPTS = `-Duser.home=${cwd} -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData`;
    await stage.run('mvn', [...flags, 'validate'], { cwd, env: { MAVEN_OPTS, MAVEN_SKIP_RC: 'true' } });
    return filesOf(join(cwd, 'local'), /\.(jar|pom)$/);
  },
});
