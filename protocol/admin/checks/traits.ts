import { hash32 } from '../../core/math/rendezvous.ts';
import { pairOf } from '../../sites/conditions.ts';

/**
 * The parts of a request that an origin may heed although they select no stored response. Each has a name, such as
 * `cookie lang`, `parameter page` or `header accept`, and a hash of its value.
 */
export type Traits = ReadonlyMap<string, number>;

/** Maximum number of cookies, and of parameters, that count. */
const PAIRS_MAX = 24;
/** Clients choose the names, and reports put them into rules. */
const NAME = /^[\w.[\]-]{1,96}$/;
export const TRAIT_LENGTH_MAX = 112;
/** The part of a name that differs between users or installations. */
const SERIAL = /[a-z\d]{20,}|(?=[a-z]*\d)[a-z\d]{6,}|\d{3,}/gi;

/**
 * Headers on which responses often depend without Vary, each reduced to a class. Background requests have the empty
 * class.
 */
const CLASSES: Readonly<Record<string, (value: string) => string>> = {
  accept: (value) => /^[\w.+-]+\/[\w.+*-]+/.exec(value)?.[0] ?? '',
  'accept-language': (value) => /^[a-z]{2}/i.exec(value)?.[0].toLowerCase() ?? '',
  'user-agent': (value) => (value.includes('Mobi') ? 'mobile' : ''),
};

export interface Unkeyed {
  /** Each as `name=value`. */
  readonly cookies: readonly string[];
  readonly parameters: readonly string[];
  header(name: string): string | undefined;
}

export function traitsOf({ cookies, parameters, header }: Unkeyed): Traits {
  const traits = new Map<string, number>();
  const add = (kind: string, pairs: readonly string[]) => {
    for (const pair of pairs.slice(0, PAIRS_MAX)) {
      const [name, value] = pairOf(pair);
      // A cookie without a name consists of its value.
      const isNamed = NAME.test(name) && (kind !== 'cookie' || /[^=]/.test(value));
      traits.set(`${kind} ${isNamed ? name.replace(SERIAL, '*') : '*'}`, hash32(pair.trim()));
    }
  };
  add('cookie', cookies);
  add('parameter', parameters);
  for (const [name, classOf] of Object.entries(CLASSES)) {
    const value = classOf(header(name) ?? '');
    if (value !== '') traits.set(`header ${name}`, hash32(value));
  }
  return traits;
}

/** Returns the names of the traits in which two requests differ. */
export const traitsBetween = (a: Traits, b: Traits): string[] =>
  [...new Set([...a.keys(), ...b.keys()])].filter((name) => a.get(name) !== b.get(name));

/** Returns the keys of a rule, in TOML, that keep apart the requests with the first trait, or another of its sort. */
export function remedyFor(traits: readonly string[]): string {
  if (traits[0] === 'header user-agent') return 'header = ["user-agent=*Mobi*"], bypass = true';
  const pairs = traits.filter((trait) => trait !== 'header user-agent').map((trait) => trait.split(' '));
  const sort = pairs[0]?.[0];
  const names = pairs
    .filter(([one]) => one === sort)
    .map(([, name]) => JSON.stringify(name))
    .join(', ');
  if (sort === 'header') return `key.headers = [${names}]`;
  return `${sort === 'cookie' ? 'cookie' : 'query'} = [${names}], bypass = true`;
}
