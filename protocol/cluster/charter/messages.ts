import * as v from 'valibot';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { boxed, orUndefined, variants } from '../../core/wire/fields.ts';
import { fitted, type Value } from '../../core/wire/packing.ts';
import { bytes, sha256, uint } from '../../core/wire/schemas.ts';
import { FOUNDERS_BYTES } from '../membership/founders.ts';
import { REVOCATION_BYTES } from '../membership/revocation.ts';
import { SMALL_CHARTER_BYTES } from './size.ts';

/** A larger charter travels only when PoPs compare their standing. */
const REPLY_BYTES = Math.max(SMALL_CHARTER_BYTES, FOUNDERS_BYTES, REVOCATION_BYTES);

const wantedDocument = variants('kind', {
  /** The charter whose document has this SHA-256. */
  charter: { code: v.literal(1), hash: sha256 },
  founders: { code: v.literal(2) },
  /** The list of revocations of this version, or a newer one. */
  revocations: { code: v.literal(3), version: uint() },
});
/** A document that the operator signed. */
export type WantedDocument = Value<typeof wantedDocument>;

/**
 * Requests a signed document from a peer. The reply is undefined if the peer does not have it. The caller must verify
 * the signature.
 */
export const DOCUMENT_PROTOCOL = streamProtocol({
  name: 'charter',
  id: '/presage/charter/1',
  concurrency: 4,
  request: messageCodec('request for a document', wantedDocument),
  reply: messageCodec(
    'document',
    boxed(
      fitted(orUndefined(bytes(REPLY_BYTES, 1)), (signed) =>
        signed && signed.length <= REPLY_BYTES ? signed : undefined,
      ),
    ),
  ),
});
