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

/** Finds the POM of the newest release in `maven-metadata.xml`. Only that tells whether there is a jar. */
export const metadataParser = (url: string): IndexParser =>
  recordParser('metadata', ['artifactId', 'versioning/release'], (metadata) => {
    const { artifactId = '', 'versioning/release': release = '' } = metadata;
    if (!COORDINATE.test(artifactId) || !COORDINATE.test(release)) return [];
    const stem = `./${release}/${artifactId}-${release}`;
    const withChecksum = (extension: string): Listed[] =>
      [extension, `${extension}.sha1`].flatMap((series) =>
        listed(`${stem}.${series}`, url, { series, fields: GZIPPED }),
      );
    const parser = (): IndexParser =>
      recordParser('project', ['packaging'], ({ packaging = 'jar' }) =>
        ['pom', EXTENSIONS.get(packaging) ?? []].flat().flatMap(withChecksum),
      );
    return listed(`${stem}.pom`, url, { isIndex: true, series: 'release', revision: release, parser });
  });
