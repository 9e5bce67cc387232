import { membersOf } from './fields.ts';

/** Maximum delta-seconds (RFC 9111 §1.2.2). Larger values are clamped. */
export const DELTA_MAX = 2_147_483_648;

/** Marks a directive whose argument is missing or malformed. */
export const INVALID = Symbol('invalid');

/**
 * The directives of a Cache-Control field (RFC 9111 §5.2). Names are case-insensitive, and malformed members are
 * ignored unless they forbid reuse. The first of repeated directives wins, except for `private` and `no-cache`, which are
 * merged.
 */
export class Directives {
  readonly #values = new Map<string, string | undefined>();
  static readonly NONE: Directives = new Directives([]);

  constructor(lines: readonly string[]) {
    for (const member of membersOf(lines).flatMap(repaired)) {
      const [, rawName, token, quoted] = DIRECTIVE.exec(member) ?? [];
      if (rawName === undefined) continue;
      const name = rawName.toLowerCase();
      const argument = token ?? quoted?.replace(/\\(.)/gs, '$1');
      const value = QUALIFIED.has(name) && !argument?.trim() ? undefined : argument;
      const known = this.#values.has(name);
      // An unqualified `private` or `no-cache` overrides a qualified one, in either order.
      if (!known || (value === undefined && this.#values.get(name) !== undefined && QUALIFIED.has(name)))
        this.#values.set(name, value);
      else if (QUALIFIED.has(name) && value !== undefined && this.#values.get(name) !== undefined)
        this.#values.set(name, `${this.#values.get(name)},${value}`);
    }
  }

  get empty(): boolean {
    return this.#values.size === 0;
  }

  has(name: string): boolean {
    return this.#values.has(name);
  }

  /** Whether the directive is present without an argument. */
  unqualified(name: string): boolean {
    return this.#values.has(name) && this.#values.get(name) === undefined;
  }

  /** Field names of a qualified `private` or `no-cache`, in lower case. */
  fieldsOf(name: string): string[] {
    const fields = this.#values.get(name)?.split(',') ?? [];
    return fields.map((field) => field.trim().toLowerCase()).filter((field) => field !== '');
  }

  /** Returns the argument as seconds, `INVALID` if it is not a number, or `undefined` if the directive is absent. */
  seconds(name: string): number | typeof INVALID | undefined {
    if (!this.#values.has(name)) return undefined;
    const value = this.#values.get(name);
    if (value === undefined || !DIGITS.test(value)) return INVALID;
    return Math.min(Number(value), DELTA_MAX);
  }
}

/** Reduces a malformed member, such as `no-store; max-age=60`, to the prohibitions in it. */
function repaired(member: string): readonly string[] {
  return DIRECTIVE.test(member) ? [member] : (member.match(PROHIBITIONS) ?? []);
}

const DIRECTIVE =
  /^([!#$%&'*+.^_`|~0-9A-Za-z-]+)(?:=(?:([!#$%&'*+.^_`|~0-9A-Za-z-]+)|"((?:[^"\\]|\\.)*)"))?$/s;
const PROHIBITIONS =
  /(?<![\w-])(?:private|no-store|no-cache|must-revalidate|(?:s-maxage|max-age)=0)(?![\w-])/gi;
const DIGITS = /^\d+$/;
const QUALIFIED = new Set(['private', 'no-cache']);
