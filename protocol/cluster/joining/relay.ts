import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { decode, messageSpec } from '../../core/wire/codec.ts';
import { bytes, rows, text } from '../../core/wire/schemas.ts';
import type { TrustAnchor } from '../membership/genesis.ts';
import { popIdOf } from '../membership/pop-key.ts';
import { GRANT_BYTES } from './grant.ts';
import { type JoinRequest, REQUEST_BYTES, verifyRequest } from './request.ts';

/** Carries the requests of machines that want to join, and their grants. A connection has one call, and callers need no certificate. */
export const JOIN_PROTOCOL = '/presage/join/1';

const REQUESTS_MAX = 1024;
/** More than one, so that the operator sees both the thief of a token and its owner. */
const REQUESTS_PER_TOKEN = 4;
/** Time after which a request without a grant is deleted unless it is repeated, ms. */
const ABANDONED_MS = 30_000;

const request = bytes(REQUEST_BYTES);
const grant = bytes(GRANT_BYTES);
const submit = v.strictTuple([v.literal('submit'), request]);
const PUBLIC_CALL = messageSpec('join call', submit);
const OPERATOR_CALL = messageSpec(
  'join call',
  v.union([submit, v.strictTuple([v.literal('list')]), v.strictTuple([v.literal('grant'), request, grant])]),
);
export const JOIN_REPLY = messageSpec(
  'join reply',
  v.union([
    v.strictTuple([v.literal('stored')]),
    v.strictTuple([v.literal('granted'), grant]),
    v.strictTuple([v.literal('requests'), rows(request, REQUESTS_MAX)]),
    v.strictTuple([v.literal('refused'), text(200)]),
  ]),
);
export type JoinCall =
  ['submit', request: Uint8Array] | ['list'] | ['grant', request: Uint8Array, grant: Uint8Array];
export type JoinReply =
  | ['stored']
  | ['granted', grant: Uint8Array]
  | ['requests', requests: Uint8Array[]]
  | ['refused', reason: string];

interface Entry {
  readonly request: JoinRequest;
  readonly signed: Uint8Array;
  readonly submittedAt: number;
  readonly grant?: Uint8Array;
  collected?: true;
}

/**
 * Stores requests for the operator and grants for new machines, neither of which must be reachable. Neither trusts the
 * relay: it can drop messages, but cannot forge them or read a grant. It keeps nothing on disk, because machines repeat
 * their requests.
 */
export class JoinRelay {
  readonly #trust: TrustAnchor;
  readonly #operator: PopId;
  #entries: Entry[] = [];

  constructor(trust: TrustAnchor) {
    this.#trust = trust;
    this.#operator = popIdOf(trust.operatorKey);
  }

  /** Whether a machine that has called after `since`, Unix ms, still lacks its grant. */
  isNeeded(since: number): boolean {
    return this.#entries.some(({ collected, submittedAt }) => !collected && submittedAt > since);
  }

  /** Maximum size of a call from this peer, bytes. */
  maxBytes(from: PopId): number {
    return (from === this.#operator ? OPERATOR_CALL : PUBLIC_CALL).maxBytes;
  }

  /** Handles a call. The transport must have authenticated `from`. Throws `WIRE_*` or `JOIN_*`. */
  receive(from: PopId, encoded: Uint8Array, now: number): JoinReply {
    const call = from === this.#operator ? decode(encoded, OPERATOR_CALL) : decode(encoded, PUBLIC_CALL);
    this.#entries = this.#entries.filter(
      (entry) =>
        now < entry.request.invitation.expiry && (entry.grant || now - entry.submittedAt < ABANDONED_MS),
    );
    if (call[0] === 'list')
      return ['requests', this.#entries.filter((one) => !one.grant).map((one) => one.signed)];
    const entry = { request: verifyRequest(call[1], this.#trust, now), signed: call[1], submittedAt: now };
    if (call[0] === 'submit') return this.#submit(entry);
    this.#entries = [
      ...this.#entries.filter((other) => !sameToken(other, entry)),
      { ...entry, grant: call[2] },
    ];
    return ['stored'];
  }

  #submit(entry: Entry): JoinReply {
    const ofToken = this.#entries.filter((other) => sameToken(other, entry));
    const own = ofToken.find((other) => other.request.pop === entry.request.pop);
    if (own?.grant) {
      own.collected = true;
      return ['granted', own.grant];
    }
    if (!own && (ofToken.length >= REQUESTS_PER_TOKEN || ofToken.some((other) => other.grant))) {
      throw new PresageError('JOIN_TOKEN', 'another machine has used this token');
    }
    if (!own && this.#entries.length >= REQUESTS_MAX)
      throw new PresageError('JOIN_REQUEST', 'too many requests wait');
    this.#entries = [...this.#entries.filter((other) => other !== own), entry];
    return ['stored'];
  }
}

const sameToken = (a: Entry, b: Entry): boolean => a.request.invitation.id === b.request.invitation.id;
