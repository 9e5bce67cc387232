import { buffer } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import {
  ContentTransfer,
  type ContentTransferDeps,
} from '../../../../node/p2p/replication/content-transfer.ts';
import { TransferTokens } from '../../../../node/p2p/replication/tokens.ts';
import { CHUNK_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import type { Transfers } from '../../../../protocol/core/ports/transfers.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import { chunksOf, introduce, manifestAt, openTransferPop } from './pop.ts';

it.each([
  { when: 'it has caused the transfer', isFirst: true, order: [18, 19, 20, 0, 1, 2, 3, 4, 5, 6, 7, 8] },
  { when: 'the transfer has begun', isFirst: false, order: [0, 1, 2, 3, 4, 5, 6, 7, 18, 19, 20, 8] },
])(
  'fetches the chunks of a resumed download before the earlier ones if $when',
  async ({ isFirst, order }) => {
    const [holder, own] = await Promise.all([openTransferPop(1), openTransferPop(2)]);
    onTestFinished(async () => void (await Promise.all([holder.close(), own.close()])));
    introduce(holder, own);
    const bytes = chunksOf(20);
    const { hash, size, chunks } = await manifestAt(holder, await holder.blobs.put(bytes));
    const replica = { content: hash, size } as Replica;
    const tokens = new TransferTokens(
      replica,
      async () => undefined,
      () => 0,
    );
    tokens.put(holder.pop, holder.transfers.permit(own.pop, hash));
    const start = 18 * CHUNK_BYTES + 5;
    const requested: number[] = [];
    let reading: Promise<Buffer> | undefined;
    const fetch: Transfers['fetch'] = (from, token, chunk) => {
      requested.push(chunk.index);
      reading ??= buffer(own.blobs.read(hash, start, size));
      return own.transfers.fetch(from, token, chunk);
    };
    const deps = {
      ...own,
      transfers: { fetch },
      peers: { roundTripMs: () => 1 },
      fetchTimes: { peerTransfer: () => undefined },
    } as unknown as ContentTransferDeps;
    const { signal } = new AbortController();
    const options = { holders: [holder.pop], receivers: [], encrypted: false, damaged: () => undefined };
    const client = { awaited: Promise.resolve(), firstByte: isFirst ? start : 0 };
    await new ContentTransfer(deps, { replica, chunks }, { ...options, tokens, signal, ...client }).run();
    expect((await reading)?.equals(bytes.subarray(start))).toBe(true);
    expect(requested.slice(0, 12)).toEqual(order);
  },
);
