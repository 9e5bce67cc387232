import { PresageError } from '../../../protocol/errors.ts';
import { hashOf, type IndexParser, type Listed, listed, sizeOf } from './listing.ts';

/** Longer lines are cut, characters. Only lists of dependencies come near it. */
const LINE_MAX = 4_096;
/** Maximum number of package lists in a release. Debian has about a hundred. */
const LISTS_MAX = 4_096;
/** The forms of a package list, in the order in which apt prefers them. Debian names the plain form, but does not ship it. */
const FORMS = ['.xz', '.gz', '.zst', ''];
const LIST = /^ ([0-9a-f]{64}) +(\d+) +((?:[\w+.~-]+\/)*?)Packages(\.gz|\.xz|\.zst|)$/;
const FIELD = /^(package|architecture|filename|size|sha256):(.*)/i;
const AS_APT = [['accept-encoding', 'identity']] as const;

/** Returns a parser that calls `read` for each line, and at the end for an empty one. */
function byLines(read: (line: string) => Listed[]): IndexParser {
  let rest = '';
  const write = (piece: string) => {
    const lines = (rest + piece).split('\n');
    rest = (lines.pop() ?? '').slice(0, LINE_MAX);
    return lines.flatMap((line) => read(line.slice(0, LINE_MAX).trimEnd()));
  };
  return { write, end: () => write('\n\n') };
}

/** Finds the package lists in `Release` or `InRelease`, each in one form. The signature is left to the clients. */
export function releaseParser(url: string): IndexParser {
  const lists = new Map<string, { readonly form: string; readonly hex: string; readonly size: string }>();
  let field = '';
  let isByHash = false;
  let hasHashes = false;
  const lines = byLines((line) => {
    if (!line.startsWith(' ')) field = line.toLowerCase();
    isByHash ||= /^acquire-by-hash: *yes$/.test(field);
    hasHashes ||= field === 'sha256:';
    const match = field === 'sha256:' ? LIST.exec(line) : null;
    if (!match) return [];
    const [, hex = '', size = '', folder = '', form = ''] = match;
    const known = lists.get(folder);
    const isBetter = known ? FORMS.indexOf(form) < FORMS.indexOf(known.form) : lists.size < LISTS_MAX;
    if (isBetter && !folder.includes('debian-installer/')) lists.set(folder, { form, hex, size });
    return [];
  });
  return {
    write: lines.write,
    end() {
      lines.end();
      if (!hasHashes) throw new PresageError('INPUT_MALFORMED', 'it has no field SHA256');
      return [...lists].flatMap(([folder, { form, hex, size }]) =>
        listed(`./${folder}${isByHash ? `by-hash/SHA256/${hex}` : `Packages${form}`}`, url, {
          size: sizeOf(size),
          hash: hashOf('sha256', hex),
          series: `./${folder}Packages`,
          isIndex: true,
          fields: AS_APT,
        }),
      );
    },
  };
}

/** Finds the files in `Packages`. */
export function packagesParser(url: string): IndexParser {
  const dists = url.lastIndexOf('/dists/');
  // A flat repository has no such folder.
  const root = dists < 0 ? url.replace(/\/by-hash\/.*/, '/') : url.slice(0, dists + 1);
  let fields: Record<string, string> = {};
  return byLines((line) => {
    const [, name, value = ''] = FIELD.exec(line) ?? [];
    if (name) fields[name.toLowerCase()] = value.trim();
    if (line !== '') return [];
    const { package: pack, architecture, filename, size, sha256 } = fields;
    fields = {};
    if (!filename) return [];
    return listed(`./${asAptRequests(filename)}`, root, {
      size: sizeOf(size),
      hash: hashOf('sha256', sha256),
      series: `${pack} ${architecture}`,
      fields: AS_APT,
    });
  });
}

/** apt escapes the plus sign, which makes it another key. */
const asAptRequests = (filename: string): string =>
  filename.replace(/[%+~?#]/g, (char) => `%${char.charCodeAt(0).toString(16)}`);
