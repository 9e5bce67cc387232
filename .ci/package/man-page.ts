const HEAD = `.SH NAME
presage \\- self-hosted CDN that replicates files before the first request
.SH SYNOPSIS
.B presage
.I COMMAND
.RI [ OPTION ...]
.SH DESCRIPTION
`;
const FOOT = `.SH FILES
.TP
/etc/presage/presage.toml
The settings of the service.
.TP
/var/lib/presage
Its data directory, with its key and its cache.
.TP
/usr/share/doc/presage/docs
The manual.
`;

/** Converts a line of Markdown to roff. Code is bold, and a link keeps only its text. */
const inline = (text: string): string =>
  text
    .replaceAll('\\|', '|')
    .replaceAll('\\', '\\e')
    .replace(/\[([^\]]+)\]\([^)]+\)/g, '$1')
    .replace(/`([^`]+)`/g, '\\fB$1\\fR')
    .replaceAll('-', '\\-')
    .replace(
      /[^ -~]/gu,
      (letter) => `\\[u${letter.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')}]`,
    )
    .replace(/^[.']/, '\\&$&');

/** Returns the reference of the commands as a man page. */
export function manPage(reference: string, version: string): string {
  const lines = reference.split('\n').flatMap((line, at, all) => {
    const isTableHead = [line, all[at + 1]].some((one) => one?.startsWith('| ---'));
    if (line.startsWith('<!--') || line.startsWith('# ') || isTableHead) return [];
    if (line === '') return '.PP';
    if (line.startsWith('#')) return `.SS ${inline(line.replace(/^#+ /, ''))}`;
    if (line.startsWith('- ')) return ['.IP \\(bu 2', inline(line.slice(2))];
    if (!line.startsWith('| ')) return inline(line.trim());
    const [term = '', ...meaning] = line.slice(2, -2).split(' | ');
    return ['.TP', inline(term), inline(meaning.join(' '))];
  });
  return `.TH PRESAGE 1 "" "Presage ${version}"\n.ad l\n${HEAD}${lines.join('\n')}\n${FOOT}`;
}
