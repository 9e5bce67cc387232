import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec, opaque } from '../../core/wire/codec.ts';
import { optional, record } from '../../core/wire/fields.ts';
import { converted } from '../../core/wire/packing.ts';
import { bytes, sha256, uint } from '../../core/wire/schemas.ts';
import { genesisSchema } from '../membership/genesis.ts';
import { type Generation, MEMBERS_BYTES } from '../membership/members.ts';
import { CHARTER_BYTES } from './document.ts';
import type { CharterTerms } from './terms.ts';

/** Which of the operator's documents a PoP obeys. */
export interface Standing {
  /** The charter in effect. */
  readonly charter: Pick<CharterTerms, 'version' | 'hash'>;
  /** The highest version of the charter that the PoP need not be sent, because it has it or cannot read it. */
  readonly charterSeen: number;
  /** The list of members in effect. */
  readonly generation: Generation;
}

/** Signed documents for a peer that lacks them. The receiver must verify them. */
export interface Enclosures {
  readonly charter?: Uint8Array | undefined;
  readonly members?: Uint8Array | undefined;
}

export interface StandingMessage {
  readonly standing: Standing;
  readonly enclosed: Enclosures;
}

export const isEmpty = (enclosed: Enclosures): boolean => Object.values(enclosed).every((one) => !one);

const codec = messageCodec(
  'standing',
  converted(
    record({
      version: uint(),
      hash: sha256,
      charterSeen: uint(),
      generation: record({ number: uint(), at: uint(), id: genesisSchema }),
      charter: optional(bytes(CHARTER_BYTES, 1)),
      members: optional(bytes(MEMBERS_BYTES, 1)),
    }),
    ({ version, hash, charterSeen, generation, ...enclosed }): StandingMessage => ({
      standing: { charter: { version, hash }, charterSeen, generation },
      enclosed,
    }),
    ({ standing: { charter, ...standing }, enclosed }) => ({ ...charter, ...standing, ...enclosed }),
  ),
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

/** Gives the list of members to a PoP that it retires. That is the only call between the two. */
export const FAREWELL_PROTOCOL = streamProtocol({
  name: 'farewell',
  id: '/presage/farewell/1',
  concurrency: 1,
  request: opaque(MEMBERS_BYTES),
  reply: opaque(0),
});
