import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { describe, expect, it } from 'vitest';
import { OWN_PROFILE } from '../../../node/p2p/network/mesh.ts';
import { anchorOf } from '../../docs/markdown.ts';
import { referencePages } from '../../docs/reference.ts';
import { sourceFiles } from '../../docs/sources.ts';

const root = resolve(import.meta.dirname, '../../..');
const read = (path: string) => readFileSync(join(root, path), 'utf8');
const filesIn = (folder: string): string[] =>
  readdirSync(join(root, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(root, join(parentPath, name)));
const manual = filesIn('docs').filter((path) => path.endsWith('.md'));
const pages = ['README.md', 'SECURITY.md', 'CHANGELOG.md', ...manual];
const generated = await referencePages();

function anchorsOf(page: string): string[] {
  const prose = read(page).replace(/^```.*?^```/gms, '');
  return [...prose.matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) => anchorOf(heading));
}

/** Returns the links of a page within the repository, relative to its root. */
const linksOf = (page: string): string[] =>
  [...read(page).matchAll(/\]\(((?!https?:)[^)]+)\)/g)].map(([, link = '']) =>
    link.startsWith('#') ? page + link : join(dirname(page), link),
  );

function isOutdated(link: string): boolean {
  const [path = '', anchor] = link.split('#');
  if (!existsSync(join(root, path))) return true;
  return anchor !== undefined && !anchorsOf(path).includes(anchor);
}

describe.each(pages)('%s', (page) => {
  it('names only files that exist', () => {
    const named = [...read(page).matchAll(/`((?:actors|protocol|forecasting|node|test)\/[\w./-]*)`/g)];
    expect(named.map(([, path = '']) => path).filter((path) => !existsSync(join(root, path)))).toEqual([]);
  });

  it('links only to pages and headings that exist', () => {
    expect(linksOf(page).filter(isOutdated)).toEqual([]);
  });
});

describe('The manual', () => {
  it('lists every page in its index', () => {
    const known = ['docs/README.md', ...linksOf('docs/README.md')];
    expect(manual.filter((page) => !known.includes(page))).toEqual([]);
  });

  it('has every page that a message or an example names', () => {
    const files = ['actors', 'node', 'protocol'].flatMap(filesIn);
    const named = files.flatMap((file) => read(file).match(/\bdocs\/[\w/-]+\.md(#[\w-]+)?/g) ?? []);
    expect(named).toContain('docs/reference/errors.md');
    expect(named.filter(isOutdated)).toEqual([]);
  });

  it('keeps numbers out of the concepts', () => {
    for (const page of filesIn('docs/concepts'))
      expect(
        read(page)
          .replace(/^\d\. |\]\(.*?\)/gm, '')
          .match(/\b\d.*/g),
        page,
      ).toBeNull();
  });
});

describe('Reference pages', () => {
  it.each(Object.entries(generated))('%s is up to date; `npm run docs` writes it', (path, text) => {
    expect(read(path)).toBe(text);
  });
});

describe('The pages on internals', () => {
  /** Whether a file has a paragraph of line comments before its first declaration. */
  function hasOpeningComment(text: string): boolean {
    const [top = ''] = text.split(/^(?:export|const|let|function|async|class|interface|type) /m, 1);
    return /(^|\n\n)(\/\/.*\n)+\n/.test(top);
  }

  it('link every opening comment once, in docs/project/internals.md', () => {
    const linked = linksOf('docs/project/internals.md').filter((link) => link.endsWith('.ts'));
    const opened = sourceFiles().flatMap(({ path, text }) => (hasOpeningComment(text) ? path : []));
    expect(linked.toSorted()).toEqual(opened.toSorted());
  });

  it('have every actor in the tree of docs/project/diagrams.md', () => {
    const declared = sourceFiles().flatMap(({ text }) => [
      ...text.matchAll(/system\.reference<\w+>\('(.+?)'/g),
    ]);
    const drawn = [...read('docs/project/diagrams.md').matchAll(/─ ([a-z-]+) +actors\//g)];
    const namesOf = (matches: RegExpExecArray[]) => matches.map(([, name]) => name).sort();
    expect(declared).not.toEqual([]);
    expect(namesOf(drawn)).toEqual(namesOf(declared));
  });

  it('list every protocol and topic that a PoP offers', () => {
    const page = generated['docs/project/protocols.md'];
    expect(OWN_PROFILE.protocols.filter((id) => !page?.includes(`\`${id}\``))).toEqual([]);
  });
});

describe('docs/project/contributing.md', () => {
  it('gives a reason for every dependency', () => {
    const { dependencies, devDependencies } = JSON.parse(read('package.json'));
    const names = Object.keys({ ...dependencies, ...devDependencies });
    const text = read('docs/project/contributing.md');
    expect(names.filter((name) => !name.startsWith('@types/') && !text.includes(name))).toEqual([]);
  });
});
