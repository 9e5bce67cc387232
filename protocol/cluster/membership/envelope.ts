import type { KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { type ErrorCode, PresageError } from '../../core/errors.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { pack, type Value } from '../../core/wire/packing.ts';
import { bytes } from '../../core/wire/schemas.ts';
import { signBody, verifyBody } from './pop-key.ts';

/**
 * A signed document: MessagePack `[body, signature]`. The body is a byte string whose exact bytes are signed, so it is
 * never encoded again. The domain prevents that one kind of document passes for another.
 */
export interface EnvelopeKind {
  /** For example `presage/certificate/1`. */
  readonly domain: string;
  readonly maxBytes: number;
  /** Error code for a document that is malformed or badly signed. */
  readonly code: ErrorCode;
}

/** A kind of signed document with the schema of its body. */
export interface DocumentKind<S extends v.GenericSchema> extends EnvelopeKind {
  readonly depth: number;
  readonly elements: number;
  readonly schema: S;
}

const OVERHEAD_BYTES = 80;

/** Signs a document. Throws the kind's code for fields that do not match the schema. */
export function signDocument<S extends v.GenericSchema>(
  kind: DocumentKind<S>,
  fields: Value<S>,
  key: KeyObject,
): Uint8Array {
  const body = encode(pack(kind.schema, fields));
  readBody(kind, body);
  return signEnvelope(kind, body, key);
}

/** Verifies a document with `publicKey` (32 raw bytes) and returns its fields. Throws the kind's code. */
export function openDocument<S extends v.GenericSchema>(
  kind: DocumentKind<S>,
  signed: Uint8Array,
  publicKey: Uint8Array,
): v.InferOutput<S> {
  const { body, signature } = openEnvelope(kind, signed);
  if (!verifyBody(kind.domain, body, signature, publicKey)) {
    throw new PresageError(kind.code, `${kind.domain}: invalid signature`);
  }
  return readBody(kind, body);
}

/** Decodes a body. Throws the kind's code. */
export function readBody<S extends v.GenericSchema>(
  kind: DocumentKind<S>,
  body: Uint8Array,
): v.InferOutput<S> {
  try {
    return decode(body, { ...kind, name: kind.domain });
  } catch (error) {
    throw new PresageError(kind.code, (error as Error).message, {}, error);
  }
}

export function signEnvelope(kind: EnvelopeKind, body: Uint8Array, key: KeyObject): Uint8Array {
  const signed = encode([body, signBody(kind.domain, body, key)]);
  if (signed.length > kind.maxBytes) {
    throw new PresageError(
      'WIRE_TOO_LARGE',
      `${kind.domain}: ${signed.length} bytes, at most ${kind.maxBytes}`,
    );
  }
  return signed;
}

/** Splits a document without verifying its signature, for bodies that name the key to verify them with. */
export function openEnvelope(
  kind: EnvelopeKind,
  signed: Uint8Array,
): { body: Uint8Array; signature: Uint8Array } {
  try {
    const [body, signature] = decode(signed, {
      name: kind.domain,
      maxBytes: kind.maxBytes,
      depth: 1,
      elements: 3,
      schema: v.strictTuple([bytes(kind.maxBytes - OVERHEAD_BYTES + 16), bytes(64, 64)]),
    });
    return { body, signature };
  } catch (error) {
    throw new PresageError(kind.code, `${kind.domain}: ${String((error as Error).message)}`, {}, error);
  }
}
