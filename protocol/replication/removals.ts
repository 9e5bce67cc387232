import * as v from 'valibot';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { key16 } from '../core/wire/schemas.ts';

/**
 * Tells a PoP that the origin lacks a file. If the PoP has a stale replica that may outlive that, it asks the origin itself.
 * It replies whether it now offers the file.
 */
export const REMOVAL_PROTOCOL = streamProtocol({
  name: 'removal',
  id: '/presage/removal/1',
  concurrency: 64,
  request: messageCodec('removal', key16),
  reply: messageCodec('removal reply', v.boolean()),
});
