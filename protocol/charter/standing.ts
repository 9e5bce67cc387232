import * as v from 'valibot';
import { streamProtocol } from '../ports/streams.ts';
import { messageCodec } from '../wire/codec.ts';
import { bytes, sha256, uint } from '../wire/schemas.ts';
import { CHARTER_BYTES } from './document.ts';
import type { CharterTerms } from './terms.ts';

/** Which of the operator's documents a PoP obeys. */
export interface Standing {
  /** The charter in effect. */
  readonly charter: Pick<CharterTerms, 'version' | 'hash'>;
  /** The highest version of the charter that the PoP need not be sent, because it has it or cannot read it. */
  readonly charterSeen: number;
}

/** Signed documents for a peer that lacks them. The receiver must verify them. */
export interface Enclosures {
  readonly charter?: Uint8Array | undefined;
}

export interface StandingMessage {
  readonly standing: Standing;
  readonly enclosed: Enclosures;
}

export const isEmpty = (enclosed: Enclosures): boolean => Object.values(enclosed).every((one) => !one);

/** `[version, hash, seen, charter | nil]` */
const codec = messageCodec(
  'standing',
  v.strictTuple([uint(), sha256, uint(), v.nullable(bytes(CHARTER_BYTES, 1))]),
  ({ standing: { charter, charterSeen }, enclosed }: StandingMessage) => [
    charter.version,
    Buffer.from(charter.hash, 'hex'),
    charterSeen,
    enclosed.charter ?? null,
  ],
  ([version, hash, charterSeen, charter]): StandingMessage => ({
    standing: { charter: { version, hash }, charterSeen },
    enclosed: { charter: charter ?? undefined },
  }),
);

/**
 * Two PoPs compare their documents, and give each other the newer ones. The reply has the standing after the documents
 * of the request were applied, so it acknowledges them.
 */
export const STANDING_PROTOCOL = streamProtocol({
  name: 'standing',
  id: '/presage/standing/1',
  concurrency: 4,
  request: codec,
  reply: codec,
});
