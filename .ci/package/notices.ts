import { existsSync, globSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { type Libraries, ROOT, readJson } from './bundle.ts';

// The folder `notices` has what packages of the registry lack: the standard texts of licenses, and under the name of a
// package, the notices of what its binary contains.

const ADDED = join(import.meta.dirname, 'notices');
const STANDARD = ['Apache-2.0', 'MIT'];
const NOTICE_FILE = /(?:^|[/-])(?:licen[cs]e|notice|copying)(?:[.-](?:md|txt|mit|apache|bsd))*$/i;

const read = (...path: string[]): string => readFileSync(join(...path), 'utf8').trim();
const section = (title: string, texts: readonly string[]): string =>
  [`=== ${title} ===`, ...texts].join('\n\n');

/** Returns the notices of all that is in a program's folder. Throws if a package has none. */
export function noticesOf(program: string, bundled: Libraries, nodeVersion: string): string {
  const shipped = globSync('node_modules/{*,@*/*}/package.json', { cwd: program }).map((path) => {
    // The installed copy still has the sources that went into its binary, and their notices.
    const installed = join(ROOT, path, '..');
    return existsSync(installed) ? installed : join(program, path, '..');
  });
  const libraries = [...new Set([...bundled.keys(), ...shipped])].sort();
  const sections = [
    section('Presage (MIT)', [read(ROOT, 'LICENSE')]),
    section(`Node.js ${nodeVersion} (MIT and others)`, [read(program, 'libexec/LICENSE')]),
    section('GeoNames (CC-BY-4.0)', [read(ADDED, 'GeoNames.txt')]),
    ...libraries.map((folder) => noticeOf(folder, bundled.get(folder) ?? [])),
    ...STANDARD.map((license) => section(`The text of ${license}`, [read(ADDED, `${license}.txt`)])),
  ];
  return `${sections.join('\n\n')}\n`;
}

function noticeOf(folder: string, comments: Iterable<string>): string {
  const { name, version, license = '', author } = readJson(folder, 'package.json');
  const texts = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => NOTICE_FILE.test(path) && !path.includes('node_modules/'))
    .sort()
    .map((path) => `--- ${path} ---\n${read(folder, path)}`);
  if (texts.length === 0) {
    const standard = STANDARD.find((one) => license.split(' OR ').includes(one));
    if (!standard) throw new Error(`${name} has no license file, and ${ADDED} has no text of "${license}"`);
    const holder = author ? `By ${author.name ?? author}. ` : '';
    texts.push(`${holder}It is passed on under ${standard}, whose text is at the end of this file.`);
  }
  const added = join(ADDED, `${basename(name)}.txt`);
  return section(`${name} ${version} (${license})`, [
    ...texts,
    ...comments,
    ...(existsSync(added) ? [read(added)] : []),
  ]);
}
