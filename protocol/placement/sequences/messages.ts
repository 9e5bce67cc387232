import * as v from 'valibot';
import { idBytes, type Key16, type ResourceKey, type SiteId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { key16, rows, siteId, text } from '../../core/wire/schemas.ts';
import { type SequenceStretch, STRETCH_MAX } from './sequences.ts';
import { RECENT } from './store.ts';

/** Files with a longer key are left out of a reply, which purges and votes may have to wait for. */
export const SEQUENCE_KEY_MAX = 512;

export interface SequenceRequest {
  readonly site: SiteId;
  /** The last files of a client, oldest first. */
  readonly recent: readonly Key16[];
}

/** It has the names, because asking for them would take another round trip. */
export type SequenceReply = SequenceStretch<readonly [Key16, ResourceKey]>;

/** Asks how an earlier visit went on. The reply is empty unless the site allows the calling PoP. */
export const SEQUENCE_PROTOCOL = streamProtocol({
  name: 'trail',
  id: '/presage/trail/1',
  concurrency: 16,
  request: messageCodec(
    'sequence request',
    v.strictTuple([siteId, rows(key16, RECENT)]),
    ({ site, recent }: SequenceRequest) => [site, recent.map(idBytes)],
    ([site, recent]): SequenceRequest => ({ site, recent }),
  ),
  reply: messageCodec(
    'sequence reply',
    v.strictTuple([rows(v.strictTuple([key16, text(SEQUENCE_KEY_MAX, 1)]), STRETCH_MAX), v.boolean()]),
    ({ files, hasMore }: SequenceReply) => [files.map(([file, key]) => [idBytes(file), key]), hasMore],
    ([files, hasMore]): SequenceReply => ({
      files: files.map(([file, key]) => [file, key as ResourceKey]),
      hasMore,
    }),
  ),
});
