import type { Codec } from '../../protocol/core/wire/codec.ts';

/** Input format of a decoder, which selects the mutations. */
export type Shape = 'messagepack' | 'text' | 'bytes';

/** A decoder of untrusted input. */
export interface Target {
  readonly name: string;
  readonly shape: Shape;
  /** Valid inputs, from which all others are derived. */
  readonly seeds: readonly Uint8Array[];
  /** Tokens of the format, which mutations insert. */
  readonly words?: readonly string[];
  /** Maximum size of a generated input, by default 4,096 bytes. */
  readonly maxBytes?: number;
  /** Relative number of inputs, by default 1. Use less if each input costs a signature or a file. */
  readonly share?: number;
  /** Decodes an input and checks the result. Throws the error of the decoder, or a `Violation`. */
  run(input: Uint8Array): unknown;
}

/** A decoded value violates an invariant. */
export class Violation extends Error {
  override readonly name = 'Violation';
}

export function mustHold(holds: boolean, what: string): void {
  if (!holds) throw new Violation(what);
}

/** Returns a check that a decoded value encodes to the same bytes after another round trip. */
export function roundTrip<T>(
  decode: (input: Uint8Array) => T,
  encode: (value: T) => Uint8Array,
): (input: Uint8Array) => T {
  return (input) => {
    const before = Buffer.from(input);
    const value = decode(input);
    mustHold(before.equals(input), 'the decoder has changed its input');
    const once = encode(value);
    const twice = encode(decode(once));
    mustHold(Buffer.from(once).equals(twice), 'the encoding changes after a round trip');
    return value;
  };
}

/** Returns the target of a message. `use` does with an accepted one what its receiver would. */
export const codecTarget = <T>(
  name: string,
  codec: Codec<T>,
  values: readonly NoInfer<T>[],
  use?: (value: T) => unknown,
): Target => ({
  name,
  shape: 'messagepack',
  seeds: values.map((value) => codec.encode(value)),
  run(input) {
    const value = roundTrip(codec.decode, codec.encode)(input);
    use?.(value);
    return value;
  },
});

export const textOf = (input: Uint8Array): string => Buffer.from(input).toString('latin1');
export const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'latin1'));
