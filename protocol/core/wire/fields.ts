import * as v from 'valibot';
import { converted, oneOf, type Value, type Wire } from './packing.ts';

// Messages are arrays on the wire, and objects in the code. One list of named fields gives the type, the limits and both
// directions:
//
//   const drain = record({ pop: popId, until: optional(uint()) });   // `[pop, until | nil]`
//   type Drain = Value<typeof drain>;
//   const DRAIN = messageCodec('drain', drain);
//
// The order of the fields is their order on the wire, so it must not change once released. Their names are never sent.

type Fields = Readonly<Record<string, v.GenericSchema>>;

type RoleOf<S> = S extends { readonly type: 'literal' }
  ? 'constant'
  : S extends { readonly role: infer R }
    ? R
    : 'required';
type Intersection<U> = (U extends unknown ? (one: U) => void : never) extends (all: infer I) => void
  ? I
  : never;
type Flat<T> = { [K in keyof T]: T[K] } & {};

type Named<F extends Fields> = Flat<
  { readonly [K in keyof F as RoleOf<F[K]> extends 'required' ? K : never]: Value<F[K]> } & {
    readonly [K in keyof F as RoleOf<F[K]> extends 'optional' ? K : never]?: Value<F[K]>;
  } & Intersection<{ [K in keyof F]: RoleOf<F[K]> extends 'merged' ? Value<F[K]> : never }[keyof F]>
>;

/** An object that travels as the array of its fields. A `v.literal` is a constant on the wire, and not part of the object. */
export const record = <F extends Fields>(fields: F): Wire<Named<F>> => recordWith(fields, {});

/** Like `record`, but each object also has the property `kind`, which is not sent. */
export const ofKind = <K extends string, F extends Fields>(
  kind: K,
  fields: F,
): Wire<Flat<{ readonly kind: K } & Named<F>>> => recordWith(fields, { kind });

/** `implied` has properties that each decoded object gets, but that are not sent. */
function recordWith<T>(fields: Fields, implied: object): Wire<T> {
  const columns = Object.entries(fields).map(([name, schema]) => ({
    name,
    constant: 'literal' in schema ? schema.literal : undefined,
    isMerged: 'role' in schema && schema.role === 'merged',
  }));
  return converted(
    v.strictTuple(Object.values(fields)),
    (row) => {
      const object: Record<string, unknown> = { ...implied };
      for (const [at, { name, constant, isMerged }] of columns.entries()) {
        if (isMerged) Object.assign(object, row[at]);
        else if (constant === undefined) object[name] = row[at];
      }
      return object as T;
    },
    (object) =>
      columns.map(
        ({ name, constant, isMerged }) => constant ?? (isMerged ? object : object[name as keyof T]),
      ),
  );
}

/** A value that may be undefined, which travels as nil. */
export const orUndefined = <S extends v.GenericSchema>(schema: S): Wire<Value<S> | undefined> =>
  converted(
    v.nullable<Wire<Value<S>>>(schema as Wire<Value<S>>),
    (value) => value ?? undefined,
    (value) => (value ?? null) as never,
  );

/** Like `orUndefined`, for a field that senders may leave out. */
export const optional = <S extends v.GenericSchema>(
  schema: S,
): Wire<Value<S> | undefined> & { readonly role: 'optional' } =>
  Object.assign(orUndefined(schema), { role: 'optional' } as const);

/** A nested array on the wire, whose fields belong to the outer record in the code. */
export const merged = <F extends Fields>(fields: F): Wire<Named<F>> & { readonly role: 'merged' } =>
  Object.assign(record(fields), { role: 'merged' } as const);

/** A value that travels alone in an array: `[value]`, or `[format, value]`. */
export const boxed = <S extends v.GenericSchema>(schema: S, format?: number): Wire<Value<S>> =>
  converted(
    recordWith<{ value: Value<S> }>(
      format === undefined ? { value: schema } : { format: v.literal(format), value: schema },
      {},
    ),
    ({ value }) => value,
    (value) => ({ value }),
  );

/** A message without fields: `[]`. */
export const NO_FIELDS: Wire<null> = converted(
  v.strictTuple([]),
  () => null,
  () => [] as const,
);

type Variant<Tag extends string, V extends Readonly<Record<string, Fields>>> = {
  [Name in keyof V]: Flat<{ readonly [K in Tag]: Name } & Named<V[Name]>>;
}[keyof V];

/** One of several records, whose property `tag` has its name. On the wire, they must differ in a constant or in length. */
export function variants<Tag extends string, V extends Readonly<Record<string, Fields>>>(
  tag: Tag,
  kinds: V,
): Wire<Variant<Tag, V>> {
  const names = Object.keys(kinds);
  const options = Object.entries(kinds).map(([name, fields]) =>
    recordWith<Record<string, string>>(fields, { [tag]: name }),
  );
  return oneOf(options, (value) => names.indexOf(value[tag] ?? '')) as v.GenericSchema as Wire<
    Variant<Tag, V>
  >;
}
