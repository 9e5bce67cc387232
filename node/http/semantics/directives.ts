import { membersOf } from './fields.ts';

/** Maximum delta-seconds (RFC 9111 §1.2.2). Larger values are clamped. */
export const DELTA_MAX = 2_147_483_648;

/** Marks a directive whose argument is missing or malformed. */
export const INVALID = Symbol('invalid');

/**
 * The directives of a Cache-Control field (RFC 9111 §5.2). Names are case-insensitive, and malformed members are
 * ignored unless they forbid reuse. The first of repeated directives wins, except for `private` and `no-cache`, which are
 * merged. A lifetime that is given both as zero and as more is zero, and counts as `no-cache`: a web server often adds its
 * own directives to all responses, and only the application knows which are personal.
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
      if (known && LIFETIMES.has(name) && isPositive(value) !== isPositive(this.#values.get(name)))
        this.#values.set(name, '0').set('no-cache', undefined);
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

  /** The lifetime for a shared cache, seconds: `undefined` if none is stated, 0 if it is malformed. */
  get lifetime(): number | undefined {
    const seconds = this.seconds('s-maxage') ?? this.seconds('max-age');
    return seconds === INVALID ? 0 : seconds;
  }
}

/** Reduces a malformed member, such as `no-store; max-age=60`, to the prohibitions in it. */
function repaired(member: string): readonly string[] {
  if (DIRECTIVE.test(member)) return [member];
  return [...member.matchAll(PROHIBITIONS)].map(([all, lifetime]) => (lifetime ? `${lifetime}=0` : all));
}

const isPositive = (value = ''): boolean => DIGITS.test(value) && Number(value) > 0;

const DIRECTIVE =
  /^([!#$%&'*+.^_`|~0-9A-Za-z-]+)(?:=(?:([!#$%&'*+.^_`|~0-9A-Za-z-]+)|"((?:[^"\\]|\\.)*)"))?$/s;
const PROHIBITIONS =
  /(?<![\w-])(?:private|no-store|no-cache|must-revalidate|(s-maxage|max-age)\s*=\s*["']?(?:0+|-\d+))(?![\w-])/gi;
const DIGITS = /^\d+$/;
const LIFETIMES = new Set(['s-maxage', 'max-age']);
const QUALIFIED = new Set(['private', 'no-cache']);
