import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { key16Of } from '../../../../protocol/core/ids.ts';
import { atMost } from '../../../../protocol/core/ports/waiting.ts';
import { indexAt, rangeOfSlice, type Slice } from '../../../../protocol/core/slices.ts';
import type { RelayRequest } from '../../../../protocol/replication/parent-messages.ts';
import type { Requester } from '../../admission/quotas.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { Reply } from '../../cache/reply.ts';
import { fillFor } from '../../fills/fill-request.ts';
import type { Fills } from '../../fills/fills.ts';
import { backgroundRequest } from '../../fills/requests.ts';
import { SliceReader } from '../../fills/slices/slice-reader.ts';

/** Longest wait for this PoP's own response, which the request of its reader may have overtaken, real ms. */
const HEAD_MS = 2_000;

/**
 * Returns what a relay sends. Its body fails at the first slice that is neither stored, nor arriving under the same list,
 * because a relay requests nothing. Its reader keeps the response open that brings them, also after the relay's own has left.
 */
export async function relayedReply(
  { context, fills }: { readonly context: EdgeContext; readonly fills: Fills },
  { site, slice, requester }: { readonly site: Site; readonly slice: Slice; readonly requester: Requester },
  { key, end, list, isBackground }: RelayRequest,
): Promise<Reply> {
  const { clock, index } = context.deps;
  const { downloads } = fills.slicer;
  const { file } = slice;
  const outgoing = { ...backgroundRequest(context.options, site, { key: file.key }, []), requester };
  const plain = fillFor('download', outgoing, { list, skipsPeers: true });
  if (!index.has(key16Of(key, site.secret)) && !downloads.with(slice, plain))
    await atMost(
      clock,
      HEAD_MS,
      Promise.all([fills.responded(outgoing.resolved.key16), downloads.answered(file)]),
    );
  const download = downloads.with(slice, plain);
  const { purpose, source, replication } = (download && downloads.requestOf(download)) ?? plain;
  // Keep to this PoP's budget, unless a client of the reader waits.
  const request = { ...plain, purpose, source, ...(isBackground && replication && { replication }) };
  const reader = new SliceReader(context, fills, file, request);
  // A response is cut in order, and the PoP's own reader may not have come this far.
  for (let at = download ? indexAt(download.place.next) : slice.index; at < slice.index; at++)
    reader.store(at).catch(() => undefined);
  const range = { start: rangeOfSlice(slice).start, end };
  return {
    status: 200,
    fields: [],
    file,
    body: { size: end - range.start, read: () => reader.read(range) },
    source: { kind: 'hit', isReusable: true },
  };
}
