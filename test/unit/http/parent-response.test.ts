import { expect, it } from 'vitest';
import type { Reply } from '../../../node/http/cache/reply.ts';
import { ChildResponse } from '../../../node/http/cluster/parents/child-response.ts';
import { ParentResponse } from '../../../node/http/cluster/parents/parent-response.ts';
import { Cancellation } from '../../../node/http/messages/cancellation.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { StepClock } from '../../support/step-clock.ts';

const MIB = 1 << 20;
/** The rate of music at 128 kbit/s. */
const BYTES_PER_MS = 16;

it('A parent keeps the response for a slow listener at a distant child', async () => {
  const clock = new StepClock();
  const length = 12 * MIB;
  const ended = new Cancellation();
  const atChild: ParentResponse = new ParentResponse({
    clock,
    windowBytes: () => 8 * MIB,
    call: (report) => atParent.continue({ id: 1, ...report }),
    hasLink: () => false,
    closed: () => undefined,
    interim: () => undefined,
    waited: () => undefined,
    reliesOn: () => undefined,
  });
  const atParent = new ChildResponse(
    async (part) => atChild.received(Buffer.concat([part].flat())),
    atChild.until,
    ended,
    clock,
  );
  const reply = {
    status: 200,
    source: { kind: 'pass' },
    body: { whole: Buffer.alloc(length) },
  } as unknown as Reply;
  const head = {
    kind: 'head',
    status: 200,
    length,
    framed: true,
    sharedForMs: undefined,
    fence: undefined,
  } as const;
  void atParent
    .deliver(reply, () => ({ ...head, headers: [] }))
    .then(() => [], coded)
    .then((end) => {
      ended.abort(undefined);
      atChild.ended(end);
    });
  await atChild.head();
  let read = 0;
  for await (const piece of atChild.pieces(() => undefined)) {
    read += piece.length;
    await clock.advance(piece.length / BYTES_PER_MS);
  }
  expect(read).toBe(length);
});
