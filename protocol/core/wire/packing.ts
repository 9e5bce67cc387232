import * as v from 'valibot';

// One schema serves both directions. A valibot schema checks what arrives, and converts it to the value that the code uses.
// Each conversion here also carries its inverse, so `pack` can walk the same schema backward to produce what is sent.
//
// `key16` accepts 16 bytes and yields hex digits. So `rows(key16, 8)` packs a list of hex strings as a list of byte strings,
// without further code. A plain `v.transform` has no inverse, and `packerOf` refuses it when the module is loaded.

type Frozen<T> = T extends readonly unknown[] ? { readonly [K in keyof T]: Frozen<T[K]> } : T;

/** The value that a schema decodes to, and encodes from. */
export type Value<S extends v.GenericSchema> = Frozen<v.InferOutput<S>>;

/** A schema for values of type `T`. */
export type Wire<T> = v.GenericSchema<unknown, T>;

type Pack = (value: never) => unknown;

/** The parts of a schema or an action that matter for packing. */
interface Node {
  readonly kind: string;
  readonly type: string;
  readonly pipe?: readonly Node[];
  readonly items?: readonly Node[];
  readonly item?: Node;
  readonly wrapped?: Node;
  readonly options?: readonly Node[];
  /** The inverse of a conversion. */
  readonly pack?: Pack;
  /** Returns the index of the option of a union that encodes a value. */
  readonly choose?: (value: never) => number;
}

export const same = <T>(value: T): T => value;

/** Converts the values of a schema. `unpack` runs after decoding, and may throw `WIRE_SCHEMA`. `pack` runs before encoding. */
export const converted = <S extends v.GenericSchema, T>(
  schema: S,
  unpack: (value: v.InferOutput<S>) => T,
  pack: (value: T) => Value<S>,
): Wire<T> => v.pipe(schema, Object.assign(v.transform(unpack), { pack }));

/** Rounds or shortens values before they are encoded, so that they fit the schema. */
export const fitted = <S extends v.GenericSchema>(
  schema: S,
  fit: (value: Value<S>) => Value<S>,
): Wire<Value<S>> => converted(schema, same as (value: v.InferOutput<S>) => Value<S>, fit);

/** Gives the strings of a schema the branded type `T`. */
export const branded = <T extends string>(schema: Wire<string>): Wire<T> => schema as Wire<T>;

/** Accepts any of the options. `choose` returns the index of the one that encodes a value. */
export const oneOf = <const O extends readonly v.GenericSchema[]>(
  options: O,
  choose: (value: Value<O[number]>) => number,
): Wire<v.InferOutput<O[number]>> => Object.assign(v.union(options), { choose });

const packers = new WeakMap<Node, Pack>();

/** Returns the function that turns values into the plain data that `schema` accepts. Throws if there is none. */
export function packerOf<S extends v.GenericSchema>(schema: S): (value: Value<S>) => unknown {
  return compiled(schema) as (value: Value<S>) => unknown;
}

export const pack = <S extends v.GenericSchema>(schema: S, value: Value<S>): unknown =>
  packerOf(schema)(value);

function compiled(node: Node): Pack {
  const packer = packers.getOrInsertComputed(node, () => compile(node));
  return packer;
}

/** Returns `same` wherever nothing needs converting, so that such lists are not copied. */
function compile(node: Node): Pack {
  if (node.pipe) return node.pipe.map(compiled).reduce(after);
  if (node.kind === 'transformation') return node.pack ?? refuse('a transformation');
  const inner =
    node.items ?? (node.type === 'union' ? node.options : undefined) ?? node.item ?? node.wrapped ?? [];
  const parts = [inner].flat().map(compiled);
  const [first = same] = parts;
  if (parts.every((part) => part === same)) return same;
  switch (node.type) {
    case 'strict_tuple':
      return (values: readonly never[]) => parts.map((part, at) => part(values[at] as never));
    case 'array':
      return (values: readonly never[]) => values.map((value) => first(value));
    case 'nullable':
      return (value) => (value === null ? null : first(value));
    case 'union': {
      const choose = node.choose ?? refuse('a union');
      return (value) => parts[choose(value)]?.(value);
    }
    default:
      return refuse(`a schema of type ${node.type}`);
  }
}

/** Decoding runs `earlier` first, so packing runs it last. */
function after(earlier: Pack, later: Pack): Pack {
  if (earlier === same) return later;
  return later === same ? earlier : (value) => earlier(later(value) as never);
}

function refuse(what: string): never {
  throw new TypeError(`${what} cannot be encoded; use \`converted\`, \`oneOf\` or \`variants\``);
}
