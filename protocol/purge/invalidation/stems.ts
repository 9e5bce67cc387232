import { BoundedMap } from '../../core/bounded-map.ts';
import { plainSpelling, purgedSpellings } from '../../sites/spellings.ts';

/** Maximum number of remembered stems. */
const STEMS_MAX = 16_384;
/** Maximum length of a stem, characters. */
export const STEM_LENGTH_MAX = 256;

/** Whether `test` holds for a stem of a key: its start up to a slash of its path, or up to one of its parameters. */
export const someStem = (key: string, test: (stem: string) => boolean): boolean =>
  purgedSpellings(key).some((plain) => hasStem(plain, test));

function hasStem(plain: string, test: (stem: string) => boolean): boolean {
  const length = Math.min(plain.length, STEM_LENGTH_MAX);
  let separator = '/';
  for (let at = 0; at < length; at += 1) {
    if (plain[at] === '?') separator = '&';
    else if (plain[at] !== separator) continue;
    if (test(plain.slice(0, at + 1))) return true;
  }
  return false;
}

/** The stems of the keys that this PoP has recently stored or loaded. */
export class Stems {
  readonly #stems = new BoundedMap<string, true>(STEMS_MAX);

  add(key: string): void {
    someStem(key, this.#add);
  }

  has(stem: string): boolean {
    return this.#stems.has(plainSpelling(stem));
  }

  readonly #add = (stem: string): boolean => {
    if (!this.#stems.has(stem)) this.#stems.set(stem, true);
    return false;
  };
}
