import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { startTransferThread } from '../../../../node/http/transfer/transfers.ts';
import { CHUNK_BYTES } from '../../../../protocol/core/ports/blobs.ts';
import { Extent, type ExtentFile } from '../../../../protocol/core/ports/extents.ts';
import { introduce, openTransferPop, type TransferPop } from './pop.ts';

const [LINK, RESPONSE] = [7, 2 ** 32 + 1];

function open(child: TransferPop, parent: TransferPop, link = LINK) {
  const seen = { state: 'opening', parts: [] as string[], pieces: [] as Buffer[] };
  child.transfers.bodies.open(parent.pop, link, {
    opened: () => (seen.state = 'open'),
    closed: () => (seen.state = 'closed'),
    received(response, { kind, bytes }) {
      expect(response).toBe(RESPONSE);
      if (kind === 'part') seen.parts.push(`${bytes} after ${Buffer.concat(seen.pieces).length}`);
      else seen.pieces.push(bytes);
    },
  });
  return seen;
}

async function begin() {
  const threads: ReturnType<typeof startTransferThread>[] = [];
  const startThread = () => threads[threads.push(startTransferThread()) - 1]!;
  const [parent, child] = [await openTransferPop(1, { startThread }), await openTransferPop(2)];
  onTestFinished(async () => void (await Promise.all([parent.close(), child.close()])));
  introduce(parent, child);
  const seen = open(child, parent);
  const senderOf = (link = LINK) => parent.transfers.bodies.senderOf(child.pop, link, RESPONSE);
  await expect.poll(() => seen.state === 'open' && senderOf()).toBeTruthy();
  return { parent, child, seen, threads, senderOf, sender: senderOf()! };
}

it('carries bytes, text, extents and parts in their order', async () => {
  const { parent, seen, sender } = await begin();
  const [noise, text] = [randomBytes(CHUNK_BYTES), Buffer.from('to and fro '.repeat(50_000))];
  const hash = await parent.blobs.put(noise);
  const extent = parent.blobs.extent!(hash)!;
  extent.file.hold();
  onTestFinished(() => extent.file.release());
  // The transfer thread finds this file unverified, so the sender must load its bytes.
  const evicted: ExtentFile = Object.assign(Object.create(null), {
    lend: () => ({ ...extent.file.lend(), markUnverified: new Uint8Array(new SharedArrayBuffer(1)).fill(1) }),
    isReady: () => false,
    load: (position: number, length: number) => extent.file.load(position, length),
  });
  await sender.piece(noise.subarray(0, 5), false);
  await sender.part([Buffer.from('no'), Buffer.from('tice')]);
  for (let count = 0; count < 20; count++) await sender.piece(extent, true);
  await sender.piece(text, true);
  await sender.piece(new Extent(evicted, extent.position + 9, 300_000), true);
  const all = Buffer.concat([
    noise.subarray(0, 5),
    ...Array(20).fill(noise),
    text,
    noise.subarray(9, 300_009),
  ]);
  await expect.poll(() => seen.pieces.reduce((sum, { length }) => sum + length, 0)).toBe(all.length);
  expect(Buffer.concat(seen.pieces).equals(all)).toBe(true);
  expect(seen.parts).toEqual(['notice after 5']);
});

it('serves only the link that a child has open, and ends with its dismissal', async () => {
  const { parent, child, seen, sender, senderOf } = await begin();
  expect([senderOf(LINK + 1), parent.transfers.bodies.senderOf(parent.pop, LINK, RESPONSE)]).toEqual([
    undefined,
    undefined,
  ]);
  parent.transfers.dismiss(child.pop);
  await expect.poll(() => [seen.state, senderOf()]).toEqual(['closed', undefined]);
  await expect(sender.piece(Buffer.alloc(9), false)).rejects.toMatchObject({ code: 'TRANSFER_UNREACHABLE' });
  const refused = open(child, parent, LINK + 1);
  await expect.poll(() => refused.state).toBe('closed');
});

it('does not open to a PoP with another certificate', async () => {
  const { parent, child } = await begin();
  const addresses = [`/ip4/127.0.0.1/tcp/${parent.transfers.address?.port}`];
  child.transfers.admit(parent.pop, { fingerprint: child.transfers.fingerprint, addresses });
  await child.transfers.receivers();
  const seen = open(child, parent, LINK + 1);
  await expect.poll(() => seen.state).toBe('closed');
  expect(parent.transfers.bodies.senderOf(child.pop, LINK + 1, RESPONSE)).toBeUndefined();
});

it('ends with the thread of the parent, whose successor takes a new one', async () => {
  const { parent, child, seen, sender, threads } = await begin();
  await threads[0]?.terminate();
  await expect(sender.piece(Buffer.alloc(9), false)).rejects.toMatchObject({ code: 'TRANSFER_UNREACHABLE' });
  await expect.poll(() => seen.state).toBe('closed');
  let [link, next] = [LINK, seen];
  await expect
    .poll(() => {
      if (next.state === 'closed') next = open(child, parent, ++link);
      return next.state;
    })
    .toBe('open');
});
