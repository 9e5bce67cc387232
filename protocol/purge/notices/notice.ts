import { createHash, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import * as ed25519 from '../../core/ed25519.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { decode, encode, type MessageSpec } from '../../core/wire/codec.ts';
import { bytes, popId, text, uint } from '../../core/wire/schemas.ts';

/**
 * A signed message that a PoP sends to all others, and that each of them stores: a purge, a drain or a TXT record.
 */
export interface Notice<Body = unknown> {
  readonly issuer: PopId;
  /**
   * Number of the notice. Rises with every notice of the issuer, with gaps. It is at least the issuer's time in Unix
   * ms, so that a PoP that has lost its disk does not use a number twice.
   */
  readonly seq: number;
  /** Name of the `NoticeKind`. */
  readonly kind: string;
  readonly body: Body;
  /** First 8 bytes of the SHA-256 of `bytes`, 16 hex digits. */
  readonly id: string;
  /** The exact bytes that the issuer signed. They are stored and forwarded, never encoded again. */
  readonly bytes: Uint8Array;
  readonly signature: Uint8Array;
}

/** The meaning of one kind of notice. All kinds are signed, stored, sent and acknowledged in the same way. */
export interface NoticeKind<Body = unknown> {
  readonly name: string;
  /** Whether notices of a PoP stay valid when its certificate is no longer valid. */
  readonly outlivesCertificate: boolean;
  encode(body: Body): Uint8Array;
  /** Validates a body. Throws `WIRE_*`. */
  decode(bytes: Uint8Array): Body;
  /** Throws if a new notice exceeds a limit or comes at the wrong time. Not called for notices read from disk. */
  checkLimits(notice: Notice<Body>, now: number, isCertified?: boolean): void;
  /**
   * Puts a notice into effect and returns earlier notices of the same issuer that it replaces. Returns `undefined` if
   * an earlier notice has the same effect. PoPs with the same notices must be in the same state, whatever the order.
   */
  apply(notice: Notice<Body>): readonly Notice<Body>[] | undefined;
  /** Ends the effect of notices whose time has passed, and returns them. */
  expire(now: number): readonly Notice<Body>[];
}

export const isOfKind = <Body>(notice: Notice, kind: NoticeKind<Body>): notice is Notice<Body> =>
  notice.kind === kind.name;

export type NoticeKinds = ReadonlyMap<string, NoticeKind>;

/** An encoded notice whose signature has not been verified. */
export type UnverifiedNotice = readonly [bytes: Uint8Array, signature: Uint8Array];

export const unverifiedOf = ({ bytes: message, signature }: Notice): UnverifiedNotice => [message, signature];

/** Signs with the PoP's own Ed25519 key. */
export type Sign = (bytes: Uint8Array) => Uint8Array;
/** Whether `signature` over `bytes` was made with the key of `pop`. */
export type Verify = (pop: PopId, bytes: Uint8Array, signature: Uint8Array) => boolean;

/** Maximum size of the signed bytes. A purge has about 130, the largest DNS record about 900. */
export const MAX_NOTICE_BYTES = 1_024;
export const SIGNATURE_BYTES = 64;
/** Prefix of the signed bytes, so that no other signature of a PoP passes for that of a notice. */
const DOMAIN = Buffer.from('presage notice 1\0', 'latin1');

/** `[issuer, seq, kind, body]` */
const NOTICE = {
  name: 'notice',
  maxBytes: MAX_NOTICE_BYTES,
  depth: 1,
  elements: 8,
  schema: v.strictTuple([popId, uint(), text(16, 1), bytes(MAX_NOTICE_BYTES)]),
} satisfies MessageSpec<v.GenericSchema>;

export const noticeSigner =
  (key: KeyObject): Sign =>
  (message) =>
    ed25519.sign(message, key);

const signedPart = (message: Uint8Array) => Buffer.concat([DOMAIN, message]);
const idOf = (message: Uint8Array) => createHash('sha256').update(message).digest('hex').slice(0, 16);

export function signNotice<Body>(
  { issuer, seq, body }: Pick<Notice<Body>, 'issuer' | 'seq' | 'body'>,
  kind: NoticeKind<Body>,
  sign: Sign,
): Notice<Body> {
  const message = encode([issuer, seq, kind.name, kind.encode(body)]);
  const signature = sign(signedPart(message));
  return { issuer, seq, kind: kind.name, body, id: idOf(message), bytes: message, signature };
}

/** Reads a notice without verifying its signature. Throws `WIRE_*`. */
export function readNotice([message, signature]: UnverifiedNotice, kinds: NoticeKinds): Notice {
  const [issuer, seq, name, body] = decode(message, NOTICE);
  const kind = kinds.get(name);
  if (!kind) throw new PresageError('WIRE_SCHEMA', `notice: unknown kind ${name}`);
  return { issuer, seq, kind: name, body: kind.decode(body), id: idOf(message), bytes: message, signature };
}

/** Throws `WIRE_SIGNATURE` unless the issuer has signed the notice. */
export function verifyNotice({ issuer, bytes: message, signature }: Notice, verify: Verify): void {
  if (signature.length !== SIGNATURE_BYTES || !verify(issuer, signedPart(message), signature)) {
    throw new PresageError('WIRE_SIGNATURE', `a notice in the name of ${issuer} is not signed by it`);
  }
}
