import {
  NO_COUNTRY,
  REQUEST_CONDITIONS,
  type RequestCondition,
  type RuleConditions,
} from '../cluster/charter/rule.ts';
import { BoundedMap } from '../core/bounded-map.ts';
import { addressBytes, clientBytes, networkSet } from '../core/networks.ts';
import { cookiesIn } from './cookies.ts';
import {
  covers,
  decoded,
  holds,
  listed,
  matches,
  type Pattern,
  patternOf,
  urlPatternOf,
} from './patterns.ts';

/** Maximum number of client addresses for which a condition remembers its result. */
const ADDRESSES_MAX = 1024;

/** Returns the country of an address. The first call may read a database. */
export type CountryOf = (address: string) => string | undefined;

/** The parts of a request that conditions look at. */
export interface RuledRequest {
  readonly method: string;
  /** The query as the client sent it, without the question mark. */
  readonly query: string;
  /** The client's address; empty if it is unknown. */
  readonly address: string;
  readonly countryOf?: CountryOf | undefined;
  /** Header lines, `[name, value, …]`. */
  readonly raw: readonly string[];
}

/** A compiled request condition. */
export interface Test {
  readonly kind: RequestCondition;
  readonly entries: readonly string[];
  holds(request: RuledRequest): boolean;
}

type Pair = readonly [name: string, value: string];

/** Splits `name=value`. */
export function pairOf(text: string): Pair {
  const mark = text.indexOf('=');
  return mark < 0 ? [text.trim(), ''] : [text.slice(0, mark).trim(), text.slice(mark + 1).trim()];
}

const parametersOf = ({ query }: RuledRequest): Pair[] =>
  query === ''
    ? []
    : query.split('&').map((parameter) => {
        const [name, value] = pairOf(parameter.replaceAll('+', ' '));
        return [decoded(name), decoded(value)];
      });

/** In a query, a plus sign stands for a blank. In a condition, it may also stand for itself. */
const readingsOfPlus = (entry: string): string[] =>
  entry.includes('+') ? [entry, entry.replaceAll('+', '%20')] : [entry];

/** Headers arrive as one character for each byte, and clients send UTF-8 or Latin-1. */
const readingsOfText = (entry: string): string[] => [
  ...new Set([entry, Buffer.from(entry).toString('latin1')]),
];

/** Returns the parameters of a request in the form of `literalParameters`. */
export const parameterTexts = (request: RuledRequest): string[] =>
  parametersOf(request).map((pair) => pair.join('='));

/** Returns the parameters of which a request needs one, if a condition on the query names each with its value. */
export function literalParameters(entries: readonly string[] = []): string[] | undefined {
  const { wanted } = listed(entries.flatMap(readingsOfPlus), String);
  if (wanted.length === 0 || !wanted.every((entry) => /^[^*]*=[^*]*$/.test(entry))) return undefined;
  return wanted.map((entry) => pairOf(entry).flatMap(urlPatternOf).join('='));
}

function headersOf({ raw }: RuledRequest): Pair[] {
  const headers: Pair[] = [];
  for (let at = 0; at + 1 < raw.length; at += 2) headers.push([raw[at]!.toLowerCase(), raw[at + 1]!]);
  return headers;
}

/** Whether a header has a name, which must be in lower case. */
export const isNamed = (header: string, name: string): boolean =>
  header.length === name.length && (header === name || header.toLowerCase() === name);

function cookiesOf({ raw }: RuledRequest): Pair[] {
  const cookies: Pair[] = [];
  for (let at = 0; at + 1 < raw.length; at += 2) {
    if (!isNamed(raw[at]!, 'cookie')) continue;
    for (const cookie of cookiesIn(raw[at + 1]!)) if (cookie !== '=') cookies.push(pairOf(cookie));
  }
  return cookies;
}

/** Compiles entries of the form `name` or `name=value`. */
function pairTest(
  entries: readonly string[],
  pairsOf: (request: RuledRequest) => readonly Pair[],
  compileName: (name: string) => Pattern,
  compileValue = compileName,
): Test['holds'] {
  const list = listed(entries, (entry) => {
    const [name, value] = pairOf(entry);
    return { name: compileName(name), value: compileValue(entry.includes('=') ? value : '*') };
  });
  const fits = ({ name, value }: (typeof list.wanted)[number], pair: Pair) =>
    matches(name, pair[0]) && matches(value, pair[1]);
  return (request) => holds(list, pairsOf(request), fits);
}

const TESTS: Record<RequestCondition, (entries: readonly string[]) => Test['holds']> = {
  method(entries) {
    const list = listed(entries, patternOf);
    return ({ method }) => covers(list, method);
  },
  query: (entries) => pairTest(entries.flatMap(readingsOfPlus), parametersOf, urlPatternOf),
  cookie: (entries) => pairTest(entries.flatMap(readingsOfText), cookiesOf, patternOf),
  header: (entries) =>
    pairTest(entries.flatMap(readingsOfText), headersOf, (name) => patternOf(name.toLowerCase()), patternOf),
  country(entries) {
    const list = listed(entries, patternOf);
    return ({ address, countryOf }) => covers(list, countryOf?.(address) ?? NO_COUNTRY);
  },
  from(entries) {
    const { wanted, excepted } = listed(entries, String);
    const [isWanted, isExcepted] = [networkSet(wanted), networkSet(excepted)];
    // This test runs for every hit, and parsing an address takes longer than the rest of it.
    const known = new BoundedMap<string, boolean>(ADDRESSES_MAX);
    return ({ address }) => {
      let result = known.get(address);
      if (result === undefined) {
        const bytes = addressBytes(address);
        // A rule may name a client behind NAT64 by either of its addresses.
        const forms = [bytes, clientBytes(bytes)];
        result = (wanted.length === 0 || forms.some(isWanted)) && !forms.some(isExcepted);
        known.set(address, result);
      }
      return result;
    };
  },
};

/** Compiles the request conditions of a rule. */
export const testsOf = (conditions: RuleConditions): Test[] =>
  REQUEST_CONDITIONS.flatMap((kind) => {
    const entries = conditions[kind];
    return entries ? [{ kind, entries, holds: TESTS[kind](entries) }] : [];
  });

/** Whether a condition tells apart the clients of one URL. */
export const isAboutClient = ({ kind }: Test): boolean => kind !== 'method' && kind !== 'query';

/** Whether the response conditions of a rule hold. `type` is in lower case, without parameters. */
export const holdsForResponse = (rule: RuleConditions, status: number, type: string): boolean =>
  (!rule.type || covers(listed(rule.type, patternOf), type)) &&
  (!rule.status ||
    covers(
      listed(rule.status, (entry) => entry.split('xx')),
      String(status),
    ));

/** Describes why a test holds for a request, as in `cookie wordpress_logged_in_*`. It shows nothing of the request. */
export function reasonOf({ kind, entries }: Test, request: RuledRequest): string {
  const decisive = entries.find((entry) => entry[0] !== '!' && TESTS[kind]([entry])(request));
  return `${kind} ${decisive ?? entries.join(', ')}`;
}
