import type { RuleConditions } from '../cluster/charter/rule.ts';
import { literalParameters, parameterTexts, type RuledRequest } from './conditions.ts';
import type { Pattern, PatternList } from './patterns.ts';

/** The conditions of a rule on its URL. */
export interface UrlConditions {
  readonly host: PatternList<Pattern> | undefined;
  readonly path: PatternList<Pattern> | undefined;
}

/** Number of rules up to which trying each is faster than searching. */
const UNINDEXED_MAX = 24;
/** Number of rules under one text up to which a further search would cost more than it saves. */
const CROWD_MIN = 8;

/** The texts under which a rule can be found: one for each of its patterns. */
interface Choice {
  readonly prefixes: Prefixes;
  readonly texts: readonly string[];
}

/** Finds the few among thousands of rules that may match a URL, by a literal part of their patterns. */
export class RuleIndex {
  readonly #starts = new Prefixes();
  /** The ends of paths, reversed. */
  readonly #ends = new Prefixes();
  /** The ends of hosts, reversed. */
  readonly #hosts = new Prefixes();
  /** What follows a slash after a star. */
  readonly #middles = new Prefixes();
  readonly #others: number[] = [];
  readonly #isPlain: boolean;

  constructor(rules: readonly UrlConditions[]) {
    this.#isPlain = rules.length <= UNINDEXED_MAX;
    const choices = rules.map((rule) => (this.#isPlain ? [] : this.#choicesFor(rule)));
    // Thousands of rules may share their start, so each is filed under the part that it shares with the fewest.
    const shares = new Map<string, number>();
    for (const { texts } of choices.flat())
      for (const text of texts) shares.set(text, (shares.get(text) ?? 0) + 1);
    const crowdOf = ({ texts }: Choice) =>
      texts.reduce((most, text) => Math.max(most, shares.get(text) ?? 0), CROWD_MIN);
    for (const [position, own] of choices.entries()) {
      const [best] = own.sort((a, b) => crowdOf(a) - crowdOf(b));
      if (best) for (const text of best.texts) best.prefixes.add(text, position);
      else this.#others.push(position);
    }
  }

  /** Returns the ways to file a rule, the cheapest first. */
  #choicesFor({ host, path }: UrlConditions): Choice[] {
    const ends = (list: UrlConditions['path']) =>
      list?.wanted.map((parts) => reversed(parts.at(-1) ?? '')) ?? [];
    const middleOf = (parts: Pattern) =>
      parts
        .slice(1)
        .map((part) => part.replace(/^[^/]*/, ''))
        .sort((a, b) => b.length - a.length)[0] ?? '';
    const choices = [
      { prefixes: this.#starts, texts: path?.wanted.map(([first = '']) => first) ?? [] },
      { prefixes: this.#ends, texts: ends(path) },
      { prefixes: this.#hosts, texts: ends(host) },
      { prefixes: this.#middles, texts: path?.wanted.map(middleOf) ?? [] },
    ];
    // A slash alone, as in `/*`, tells no paths apart.
    return choices.filter(({ texts }) => texts.length > 0 && texts.every(({ length }) => length > 1));
  }

  /** Returns the positions of the rules that may match, in order, or only `some` of them. The path must be comparable. */
  candidates(host: string, path: string, some?: number): readonly number[] {
    if (this.#isPlain && some === undefined) return this.#others;
    const found = new Set<Prefix>();
    if (!this.#starts.isEmpty) this.#starts.find(path, found);
    if (!this.#ends.isEmpty) this.#ends.find(reversed(path), found);
    if (!this.#hosts.isEmpty) this.#hosts.find(reversed(host), found);
    for (let at = this.#middles.isEmpty ? -1 : 0; at >= 0; at = path.indexOf('/', at + 1))
      this.#middles.find(path.slice(at), found);
    if (found.size === 0 && some === undefined) return this.#others;
    const lists = [this.#others, ...Array.from(found, ({ values }) => values)];
    return [...new Set(lists.flatMap((list) => list.slice(0, some)))].sort((a, b) => a - b);
  }
}

/** The positions of the rules that need a parameter. Those that need none are under the empty text. */
const byParameter = new WeakMap<object, Map<string, number[]>>();

/** Leaves out of a long list the rules that need a parameter which the request lacks, as redirects of `/?p=1` do. */
export function shortlistOf<R extends { readonly written: RuleConditions }>(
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

  /** Adds all prefixes of a text to `found`. They are the last entry up to it, or parents of that one. */
  find(text: string, found: Set<Prefix>): void {
    this.#sorted ??= this.#link();
    let [low, high] = [0, this.#sorted.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#sorted[middle]?.text ?? '') <= text) low = middle + 1;
      else high = middle;
    }
    for (let prefix = nearestPrefix(this.#sorted[low - 1], text); prefix; prefix = prefix.parent)
      found.add(prefix);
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
