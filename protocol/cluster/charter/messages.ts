import * as v from 'valibot';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { bytes, sha256, uint } from '../../core/wire/schemas.ts';
import { FOUNDERS_BYTES } from '../membership/founders.ts';
import { REVOCATION_BYTES } from '../membership/revocation.ts';
import { SMALL_CHARTER_BYTES } from './size.ts';

/** A larger charter travels only when PoPs compare their standing. */
const REPLY_BYTES = Math.max(SMALL_CHARTER_BYTES, FOUNDERS_BYTES, REVOCATION_BYTES);

/** A document that the operator signed. */
export type WantedDocument =
  /** The charter whose document has this SHA-256, 64 hex digits. */
  | { readonly kind: 'charter'; readonly hash: string }
  | { readonly kind: 'founders' }
  /** The list of revocations of this version, or a newer one. */
  | { readonly kind: 'revocations'; readonly version: number };

function packRequest(wanted: WantedDocument): unknown[] {
  switch (wanted.kind) {
    case 'charter':
      return [1, Buffer.from(wanted.hash, 'hex')];
    case 'founders':
      return [2];
    case 'revocations':
      return [3, wanted.version];
  }
}

const requestSchema = v.union([
  v.strictTuple([v.literal(1), sha256]),
  v.strictTuple([v.literal(2)]),
  v.strictTuple([v.literal(3), uint()]),
]);

function unpackRequest(row: v.InferOutput<typeof requestSchema>): WantedDocument {
  switch (row[0]) {
    case 1:
      return { kind: 'charter', hash: row[1] };
    case 2:
      return { kind: 'founders' };
    case 3:
      return { kind: 'revocations', version: row[1] };
  }
}

/**
 * Requests a signed document from a peer. The reply is undefined if the peer does not have it. The caller must verify
 * the signature.
 */
export const DOCUMENT_PROTOCOL = streamProtocol({
  name: 'charter',
  id: '/presage/charter/1',
  concurrency: 4,
  request: messageCodec('request for a document', requestSchema, packRequest, unpackRequest),
  reply: messageCodec(
    'document',
    v.strictTuple([v.nullable(bytes(REPLY_BYTES, 1))]),
    (document: Uint8Array | undefined) => [document && document.length <= REPLY_BYTES ? document : null],
    ([document]): Uint8Array | undefined => document ?? undefined,
  ),
});
