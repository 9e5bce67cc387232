import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash, PopId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import { type Streams, streamProtocol } from '../../../protocol/core/ports/streams.ts';
import type { Transfers } from '../../../protocol/core/ports/transfers.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { opaque } from '../../../protocol/core/wire/codec.ts';
import type { OpenBlobs } from './blobs.ts';

/** Token lifetime and timeout, as in real transfers. */
const TOKEN_MS = 60_000;
const SILENCE_MS = 5_000;

/** Replaces the HTTPS connections of real transfers. A request consists of a token and a chunk index. */
const CHUNK = streamProtocol({
  name: 'chunk',
  id: '/simulated/chunk',
  concurrency: 16,
  request: opaque(64),
  reply: opaque(CHUNK_BYTES),
});

interface Permit {
  readonly peer: PopId;
  readonly content: BlobHash;
  readonly until: number;
}

/** Transfers over the simulated network, so that its faults and tampering affect them too. */
export function virtualTransfers(
  streams: Streams,
  blobs: OpenBlobs,
  {
    clock,
    random,
    chunkMs = 0,
  }: { readonly clock: Clock; readonly random: Random; readonly chunkMs?: number | undefined },
): Transfers {
  const permits = new Map<string, Permit>();
  let busyUntil = 0;
  streams.handle(CHUNK, async (from, request, signal) => {
    const [token = '', index] = Buffer.from(request).toString().split(' ');
    const permit = permits.get(token);
    if (permit?.peer !== from || permit.until < clock.monotonic()) throw new PresageError('TRANSFER_TOKEN');
    busyUntil = Math.max(busyUntil, clock.monotonic()) + chunkMs;
    if (chunkMs > 0) await sleep(clock, busyUntil - clock.monotonic());
    if (signal.aborted) throw new PresageError('CANCELLED');
    return blobs.chunk(permit.content, Number(index));
  });
  return {
    permit(peer, content) {
      for (const [token, { until }] of permits) if (until < clock.monotonic()) permits.delete(token);
      const token = `${random.uint32()}`;
      permits.set(token, { peer, content, until: clock.monotonic() + TOKEN_MS });
      return token;
    },
    async fetch(peer, token, chunk, signal) {
      // A real link that is busy is not silent. Here, a chunk comes at once when it is its turn.
      const options = { deadlineMs: chunkMs > 0 ? TOKEN_MS : SILENCE_MS, ...(signal && { signal }) };
      const startedAt = clock.monotonic();
      const bytes = await streams
        .call(peer, CHUNK, Buffer.from(`${token} ${chunk.index}`), options)
        .catch((error: PresageError) => {
          throw error.code === 'PEER_REFUSED' ? new PresageError(error.data.code as ErrorCode) : error;
        });
      const ms = clock.monotonic() - startedAt;
      await blobs.write(chunk, bytes);
      return ms;
    },
    prepare: () => undefined,
    problem: () => undefined,
    receivers: async () => 0,
  };
}
