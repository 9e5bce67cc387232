import { bytesOf } from '../../../protocol/core/ports/extents.ts';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { FillRequest } from '../fills/fill.ts';
import type { Fills } from '../fills/fills.ts';
import { SliceReader } from '../fills/slices/slice-reader.ts';

/** Yields the body of a stored response, and fetches its missing slices with `request`. */
export async function* wholeBody(
  context: EdgeContext,
  fills: Fills,
  request: FillRequest,
  { replica, file }: StoredResponse,
): AsyncGenerator<Uint8Array> {
  yield* context.read(replica, 0, file ? HEAD_BYTES : replica.size);
  if (file) yield* bytesOf(new SliceReader(context, fills, file, request).read({ start: 0, end: file.size }));
}
