import { describe, expect, it } from 'vitest';
import { HEX, REPOSITORIES, readRepository } from '../../support/repository-samples.ts';

describe('The index of a repository', () => {
  it.each([
    ['pypi', '/p/a-1-py3-none-any.whl /p/a-1-py3-none-any.whl.metadata'],
    ['maven', '/org/a/2/a-2.pom /org/a/2/a-2.pom.sha1'],
    ['rpm', `/9/repodata/${HEX}-primary.xml /9/P/g%2B%2B-1.rpm /pool/b-1.rpm`],
    ['conda', '/p/a-1-0.tar.bz2 /p/b-1-0.conda'],
    ['cargo', '/index/config.json /crates/App/1.0.0/download'],
    ['go', '/m.test/a/@v/v1.0.0.info /m.test/a/@v/v1.0.0.mod /m.test/a/@v/v1.0.0.zip'],
  ] as const)('for %s names the files that its clients request', async (name, expected) => {
    const { path, text } = REPOSITORIES[name];
    expect((await readRepository(path, text)).join(' ')).toBe(expected);
  });

  it.each(['maven', 'rpm', 'conda', 'cargo'] as const)('for %s is refused if it is cut', async (name) => {
    const { path, text } = REPOSITORIES[name];
    for (const end of [50, -12])
      await expect(readRepository(path, text.slice(0, end))).rejects.toMatchObject({
        code: 'INPUT_MALFORMED',
      });
  });
});
