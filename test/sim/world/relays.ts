import { decompress } from '../../../node/platform/compression.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import { decodePart, encodePart, PARENT_PROTOCOL } from '../../../protocol/replication/parent-messages.ts';

const HEARTBEAT = Uint8Array.of(0xc1);

/** Returns what a bad relay sends in place of a part of its reply. All that it does not relay stays as it is. */
export function misrelayed(
  how: 'lies' | 'crawls',
  protocol: string,
  sent: Uint8Array,
  request: Uint8Array,
): Uint8Array {
  if (protocol !== PARENT_PROTOCOL.name || !PARENT_PROTOCOL.request.decode(request).relay) return sent;
  const part = attempt(() => decodePart(sent));
  const bytes = part && 'piece' in part ? decompress(part.piece, SLICE_BYTES) : part;
  if (!(bytes instanceof Uint8Array) || bytes.length === 0) return sent;
  return how === 'lies' ? Buffer.concat(encodePart(Buffer.alloc(bytes.length, 7))) : HEARTBEAT;
}
