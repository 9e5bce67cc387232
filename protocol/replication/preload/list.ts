import { PresageError } from '../../core/errors.ts';
import { algorithmOf, HASH } from './preload.ts';

/** A file as the operator or an index names it. */
export interface NamedFile {
  readonly url: string;
  readonly hash?: string | undefined;
  readonly size?: number | undefined;
}

/** Lines of `sha256sum` and its siblings, without and with `--tag`, and of `openssl dgst`. A leading backslash marks a name with escapes. */
const SUM = /^(?<escaped>\\)?(?<hash>[0-9a-f]{32,128}) [ *]?(?<name>.+)$/i;
const TAGGED_SUM = /^(?<escaped>\\)?(?:SHA2?-?\d+|MD5) ?\((?<name>.+)\) ?= (?<hash>[0-9a-f]+)$/i;
const ABSOLUTE = /^https?:\/\//i;
export const WITHOUT_SCHEME = /^(?:[\w-]+(?:\.[\w-]+)+|localhost|\[[\da-f:]+\])(?::\d+)?\//i;
/** A hash after a URL, as conda and Python write it. */
const FRAGMENT_HASH =
  /#(?:(?:.*&)?(?<algorithm>md5|sha\d+|blake2\w+)[=:](?<named>[^&]*)|(?<bare>[0-9a-f]{16,})$)/i;
const UNKNOWN_HASH = 'the hash is no SHA-256, SHA-512, SHA-1 or MD5';
/** Maximum length of a line in an error, characters. */
const QUOTED_MAX = 100;

/** Whether a text that starts like this is a list, and not an index of another format. */
export const isList = (start: string): boolean =>
  !/^\s*[<{]/.test(start) &&
  start.split(/\r?\n/).some((line) => [SUM, TAGGED_SUM, ABSOLUTE].some((form) => form.test(line)));

/**
 * Reads a list of URLs, an explicit lock file of conda, a SHA256SUMS file, or a mix, line by line. Skips empty lines, comments and the frame of a
 * PGP signature, which it does not verify.
 */
export class ListReader {
  readonly #source: string;
  readonly #base: string | undefined;
  /** Whether a relative name needs no hash before it. */
  readonly #takesBareNames: boolean;
  #number = 0;
  /** The line that ends the part of a signed message that is being skipped. */
  #skipsTo: string | undefined;

  /** In errors, the number of the line follows `source`. Relative names are resolved against the URL `base`. */
  constructor(source: string, base: string | undefined, takesBareNames = true) {
    this.#takesBareNames = takesBareNames;
    this.#source = source;
    this.#base = base;
  }

  /** Returns the file that the next line names, if any. Throws `INPUT_MALFORMED`. */
  read(text: string | { readonly fault: string }): NamedFile | undefined {
    this.#number += 1;
    if (typeof text !== 'string') throw this.#malformed('…', text.fault);
    const line = text.trim();
    if (this.#skipsTo !== undefined) {
      if (line === this.#skipsTo) this.#skipsTo = undefined;
    } else if (line === '-----BEGIN PGP SIGNED MESSAGE-----') this.#skipsTo = '';
    else if (line === '-----BEGIN PGP SIGNATURE-----') this.#skipsTo = '-----END PGP SIGNATURE-----';
    else if (line !== '' && line !== '@EXPLICIT' && !line.startsWith('#')) return this.#file(line);
    return undefined;
  }

  #file(line: string): NamedFile {
    const { escaped, hash, name } = (SUM.exec(line) ?? TAGGED_SUM.exec(line))?.groups ?? {};
    if (hash && name) {
      if (!HASH.test(hash.toLowerCase())) throw this.#malformed(line, UNKNOWN_HASH);
      const url = ABSOLUTE.test(name) ? name : this.#resolve(pathOf(escaped ? unescaped(name) : name), line);
      return { url, hash: hash.toLowerCase() };
    }
    if (/[\s<>"]|^@[^/]*$/.test(line)) throw this.#malformed(line, 'neither a URL nor a line of sha256sum');
    const isComplete = ABSOLUTE.test(line) || (this.#base === undefined && WITHOUT_SCHEME.test(line));
    if (!isComplete && !this.#takesBareNames) throw this.#malformed(line, 'not a complete URL');
    const url = (isComplete ? line : this.#resolve(line, line)).replace(/#.*/, '');
    const { algorithm, named, bare } = FRAGMENT_HASH.exec(line)?.groups ?? {};
    const stated = (named ?? bare)?.toLowerCase();
    if (stated === undefined) return { url };
    if (!HASH.test(stated) || (algorithm && algorithm.toLowerCase() !== algorithmOf(stated)))
      throw this.#malformed(line, UNKNOWN_HASH);
    return { url, hash: stated };
  }

  #resolve(reference: string, line: string): string {
    const url = this.#base === undefined ? null : URL.parse(reference, this.#base);
    if (url) return url.href;
    throw this.#malformed(line, 'not a complete URL', 'Give the URL of the folder with `--base URL`.');
  }

  #malformed(line: string, why: string, remedy = 'Write one URL, or one line of `sha256sum`, per line.') {
    const message = `${this.#source}${this.#number}: ${why}: ${line.slice(0, QUOTED_MAX)}`;
    return new PresageError('INPUT_MALFORMED', message, { remedy });
  }
}

const unescaped = (name: string): string =>
  name.replace(/\\(.)/g, (_, letter: string) => ({ n: '\n', r: '\r' })[letter] ?? letter);

/** Escapes only what has a meaning in URLs, as clients do. Parsing escapes the rest. A colon must not start a scheme. */
function pathOf(name: string): string {
  const path = name.replace(/[%?#\\\n\r\t]/g, encodeURIComponent);
  return path.startsWith('/') ? path : `./${path}`;
}
