import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { jsonEditor, type LinkEditor, pageEditor } from '../../../node/http/formats/index-links.ts';
import { effectiveRulesOf, fitsConfig } from '../../../protocol/sites/effective-rules.ts';
import { hostedFileAt, ownPathOf } from '../../../protocol/sites/file-hosts.ts';
import { siteWarnings } from '../../../protocol/sites/warnings.ts';

const SERVERS = ['https://files.test', 'http://10.0.0.6:8080'];
const relink = (link: string) => ownPathOf(SERVERS, link);
/** In these texts, `@` stands for a link that changes, and `$` for the same one where it must stay. */
const PAGE = `<!DOCTYPE html><!-- <a href="$/a"> --><script>"<a href='$/a'>"</script> 1 < 2 \xe4\xff
<link href="$/a.css"><a data-requires-python=">=3" data-yanked='see href="$/a"' title=it's HREF = '@/a.whl#sha256=ab'>$/a</a>
<a data-href="$/a" href=@/b.whl>b</a><a\nhref="@/c.whl?a=1&amp;b=2"><a href="$.evil.test/a"><a href="$/cut`;
const PROJECT = `{"url":"$/a","files":[{"filename":"url","yanked":"\\"url\\": \\"$/a\\\\","hashes":{"url":"$/a"},
"url" : "@/\\u00e4.whl"},{"url":"@/b.whl","x":["url","$/a"]}],"meta":{"url":"$/a"}}`;

const spelled = (text: string, link: string) =>
  text.replaceAll('@', link).replaceAll('$', 'https://files.test');
const edit = (editor: LinkEditor, ...pieces: string[]) =>
  pieces.map((piece) => editor.write(piece)).join('') + editor.end();

describe('The links of an index', () => {
  it.each([
    ['HTML', PAGE, () => pageEditor(relink)],
    ['JSON', PROJECT, () => jsonEditor(['files.url'], relink)],
  ])('are all that changes in %s, wherever its pieces end', (_, text, editor) => {
    const [before, after] = [spelled(text, 'https://files.test'), spelled(text, '/_files/files.test')];
    expect(edit(editor(), ...before)).toBe(after);
    for (let at = 0; at <= before.length; at += 1)
      expect(edit(editor(), before.slice(0, at), before.slice(at))).toBe(after);
  });

  it('come out the same for all pieces of a broken index', () => {
    const signs = [
      '<a ',
      '<!--',
      '-->',
      '<',
      '>',
      '"',
      "'",
      '=',
      ' ',
      '\\',
      'href=',
      '//files.test/',
      '<script>',
    ];
    const parts = fc.array(fc.constantFrom(...signs, '</script', '{', '}', ':', '"dl"'), { size: 'medium' });
    fc.assert(
      fc.property(parts, (pieces) => {
        for (const editor of [() => pageEditor(relink), () => jsonEditor(['dl'], relink)])
          expect(edit(editor(), ...pieces.join(''))).toBe(edit(editor(), pieces.join('')));
      }),
    );
  });

  it('may have escaped slashes, and stay under a base', () => {
    expect(edit(jsonEditor(['dl'], relink), '{"dl":"https:\\/\\/files.test\\/c"}')).toBe(
      '{"dl":"/_files/files.test/c"}',
    );
    const page = '<base href="https://other.test/"><a href="https://files.test/a">';
    expect(edit(pageEditor(relink), page)).toBe(page);
  });

  it('cannot fill the memory with a tag that never ends', () => {
    const editor = pageEditor(relink);
    expect(() => edit(editor, '<a ', ...Array(17).fill('x'.repeat(65_536)))).toThrow('more than');
  });

  it.each([
    ['HTTPS://Files.Test:443/A', '/_files/files.test/A'],
    ['http://files.test/a', '/_files/files.test/a'],
    ['//files.test/a', '/_files/files.test/a'],
    ['http://10.0.0.6:8080', '/_files/10.0.0.6_8080'],
    ['https://10.0.0.6:8080/a', undefined],
    ['https://files.test:8443/a', undefined],
    ['https://files.test@evil.test/a', undefined],
    ['https://user:secret@files.test/a', undefined],
  ])('%s becomes %s', (link, path) => expect(relink(link)).toBe(path));
});

describe('The file hosts of a site', () => {
  const siteOf = (keys: object) =>
    readSite({ id: 'a', hosts: ['mirror.test'], origin: 'http://index.test', ...keys });
  const rulesAt = (keys: object, path = '/') => effectiveRulesOf(siteOf(keys), 'mirror.test', path);
  const CRATES = { preset: 'cargo', origin: 'https://index.crates.io' };

  it.each([
    [{ preset: 'pypi', origin: 'https://pypi.org/' }, ['https://files.pythonhosted.org']],
    [CRATES, ['https://static.crates.io']],
    [{ ...CRATES, fileHosts: ['other.test'] }, ['https://other.test']],
    [{ ...CRATES, fileHosts: [] }, undefined],
    [{ preset: 'pypi' }, undefined],
    [{ preset: 'pypi', origin: 'https://pypi.org.evil.test' }, undefined],
    [{ origin: 'https://pypi.org' }, undefined],
  ])('under %j are %j', (keys, expected) => {
    const { fileHosts, originHost } = rulesAt(keys).settings;
    expect(fileHosts).toEqual(expected);
    if (expected) expect(originHost).toBe('$origin');
  });

  it.each([[['http://index.test', 'https://pypi.org']], [['https://pypi.org', 'http://index.test']]])(
    'leave the Host of another origin in %j as it is',
    (origin) => {
      const { fileHosts, originHost } = rulesAt({ preset: 'pypi', origin }).settings;
      expect([fileHosts, originHost]).toEqual([['https://files.pythonhosted.org'], undefined]);
    },
  );

  it.each([
    [[{ path: ['!/simple/*'], respond: 403 }], false],
    [[{ path: ['/simple/*'], respond: false }, { respond: 404 }], false],
    [[{ path: ['!/simple/*', '!/_files/*'], respond: 403 }], true],
    [[{ path: ['!/simple/*'], respond: 403, trial: true }], true],
    [[{ path: ['/_files/*'], from: ['!10.0.0.0/8'], respond: 403 }], true],
    [[{ bypass: true }], true],
  ])('come from a preset only if clients can reach their folder: %j', (rules, isSet) => {
    const { settings } = rulesAt({ preset: 'pypi', origin: 'https://pypi.org', rules });
    expect(['fileHosts' in settings, settings.originHost]).toEqual([isSet, '$origin']);
  });

  it('are reported as open unless `authorize` covers the whole site', () => {
    const warningOf = (keys: object) => siteWarnings([siteOf({ fileHosts: ['files.test'], ...keys })]).join();
    expect(warningOf({ authorize: 'origin' })).toContain('fileHosts has no effect');
    for (const path of [['/simple/*'], ['/*', '!*.whl']])
      expect(warningOf({ rules: [{ path, authorize: 'origin' }] })).toMatch(
        /every client can read .*\/_files\/.*fileHosts = \[\]/,
      );
  });

  it.each([
    [{ preset: 'npm', fileHosts: ['files.test'] }, 'fileHosts has no effect under the preset npm'],
    [{ preset: 'maven', fileHosts: ['files.test'] }, 'fileHosts has no effect under the preset maven'],
    [
      { preset: 'cargo', origin: ['http://own.test', 'http://other.test'], nextAfter404: true },
      'config.json has one `dl`',
    ],
  ])('get a warning under %j', (keys, text) => expect(siteWarnings([siteOf(keys)]).join()).toContain(text));

  describe('and its stored responses', () => {
    const ONE = { preset: 'pypi', fileHosts: ['files.test'] };
    const TWO = { preset: 'pypi', fileHosts: ['a.test', 'files.test'] };
    const CARGO = { preset: 'cargo', fileHosts: ['files.test'], publicUrl: 'https://mirror.test' };
    const [WHEEL, CRATE] = ['/_files/files.test/a.whl', '/_files/files.test/a/1.0.0/download'];

    it.each([
      [ONE, TWO, WHEEL, true],
      [ONE, TWO, '/packages/own.whl', true],
      [ONE, TWO, '/simple/a/', false],
      [ONE, TWO, '/whl/cpu/a/', false],
      [TWO, ONE, WHEEL, true],
      [TWO, ONE, '/_files/a.test/a.whl', false],
      [ONE, TWO, '/_files/a.test/a.whl', false],
      [CARGO, { ...CARGO, publicUrl: 'http://mirror.test' }, CRATE, true],
      [CARGO, { ...CARGO, publicUrl: 'http://mirror.test' }, '/config.json', false],
    ])('from %j to %j, %s stays: %s', (before, after, path, stays) => {
      expect(fitsConfig(rulesAt(after, path), rulesAt(before, path).configHash)).toBe(stays);
    });

    it.each([
      [ONE, WHEEL, '67404943753f2aa3'],
      [ONE, '/simple/a/', '301e1f49aea555bd'],
      [ONE, '/packages/own.whl', '67404943753f2aa3'],
      [TWO, WHEEL, '2dddb8753dc5f2a4'],
      [TWO, WHEEL, '67404943753f2aa3'],
      [TWO, '/packages/own.whl', '67404943753f2aa3'],
      [CARGO, CRATE, '2cd39f1786eb124c'],
      [CARGO, '/config.json', '4f06b1209561a3d3'],
      [CARGO, '/ge/ar/gear', '4f06b1209561a3d3'],
    ])('under %j, %s stays as 0.7.0 has stored it', (keys, path, stored) => {
      expect(fitsConfig(rulesAt(keys, path), stored)).toBe(true);
    });
  });

  it('need a public URL for cargo, which a certificate implies', () => {
    expect(siteWarnings([siteOf(CRATES)]).join()).toContain('publicUrl = "https://mirror.test"');
    expect(rulesAt({ ...CRATES, certificate: 'auto' }).settings.publicUrl).toBe('https://mirror.test');
  });

  it('have their folders whatever `rewrite` says, but not under `authorize`', () => {
    const [path, fileHosts] = ['/_files/files.test/a', ['files.test']];
    const { rewritten, settings } = rulesAt(
      { fileHosts, rules: [{ path: ['/*'], rewrite: '/v2/$1' }] },
      path,
    );
    expect([rewritten, hostedFileAt(settings, path)]).toEqual([
      undefined,
      { server: SERVERS[0], target: '/a' },
    ]);
    expect(hostedFileAt(settings, '/_files/files.test.evil.test/a')).toBeUndefined();
    expect(hostedFileAt({ ...settings, authorize: 'origin' }, path)).toBeUndefined();
  });

  it.each([
    [{ fileHosts: 'files.test' }, 'fileHosts = "files.test": expected a list, such as ["files.example.net"]'],
    [{ fileHosts: ['*.test'] }, 'fileHosts = "*.test": expected a host name'],
    [{ fileHosts: ['https://files.test/packages'] }, 'without a path'],
    [{ publicUrl: 'mirror.test' }, 'publicUrl = "mirror.test": expected a URL'],
    [{ rules: [{ path: ['/a/*'], fileHosts: ['files.test'] }] }, 'write it on the site'],
  ])('refuse %j', (keys, message) => expect(() => siteOf(keys)).toThrow(message));
});
