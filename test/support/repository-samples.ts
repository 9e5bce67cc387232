import { readIndex } from '../../node/http/formats/indexes.ts';
import type { Listed } from '../../node/http/formats/listing.ts';

export const HEX = 'ab'.repeat(32);
/** Separates an index from the one that it names. */
const THEN = '\n=====\n';

export const REPOSITORIES = {
  pypi: {
    path: '/simple/a/',
    text: `<!DOCTYPE html><a href="../../p/a-1-py3-none-any.whl#sha256=${HEX}" data-core-metadata="true">a</a><br>
      <a href="/p/a-2-py3-none-any.whl" data-yanked>a</a> <a href="/p/a-1-cp312-cp312-win32.whl">a</a>`,
  },
  maven: {
    path: '/org/a/maven-metadata.xml',
    text: `<?xml version="1.0"?><metadata><artifactId>a</artifactId><versioning><release> 2 </release></versioning></metadata>
      ${THEN}<project><build><packaging>war</packaging></build><packaging>pom</packaging></project>`,
  },
  rpm: {
    path: '/9/repodata/repomd.xml',
    text: `<repomd><data type="primary"><checksum type="sha256">${HEX}</checksum><location href="repodata/${HEX}-primary.xml"/></data>
      <data type="filelists"><location href="repodata/filelists.xml"/></data></repomd>${THEN}<metadata>
      <package><name>g++</name><arch>noarch</arch><location href="P/g++-1.rpm"/></package>
      <package><name>b</name><location xml:base="http://h/pool" href="b-1.rpm"/></package>
      <package><name>b</name><arch>src</arch><location href="b-1.src.rpm"/></package></metadata>`,
  },
  conda: {
    path: '/noarch/repodata.json',
    text: `{"info": {"base_url": "/p"}, "packages": {"a-1-0.tar.bz2": {"name": "a", "sha256": null}},
      "packages.conda": {"b-1-0.conda": {"name": "b", "size": 7}}, "removed": ["c-1-0.conda"], "repodata_version": 2}`,
  },
  cargo: {
    path: '/index/3/a/app',
    text: `{"name": "App", "vers": "1.0.0", "cksum": "${HEX}"}\n{broken${THEN}{"dl": "http://h/crates"}`,
  },
  go: { path: '/m.test/a/@v/list', text: 'v1.1.0-rc.1\nv1.0.0 2026-01-01T00:00:00Z' },
};

/** Returns the paths that a sample names, with those in its inner index. */
export async function readRepository(
  path: string,
  text: string,
  parser?: Listed['parser'],
): Promise<string[]> {
  const [outer = '', inner = ''] = text.split(THEN);
  const paths: string[] = [];
  for await (const files of readIndex(`http://h${path}`, [], [Buffer.from(outer)], undefined, parser))
    for (const file of files.filter(({ choice }) => choice !== 'other')) {
      const { pathname } = new URL(file.url);
      paths.push(pathname, ...(file.parser ? await readRepository(pathname, inner, file.parser) : []));
    }
  return [...new Set(paths)];
}
