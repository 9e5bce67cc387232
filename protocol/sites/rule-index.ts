import type { Conditions } from '../charter/rule.ts';
import { literalParameters, parameterTexts, type RuledRequest } from './conditions.ts';
import type { Listed, Pattern } from './patterns.ts';

/** The conditions of a rule on its URL. */
export interface UrlConditions {
  readonly host: Listed<Pattern> | undefined;
  readonly path: Listed<Pattern> | undefined;
}

/** Number of rules up to which trying each is faster than searching. */
const UNINDEXED_MAX = 24;

/** Finds the few among thousands of rules that may match a URL, by the literal start or end of their patterns. */
export class RuleIndex {
  readonly #starts = new Prefixes();
  /** The ends of paths, reversed. */
  readonly #ends = new Prefixes();
  /** The ends of hosts, reversed. */
  readonly #hosts = new Prefixes();
  readonly #others: number[] = [];

  constructor(rules: readonly UrlConditions[]) {
    for (const [position, { host, path }] of rules.entries()) {
      const ends = (list: UrlConditions['path']) => list?.wanted.map((parts) => reversed(parts.at(-1) ?? ''));
      const choices = [
        [this.#starts, path?.wanted.map(([first = '']) => first)],
        [this.#ends, ends(path)],
        [this.#hosts, ends(host)],
      ] as const;
      // A slash alone, as in `/*`, tells no paths apart.
      const [prefixes, texts] =
        choices.find(([, all]) => all?.length && all.every(({ length }) => length > 1)) ?? [];
      if (prefixes && texts && rules.length > UNINDEXED_MAX)
        for (const text of texts) prefixes.add(text, position);
      else this.#others.push(position);
    }
  }

  /** Returns the positions of the rules that may match, in order. The path must be comparable. */
  candidates(host: string, path: string): readonly number[] {
    let found: readonly number[] = this.#starts.isEmpty ? [] : this.#starts.find(path);
    if (!this.#ends.isEmpty) found = found.concat(this.#ends.find(reversed(path)));
    if (!this.#hosts.isEmpty) found = found.concat(this.#hosts.find(reversed(host)));
    return found.length === 0 ? this.#others : [...new Set(found), ...this.#others].sort((a, b) => a - b);
  }
}

/** The positions of the rules that need a parameter. Those that need none are under the empty text. */
const byParameter = new WeakMap<object, Map<string, number[]>>();

/** Leaves out of a long list the rules that need a parameter which the request lacks, as redirects of `/?p=1` do. */
export function shortlistOf<R extends { readonly written: Conditions }>(
  rules: readonly R[],
  request: RuledRequest,
): readonly R[] {
  if (rules.length <= UNINDEXED_MAX) return rules;
  const index = byParameter.get(rules) ?? new Map<string, number[]>();
  if (index.size === 0) {
    for (const [position, { written }] of rules.entries())
      for (const text of literalParameters(written.query) ?? [''])
        if (!index.get(text)?.push(position)) index.set(text, [position]);
    byParameter.set(rules, index);
  }
  const positions = [...new Set(['', ...parameterTexts(request)])].flatMap((text) => index.get(text) ?? []);
  return positions.sort((a, b) => a - b).flatMap((position) => rules[position] ?? []);
}

function reversed(text: string): string {
  let result = '';
  for (let at = text.length - 1; at >= 0; at -= 1) result += text[at];
  return result;
}

interface Prefix {
  readonly text: string;
  readonly values: number[];
  /** The longest other prefix with which this one starts. */
  parent?: Prefix | undefined;
}

/** Values by prefix. All are added before the first search. */
class Prefixes {
  readonly #byText = new Map<string, Prefix>();
  #sorted: Prefix[] | undefined;

  get isEmpty(): boolean {
    return this.#byText.size === 0;
  }

  add(text: string, value: number): void {
    const prefix = this.#byText.get(text) ?? { text, values: [] };
    prefix.values.push(value);
    this.#byText.set(text, prefix);
  }

  /** Returns the values of all prefixes of a text. They are the last entry up to it, or parents of that one. */
  find(text: string): readonly number[] {
    this.#sorted ??= this.#link();
    let [low, high] = [0, this.#sorted.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#sorted[middle]?.text ?? '') <= text) low = middle + 1;
      else high = middle;
    }
    let found: readonly number[] = [];
    for (let prefix = nearestPrefix(this.#sorted[low - 1], text); prefix; prefix = prefix.parent)
      found = found.concat(prefix.values);
    return found;
  }

  #link(): Prefix[] {
    const sorted = [...this.#byText.values()].sort((a, b) => (a.text < b.text ? -1 : 1));
    for (const [at, prefix] of sorted.entries()) prefix.parent = nearestPrefix(sorted[at - 1], prefix.text);
    return sorted;
  }
}

function nearestPrefix(from: Prefix | undefined, text: string): Prefix | undefined {
  let prefix = from;
  while (prefix && !text.startsWith(prefix.text)) prefix = prefix.parent;
  return prefix;
}
