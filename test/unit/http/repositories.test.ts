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

  it('for pip may have any base', async () => {
    const page = `<html><a href="/whl/cpu/a-1-py3-none-any.whl#sha256=${HEX}">a</a></html>`;
    expect(await readRepository('/whl/cpu/a/', page)).toEqual(['/whl/cpu/a-1-py3-none-any.whl']);
    await expect(readRepository('/whl/cpu/', '<html><a href="a/">a</a></html>')).rejects.toThrow();
  });

  it('for conda has packages below `v3`, as in CEP 48', async () => {
    const v3 = { 'tar.bz2': { 'a-1-0': { name: 'a' } }, conda: { 'b-3.0.0-0': { name: 'b' } } };
    expect(await readRepository('/repodata.json', JSON.stringify({ v3 }))).toEqual([
      '/a-1-0.tar.bz2',
      '/b-3.0.0-0.conda',
    ]);
  });

  it('for Go ends with the highest version, which is the predecessor of the next', async () => {
    expect((await readRepository('/@v/list', 'v1.9.0\nv1.10.0\nv1.2.11\n')).at(-1)).toBe('/@v/v1.10.0.zip');
  });

  it('for dnf names the zchunk form of a list', async () => {
    const href = `repodata/${HEX}-primary.xml.zck`;
    const data = `<data type="primary_zck"><checksum type="sha256">${HEX}</checksum><location href="${href}"/></data>`;
    expect(await readRepository('/repodata/repomd.xml', `<repomd>${data}</repomd>`)).toEqual([`/${href}`]);
  });

  it.each(['maven', 'rpm', 'conda', 'cargo'] as const)('for %s is refused if it is cut', async (name) => {
    const { path, text } = REPOSITORIES[name];
    for (const end of [50, -12])
      await expect(readRepository(path, text.slice(0, end))).rejects.toMatchObject({
        code: 'INPUT_MALFORMED',
      });
  });
});
