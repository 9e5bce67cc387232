import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Gossip } from '../../../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../../protocol/core/ports/streams.ts';
import { RAW_PROTOCOLS, RAW_TOPICS } from '../../../support/raw-messages.ts';

/** One PoP's three network ports. */
export interface NetworkPorts {
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
}
/** A cluster of connected PoPs, real or simulated. */
export interface NetworkUnderTest {
  readonly pops: readonly NetworkPorts[];
  /** Waits until `condition` is true or a generous timeout expires. */
  settle(condition: () => boolean): Promise<void>;
  /** Stops a PoP permanently. */
  remove(index: number): Promise<void>;
  close(): Promise<void>;
}

const UNKNOWN_PEER = '12D3KooWLjKcGqsrZgyF3zYBA7H8YaU3QTpYTYpu72zvzPqds2o1' as PopId;
const CALL = { deadlineMs: 60_000 };

/** Tests the behavior that actors rely on. Runs against every implementation of the network ports. */
export function networkContract(name: string, create: (pops: number) => Promise<NetworkUnderTest>): void {
  describe(`${name}: the network ports`, () => {
    let net: NetworkUnderTest;
    let a: NetworkPorts;
    let b: NetworkPorts;
    let c: NetworkPorts;
    beforeAll(async () => {
      net = await create(3);
      [a, b, c] = net.pops as [NetworkPorts, NetworkPorts, NetworkPorts];
      await net.settle(() => net.pops.every(({ peers }) => peers.connected().length === 2));
    });
    afterAll(() => net.close());

    describe('Peers', () => {
      it('lists all connected PoPs except itself', () => {
        for (const { peers } of net.pops) {
          expect([...peers.connected(), peers.self].sort()).toEqual(net.pops.map((p) => p.peers.self).sort());
        }
      });
      it('reports round trips only for connected peers', async () => {
        await net.settle(() => a.peers.roundTripMs(b.peers.self) !== undefined);
        expect(a.peers.roundTripMs(b.peers.self)).toBeGreaterThanOrEqual(0);
        expect(a.peers.roundTripMs(UNKNOWN_PEER)).toBeUndefined();
      });
    });

    describe('Gossip', () => {
      it('delivers a message and its author to every other subscriber', async () => {
        const received: [string, PopId, string][] = [];
        for (const { gossip, peers } of net.pops) {
          gossip.subscribe(RAW_TOPICS.notices, (author, bytes) => {
            received.push([peers.self, author, Buffer.from(bytes).toString()]);
            return { verdict: 'accept' };
          });
        }
        // Messages are lost until the subscriptions have propagated, so publish until one arrives.
        for (let i = 0; i < 20 && received.length < 2; i += 1) {
          received.length = 0;
          await a.gossip.publish(RAW_TOPICS.notices, Buffer.from(`hello ${i}`));
          const deadline = Date.now() + 300;
          await net.settle(() => received.length >= 2 || Date.now() > deadline);
        }
        expect(received.map(([to]) => to).sort()).toEqual([b.peers.self, c.peers.self].sort());
        expect(received.every(([, author]) => author === a.peers.self)).toBe(true);
      });
      it('copies a message, so that the caller can reuse its buffer', async () => {
        const received: string[] = [];
        b.gossip.subscribe(RAW_TOPICS.notices, (_author, bytes) => {
          received.push(Buffer.from(bytes).toString());
          return { verdict: 'accept' };
        });
        const buffer = Buffer.from('before');
        const published = a.gossip.publish(RAW_TOPICS.notices, buffer);
        buffer.write('beyond');
        await published;
        // Late copies of the first test's greetings may still arrive.
        const own = () => received.filter((text) => !text.startsWith('hello'));
        await net.settle(() => own().length > 0);
        expect(own()).toEqual(['before']);
      });
      it('accepts a message of the maximum size but rejects a larger one', async () => {
        const sizes: number[] = [];
        b.gossip.subscribe(RAW_TOPICS.notices, (_author, bytes) => {
          sizes.push(bytes.length);
          return { verdict: 'accept' };
        });
        const { maxBytes } = RAW_TOPICS.notices.message;
        await a.gossip.publish(RAW_TOPICS.notices, new Uint8Array(maxBytes));
        await expect(
          a.gossip.publish(RAW_TOPICS.notices, new Uint8Array(maxBytes + 1)),
        ).rejects.toMatchObject({
          code: 'WIRE_TOO_LARGE',
        });
        await net.settle(() => sizes.includes(maxBytes));
        expect(Math.max(...sizes)).toBe(maxBytes);
      });
      it('survives a subscriber that throws', async () => {
        let received = 0;
        b.gossip.subscribe(RAW_TOPICS.notices, () => {
          throw new Error('a defect of the subscriber');
        });
        c.gossip.subscribe(RAW_TOPICS.notices, () => {
          received += 1;
          return { verdict: 'accept' };
        });
        await a.gossip.publish(RAW_TOPICS.notices, Buffer.from('one'));
        await net.settle(() => received === 1);
        expect(received).toBe(1);
      });
    });

    describe('Streams', () => {
      it("passes the caller's id to the handler and returns its reply", async () => {
        b.streams.handle(RAW_PROTOCOLS.name, async (from, request) =>
          Buffer.from(`${from} ${Buffer.from(request)}`),
        );
        const reply = await a.streams.call(b.peers.self, RAW_PROTOCOLS.name, Buffer.from('who'), CALL);
        expect(Buffer.from(reply).toString()).toBe(`${a.peers.self} who`);
      });
      it('carries empty requests and replies', async () => {
        b.streams.handle(RAW_PROTOCOLS.name, async () => new Uint8Array());
        expect(await a.streams.call(b.peers.self, RAW_PROTOCOLS.name, new Uint8Array(), CALL)).toHaveLength(
          0,
        );
      });
      it('carries messages of the maximum size in both directions', async () => {
        b.streams.handle(RAW_PROTOCOLS.notices, async (_from, request) => request);
        const request = Buffer.alloc(RAW_PROTOCOLS.notices.request.maxBytes, 0).map((_, i) => (i * 31) & 255);
        const reply = await a.streams.call(b.peers.self, RAW_PROTOCOLS.notices, request, CALL);
        expect(Buffer.compare(Buffer.from(reply), request)).toBe(0);
      });
      it('matches out-of-order replies to their calls, also above the concurrency limit', async () => {
        b.streams.handle(RAW_PROTOCOLS.charter, async (_from, request) => {
          await new Promise((resolve) => setTimeout(resolve, (request[0]! * 7) % 20));
          return Buffer.alloc(5_000 + request[0]!, request[0]!);
        });
        const calls = Array.from({ length: 100 }, async (_, i) => {
          const reply = await a.streams.call(b.peers.self, RAW_PROTOCOLS.charter, Uint8Array.of(i), CALL);
          return reply.length === 5_000 + i && reply.every((byte) => byte === i);
        });
        expect(await Promise.all(calls)).toEqual(Array.from({ length: 100 }, () => true));
      });
      it("limits concurrent calls from one peer to the protocol's concurrency", async () => {
        let now = 0;
        let most = 0;
        b.streams.handle(RAW_PROTOCOLS.catalogue, async () => {
          now += 1;
          most = Math.max(most, now);
          await new Promise((resolve) => setTimeout(resolve, 10));
          now -= 1;
          return new Uint8Array();
        });
        await Promise.all(
          Array.from({ length: 30 }, () =>
            a.streams.call(b.peers.self, RAW_PROTOCOLS.catalogue, new Uint8Array(), CALL),
          ),
        );
        expect(most).toBeLessThanOrEqual(RAW_PROTOCOLS.catalogue.concurrency);
        expect(most).toBeGreaterThan(1);
      });
      it('rejects an oversized request without sending it', async () => {
        let called = false;
        b.streams.handle(RAW_PROTOCOLS.name, async () => {
          called = true;
          return new Uint8Array();
        });
        const request = new Uint8Array(RAW_PROTOCOLS.name.request.maxBytes + 1);
        await expect(a.streams.call(b.peers.self, RAW_PROTOCOLS.name, request, CALL)).rejects.toMatchObject({
          code: 'WIRE_TOO_LARGE',
        });
        expect(called).toBe(false);
      });
      it('fails only the affected call when a reply is too large', async () => {
        b.streams.handle(
          RAW_PROTOCOLS.name,
          async () => new Uint8Array(RAW_PROTOCOLS.name.reply.maxBytes + 1),
        );
        await expect(
          a.streams.call(b.peers.self, RAW_PROTOCOLS.name, new Uint8Array(), CALL),
        ).rejects.toMatchObject({
          code: 'PEER_REFUSED',
          data: { code: 'WIRE_TOO_LARGE' },
        });
        b.streams.handle(RAW_PROTOCOLS.name, async () => Uint8Array.of(1));
        expect(await a.streams.call(b.peers.self, RAW_PROTOCOLS.name, new Uint8Array(), CALL)).toHaveLength(
          1,
        );
      });
      it('forwards the code of a PresageError but hides other errors', async () => {
        b.streams.handle(RAW_PROTOCOLS.replica, async () => {
          throw new PresageError('CONTENT_FORBIDDEN', 'not for you');
        });
        await expect(
          a.streams.call(b.peers.self, RAW_PROTOCOLS.replica, new Uint8Array(), CALL),
        ).rejects.toMatchObject({
          code: 'PEER_REFUSED',
          data: { code: 'CONTENT_FORBIDDEN' },
        });
        b.streams.handle(RAW_PROTOCOLS.replica, async () => {
          throw new Error('/secret/path');
        });
        const hidden = a.streams.call(b.peers.self, RAW_PROTOCOLS.replica, new Uint8Array(), CALL);
        await expect(hidden).rejects.toMatchObject({ code: 'PEER_REFUSED', data: { code: 'INTERNAL' } });
        await expect(hidden).rejects.not.toThrow('/secret/path');
      });
      it('throws PEER_BUSY if the peer has no handler yet', async () => {
        await expect(
          a.streams.call(c.peers.self, RAW_PROTOCOLS.charter, new Uint8Array(), CALL),
        ).rejects.toMatchObject({
          code: 'PEER_BUSY',
        });
      });
      it('fails only the affected call on timeout or cancellation', async () => {
        let release: (() => void) | undefined;
        b.streams.handle(RAW_PROTOCOLS.name, async (_from, request) => {
          if (request.length > 0) await new Promise<void>((resolve) => (release = resolve));
          return Uint8Array.of(9);
        });
        const late = a.streams.call(b.peers.self, RAW_PROTOCOLS.name, Uint8Array.of(1), { deadlineMs: 50 });
        await expect(late).rejects.toMatchObject({ code: 'PEER_TIMEOUT' });
        release?.();
        const controller = new AbortController();
        const off = a.streams.call(b.peers.self, RAW_PROTOCOLS.name, Uint8Array.of(1), {
          ...CALL,
          signal: controller.signal,
        });
        setTimeout(() => controller.abort(), 20);
        await expect(off).rejects.toMatchObject({ code: 'CANCELLED' });
        release?.();
        await expect(
          a.streams.call(b.peers.self, RAW_PROTOCOLS.name, new Uint8Array(), {
            deadlineMs: 10,
            signal: AbortSignal.abort(),
          }),
        ).rejects.toMatchObject({ code: 'CANCELLED' });
        expect(await a.streams.call(b.peers.self, RAW_PROTOCOLS.name, new Uint8Array(), CALL)).toEqual(
          new Uint8Array([9]),
        );
      });
      it('throws PEER_UNKNOWN for an unknown peer', async () => {
        await expect(
          a.streams.call(UNKNOWN_PEER, RAW_PROTOCOLS.name, new Uint8Array(), CALL),
        ).rejects.toMatchObject({
          code: 'PEER_UNKNOWN',
        });
      });
    });

    describe('Loss of a peer', () => {
      it('fails current and later calls, and notifies watchers once', async () => {
        const changes: [PopId, boolean][] = [];
        const unwatch = a.peers.watch((peer, up) => changes.push([peer, up]));
        c.streams.handle(RAW_PROTOCOLS.charter, () => new Promise(() => undefined));
        const call = a.streams.call(c.peers.self, RAW_PROTOCOLS.charter, new Uint8Array(), CALL);
        const failed = expect(call).rejects.toMatchObject({ code: 'PEER_UNKNOWN' });
        await new Promise((resolve) => setTimeout(resolve, 100));
        await net.remove(2);
        await failed;
        await net.settle(() => changes.length > 0);
        expect(changes).toEqual([[c.peers.self, false]]);
        expect(a.peers.connected()).toEqual([b.peers.self]);
        unwatch();
        await expect(
          a.streams.call(c.peers.self, RAW_PROTOCOLS.name, new Uint8Array(), CALL),
        ).rejects.toMatchObject({
          code: 'PEER_UNKNOWN',
        });
      });
    });
  });
}
