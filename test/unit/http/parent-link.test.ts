import { buffer } from 'node:stream/consumers';
import { describe, expect, it } from 'vitest';
import { ParentLink, type ParentLinkDeps } from '../../../node/http/cluster/parents/parent-link.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { CallOptions } from '../../../protocol/core/ports/streams.ts';
import type { LinkReceiver } from '../../../protocol/core/ports/transfers.ts';
import {
  type ChildCall,
  type ChildRequest,
  encodePart,
  type ParentPart,
} from '../../../protocol/replication/parent-messages.ts';
import { StepClock } from '../../support/step-clock.ts';

const MIB = 1 << 20;
const OTHER = '12D3KooWCkmFzZ4v47vSWeYviWArRsQ38NgTxA6CfM26uXQWZtgd' as PopId;

/** Returns a child whose body link is open, and a response of `length` bytes whose parts the test sends. */
function begin(length: number) {
  const clock = new StepClock();
  const calls: { call: ChildCall; options: CallOptions; reply(end: unknown): void }[] = [];
  const links: { id: number; receiver: LinkReceiver }[] = [];
  const events: string[] = [];
  const link = new ParentLink(
    'parent' as PopId,
    {
      clock,
      random: seededRandom(1),
      fetchTimes: { peer: () => ({ roundTripMs: 0 }) },
      watchdog: { replied: () => undefined, fellSilent: () => events.push('silent'), replyMs: () => 0 },
      streams: {
        call: (_pop: PopId, _protocol: unknown, call: ChildCall, options: CallOptions) =>
          new Promise((reply) => calls.push({ call, options, reply })),
      },
      transfers: {
        bodies: {
          open(_pop: PopId, id: number, receiver: LinkReceiver) {
            links.push({ id, receiver });
            return receiver.closed;
          },
        },
      },
    } as unknown as ParentLinkDeps,
  );
  const request = () => {
    const response = link.request(
      { request: {} as ChildRequest },
      {
        place: link.places.take('')!,
        pauseMs: 120_000,
        interim: () => undefined,
        waited: () => undefined,
        reliesOn: () => events.push('sources'),
      },
    );
    const { call, options, reply } = calls.at(-1)!;
    const onCall = (part: ParentPart) => options.onPart?.(Buffer.concat(encodePart(part)));
    const onLink = (bytes: Buffer) => links[0]?.receiver.received(call.id, { kind: 'piece', bytes });
    const unset = { sharedForMs: undefined, fence: undefined };
    onCall({ kind: 'head', status: 200, headers: [], length, framed: true, ...unset });
    const move = () => onCall({ kind: 'link', link: call.link! });
    const body = buffer(response.pieces(() => void events.push('piece'))).catch(({ code }) => code);
    return { call, reply, onCall, onLink, move, body };
  };
  const first = request();
  links[0]?.receiver.opened();
  return { clock, links, events, request, first, ...request() };
}

describe('A response on a body link', () => {
  it('names the link once that is open', () => {
    const { first, call, links } = begin(9);
    expect([first.call.link, call.link]).toEqual([undefined, links[0]?.id]);
  });

  it('keeps the order of the parent, whichever connection is faster', async () => {
    const { clock, onCall, onLink, move, reply, body, events } = begin(6);
    onLink(Buffer.from('cd'));
    await clock.advance(1);
    onCall({ kind: 'sources', pops: [OTHER] });
    onCall(Buffer.from('ab'));
    move();
    reply([]);
    await clock.advance(1);
    onLink(Buffer.from('ef'));
    expect([String(await body), events[0]]).toEqual(['abcdef', 'sources']);
  });

  it.each([true, false])('fails for bytes beyond its window (after the notice: %s)', async (isMoved) => {
    const { onLink, move, body } = begin(100 * MIB);
    if (isMoved) move();
    for (let count = 0; count < 20; count++) onLink(Buffer.alloc(MIB));
    expect(await body).toBe('WIRE_SCHEMA');
  });

  it.each([true, false])(
    'fails when the link closes (after the notice: %s), unlike one in its call',
    async (isMoved) => {
      const { first, links, move, body } = begin(2);
      if (isMoved) move();
      links[0]?.receiver.closed();
      if (!isMoved) move();
      first.onCall(Buffer.from('ab'));
      first.reply([]);
      expect([await body, String(await first.body)]).toEqual(['TRANSFER_UNREACHABLE', 'ab']);
    },
  );

  it('fails if only the link is silent, which a later request replaces', async () => {
    const { clock, first, move, body, events, links, request } = begin(2);
    move();
    for (let second = 0; second < 11; second++) {
      first.onCall(new Uint8Array());
      await clock.advance(1_000);
    }
    expect([await body, events]).toEqual(['TRANSFER_UNREACHABLE', []]);
    expect([request().call.link, links.length]).toEqual([undefined, 2]);
  });
});
