import { GZIPPED, type IndexParser, type Listed, listed } from './listing.ts';
import { recordParser } from './records.ts';

const COORDINATE = /^\w[\w.+-]{0,127}$/;
/** The extension of the main file for each kind of packaging. */
const EXTENSIONS = new Map([
  ['jar', 'jar'],
  ['bundle', 'jar'],
  ['maven-plugin', 'jar'],
  ['aar', 'aar'],
  ['war', 'war'],
]);

/**
 * The ends of the further files that a release may have. No index names them. Gradle reads `.module`, and the classifiers
 * of native code are those of os-maven-plugin.
 */
const FURTHER = [
  ...['module', 'jar', 'ear', 'zip', 'klib'].map((extension) => `.${extension}`),
  ...['sources', 'javadoc', 'tests'].map((classifier) => `-${classifier}.jar`),
  ...['linux-x86_64', 'linux-aarch_64', 'osx-x86_64', 'osx-aarch_64', 'windows-x86_64'].flatMap((system) => [
    `-${system}.jar`,
    `-${system}.exe`,
  ]),
];

/** Finds the POM of the newest release in `maven-metadata.xml`. Only that tells whether there is a jar. */
export const metadataParser = (url: string): IndexParser =>
  recordParser('metadata', ['artifactId', 'versioning/release'], (metadata) => {
    const { artifactId = '', 'versioning/release': release = '' } = metadata;
    if (!COORDINATE.test(artifactId) || !COORDINATE.test(release)) return [];
    const stem = `./${release}/${artifactId}-${release}`;
    const withChecksum = (end: string, facts: Pick<Listed, 'choice'> = {}): Listed[] =>
      [end, `${end}.sha1`].flatMap((one) =>
        listed(stem + one, url, { ...facts, series: one.replace(/^\./, ''), fields: GZIPPED }),
      );
    const parser = (): IndexParser =>
      recordParser('project', ['packaging'], ({ packaging = 'jar' }) => {
        const main = ['pom', EXTENSIONS.get(packaging) ?? []].flat().map((extension) => `.${extension}`);
        return [
          ...main.flatMap((end) => withChecksum(end)),
          ...FURTHER.flatMap((end) => (main.includes(end) ? [] : withChecksum(end, { choice: 'other' }))),
        ];
      });
    return listed(`${stem}.pom`, url, { isIndex: true, series: 'release', revision: release, parser });
  });
