import { Packr } from 'msgpackr';
import * as v from 'valibot';
import { PresageError } from '../errors.ts';
import { limitsOf } from './limits.ts';
import { packerOf, type Value } from './packing.ts';
import { prescan } from './prescan.ts';

/** The schema and limits of one kind of message. */
export interface MessageSpec<S extends v.GenericSchema> {
  readonly name: string;
  readonly schema: S;
  readonly maxBytes: number;
  /** Default 6. */
  readonly depth?: number;
  /** Default 100,000. */
  readonly elements?: number;
}

/** Plain MessagePack without the extensions of this library, with integers as numbers. */
const packr = new Packr({
  useRecords: false,
  structuredClone: false,
  mapsAsObjects: true,
  int64AsType: 'number',
  variableMapSize: true,
  useFloat32: 0,
});

/** Encodes plain data as MessagePack: arrays, integers, strings, byte strings, nil and booleans. */
export function encode(value: unknown): Uint8Array {
  return Uint8Array.prototype.slice.call(packr.pack(value));
}

/**
 * Decodes a message that may be hostile: checks size, structure and schema, in this order. Throws `WIRE_*`. Byte
 * strings are copied, so that they do not keep the network buffer in memory.
 */
export function decode<S extends v.GenericSchema>(bytes: Uint8Array, spec: MessageSpec<S>): v.InferOutput<S> {
  if (bytes.length > spec.maxBytes) {
    throw new PresageError('WIRE_TOO_LARGE', `${spec.name}: ${bytes.length} bytes, at most ${spec.maxBytes}`);
  }
  prescan(bytes, { depth: spec.depth ?? 6, elements: spec.elements ?? 100_000 });
  let value: unknown;
  try {
    value = packr.unpack(bytes);
  } catch (error) {
    throw new PresageError('WIRE_SCHEMA', `${spec.name}: not MessagePack`, {}, error);
  }
  const result = v.safeParse(spec.schema, value, { abortEarly: true });
  if (!result.success) {
    const [issue] = result.issues;
    const path = issue.path?.map((step) => String(step.key)).join('.') ?? '';
    throw new PresageError('WIRE_SCHEMA', `${spec.name}${path && ` at ${path}`}: ${issue.message}`);
  }
  return result.output;
}

/** Decodes what this PoP has encoded itself, and a checksum has shown to be intact. Byte strings are views of `bytes`. */
export const decodeOwn = (bytes: Uint8Array): unknown => packr.unpack(bytes);

/** A `MessageSpec` whose limits are derived from the schema. */
export function messageSpec<S extends v.GenericSchema>(name: string, schema: S): Required<MessageSpec<S>> {
  const { bytes: maxBytes, depth, elements } = limitsOf(schema);
  return { name, schema, maxBytes, depth, elements };
}

/** Encodes and decodes one kind of message. */
export interface Codec<T> {
  /** Limit on the encoded size, bytes. */
  readonly maxBytes: number;
  encode(value: T): Uint8Array;
  /** Throws `WIRE_*`. */
  decode(bytes: Uint8Array): T;
}

interface MessageCodec<S extends v.GenericSchema, T> extends Codec<T> {
  readonly schema: S;
}

/** A codec whose type, encoding and limits all follow from the schema; see `fields.ts`. */
export function messageCodec<S extends v.GenericSchema>(name: string, schema: S): MessageCodec<S, Value<S>> {
  const spec = messageSpec(name, schema);
  const pack = packerOf(schema);
  return {
    schema,
    maxBytes: spec.maxBytes,
    encode: (value) => encode(pack(value)),
    decode: (bytes) => decode(bytes, spec) as Value<S>,
  };
}

/** Bytes that the receiver decodes itself, such as content, or messages for another thread. */
export const opaque = (maxBytes: number): Codec<Uint8Array> => ({
  maxBytes,
  encode: (bytes) => bytes,
  decode: (bytes) => bytes,
});
