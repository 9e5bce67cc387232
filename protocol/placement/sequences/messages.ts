import * as v from 'valibot';
import type { Key16, ResourceKey } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import { branded, type Value } from '../../core/wire/packing.ts';
import { key16, rows, siteId, text } from '../../core/wire/schemas.ts';
import { type SequenceStretch, STRETCH_MAX } from './sequences.ts';
import { RECENT } from './store.ts';

/** Files with a longer key are left out of a reply, which purges and votes may have to wait for. */
export const SEQUENCE_KEY_MAX = 512;

const sequenceRequest = record({
  site: siteId,
  /** The last files of a client, oldest first. */
  recent: rows(key16, RECENT),
});
export type SequenceRequest = Value<typeof sequenceRequest>;

/** The reply has the names of the files, because asking for them would take another round trip. */
export type SequenceReply = SequenceStretch<readonly [Key16, ResourceKey]>;

/** Asks how an earlier visit with the same sequence of requests went on. The reply is empty unless the site allows the calling PoP. */
export const SEQUENCE_PROTOCOL = streamProtocol({
  name: 'trail',
  id: '/presage/trail/1',
  concurrency: 16,
  request: messageCodec('sequence request', sequenceRequest),
  reply: messageCodec(
    'sequence reply',
    record({
      files: rows(v.strictTuple([key16, branded<ResourceKey>(text(SEQUENCE_KEY_MAX, 1))]), STRETCH_MAX),
      hasMore: v.boolean(),
    }),
  ),
});
