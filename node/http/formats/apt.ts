import {
  byLines,
  hashOf,
  type IndexParser,
  isLacking,
  type Listed,
  listed,
  malformed,
  type Probe,
  sizeOf,
} from './listing.ts';

/** Maximum number of package lists in a `Release` file. Debian has about a hundred. */
const LISTS_MAX = 4_096;
/** The forms of a package list, the best first. Debian names the plain form, but does not ship it. The last three cannot be read. */
const FORMS = ['.xz', '.gz', '.zst', '', '.bz2', '.lzma', '.lz4'];
/** apt requests a list by the first of these hashes that the `Release` file states. */
const HASHES = ['SHA512', 'SHA256'];
const LIST = /^\s+([0-9a-fA-F]{64,128})\s+(\d+)\s+(?:\.\/)?(\S{1,256}\/)?Packages(\.\w+)?$/;
const FIELD = /^(package|architecture|filename|size|sha256|sha512):(.*)/i;
const AS_APT = [['accept-encoding', 'identity']] as const;
/** Maximum number of folders, and of packages, that are tried to find the root of a flat repository. */
const ROOTS_MAX = 6;
const SAMPLES_MAX = 2;

/** The entry in a `Release` file for one form of a list. */
interface Stated {
  readonly algorithm: string;
  readonly hex: string;
  readonly size: string;
}

/** Finds the package lists in `Release` or `InRelease`. The signature is left to the clients. */
export function releaseParser(url: string): IndexParser {
  /** By folder and form. */
  const lists = new Map<string, Map<string, Stated>>();
  let algorithm: string | undefined;
  let isByHash = false;
  let hasHashes = false;
  const lines = byLines((line) => {
    if (!/^\s/.test(line)) algorithm = HASHES.find((name) => line.toUpperCase() === `${name}:`);
    isByHash ||= /^acquire-by-hash:\s*(?:yes|true)$/i.test(line);
    if (!algorithm) return [];
    hasHashes = true;
    const [, hex, size = '', folder = '', form = ''] = LIST.exec(line) ?? [];
    if (!hex || !FORMS.includes(form) || folder.includes('debian-installer/')) return [];
    const forms = lists.get(folder) ?? new Map<string, Stated>();
    if (algorithm === HASHES[0] || !forms.has(form)) forms.set(form, { algorithm, hex, size });
    if (lists.set(folder, forms).size > LISTS_MAX)
      throw malformed(`it names more than ${LISTS_MAX} package lists`);
    return [];
  });

  function urlsOf(folder: string, form: string, stated: Stated | undefined): Listed[] {
    if (!stated) return [];
    const { algorithm, hex, size } = stated;
    return [...(isByHash ? [`by-hash/${algorithm}/${hex}`] : []), `Packages${form}`].flatMap((name) =>
      listed(`./${folder}${name}`, url, {
        size: sizeOf(size),
        hash: hashOf(algorithm.toLowerCase(), hex),
        series: `./${folder}Packages`,
        isIndex: true,
        fields: AS_APT,
      }),
    );
  }

  return {
    write: lines.write,
    end() {
      lines.end();
      if (!hasHashes) throw malformed('it has no field SHA256 or SHA512');
      return [...lists].flatMap(([folder, forms]) => {
        const [best, ...fallbacks] = FORMS.flatMap((form) => urlsOf(folder, form, forms.get(form)));
        return best ? [{ ...best, fallbacks, isOptional: true }] : [];
      });
    },
  };
}

/** Finds the files in `Packages`, whose text begins with `start`. */
export async function packagesParser(url: string, start: string, probe?: Probe): Promise<IndexParser> {
  if (start !== '' && !/^package:/im.test(start)) throw malformed('it is no list of packages');
  const dists = url.lastIndexOf('/dists/');
  const root = dists < 0 ? await flatRootOf(url, start, probe) : url.slice(0, dists + 1);
  let fields: Record<string, string> = {};
  return byLines((line) => {
    const [, name, value = ''] = FIELD.exec(line) ?? [];
    if (name) fields[name.toLowerCase()] = value.trim();
    if (line !== '') return [];
    const { package: pack, architecture, filename, size, sha256, sha512 } = fields;
    fields = {};
    if (!filename) return [];
    return listed(asAptRequests(filename), root, {
      size: sizeOf(size),
      hash: hashOf('sha256', sha256) ?? hashOf('sha512', sha512),
      series: `${pack} ${architecture}`,
      fields: AS_APT,
    });
  });
}

/**
 * With `deb URL FOLDER/`, the list is in the folder, but its names are relative to the URL. Only clients know where one
 * ends and the other begins, so this looks for the first packages below each folder above the list.
 */
async function flatRootOf(url: string, start: string, probe: Probe | undefined): Promise<string> {
  const folder = new URL('.', url.replace(/\/by-hash\/.*/, '/')).href;
  const names = Array.from(start.matchAll(/^filename:(.+)\r?\n/gim), ([, name = '']) =>
    asAptRequests(name.trim()),
  );
  const [first] = names;
  const outer = new Set(Array.from({ length: ROOTS_MAX }, (_, up) => new URL('../'.repeat(up), folder).href));
  if (first === undefined || outer.size === 1) return folder;
  // Try first the root that puts the packages beside or below their list, where most of them lie.
  const likely = [...outer].findLast((root) => new URL(first, root).href.startsWith(folder)) ?? folder;
  if (!probe) return likely;
  let isCertain = true;
  for (const name of names.slice(0, SAMPLES_MAX))
    for (const root of new Set([likely, ...outer])) {
      const status = await probe(new URL(name, root).href);
      if (!isLacking(status)) return root;
      // A 403 does not prove that the package is missing, because some servers refuse only HEAD.
      isCertain &&= status !== 403;
    }
  if (isCertain) throw malformed(`the origin lacks its first packages, such as ${first.slice(2, 200)}`);
  return likely;
}

/** Returns a relative reference. apt escapes the plus sign, which makes it another key. */
const asAptRequests = (filename: string): string =>
  `./${filename.replace(/[%+~?#]/g, (char) => `%${char.charCodeAt(0).toString(16)}`)}`;
