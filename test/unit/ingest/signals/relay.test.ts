import { describe, expect, it } from 'vitest';
import type { DemandSignal } from '../../../../forecasting/signals/signals.ts';
import { SignalRelay } from '../../../../node/ingest/signals/relay.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../../protocol/core/ids.ts';
import { type GossipReceiver, typedGossip } from '../../../../protocol/core/ports/gossip.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';
import { SIGNAL_TOPIC, SIGNALS_MAX } from '../../../../protocol/demand/signal.ts';
import { StepClock } from '../../../support/step-clock.ts';

const eu = 'eu' as RegionId;
const HORIZON = 7_200_000;
const site = 'www' as SiteId;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;

/** Creates two relays: the first publishes, the second receives. */
function pair() {
  const clock = new StepClock();
  let inject: GossipReceiver<Uint8Array> = () => ({ verdict: 'accept' });
  const sent: Uint8Array[] = [];
  const publishing = typedGossip({
    publish: async (_, bytes) => void sent.push(bytes),
    subscribe: () => undefined,
  });
  const listening = typedGossip({
    publish: async () => undefined,
    subscribe: (_, receive) => {
      inject = receive;
    },
  });
  const received: DemandSignal[] = [];
  const shared = {
    clock,
    regions: () => [eu],
    horizonMs: () => HORIZON,
    nameOf: () => 'fra1',
    demand: { speed: 1, now: () => clock.now(), at: (real: number) => real },
    metrics: { count: () => undefined, gauge: () => undefined, observe: () => undefined },
    shareable: (key16: Key16) => key16 !== key(13),
  };
  const first = new SignalRelay({ ...shared, gossip: publishing, deliver: () => undefined });
  new SignalRelay({ ...shared, gossip: listening, deliver: (signals) => void received.push(...signals) });
  const author = 'first' as PopId;
  return { clock, first, sent, received, inject: (bytes: Uint8Array) => inject(author, bytes) };
}

describe('SignalRelay', () => {
  it('relays only shareable webhook and RPC signals, under the name of the sender', async () => {
    const { clock, first, sent, received, inject } = pair();
    const at = clock.now();
    await first.tell([
      { source: 'rpc', key16: key(1), site, strength: 2.5, at, region: eu },
      { source: 'webhook', key16: key(2), site, strength: 1, at },
      { source: 'jetstream', key16: key(3), site, strength: 9, at },
      { source: 'webhook@nyc1', key16: key(4), site, strength: 9, at },
      { source: 'rpc', key16: key(13), site, strength: 1, at },
    ]);
    expect(sent).toHaveLength(1);
    expect(inject(sent[0]!)).toEqual({ verdict: 'accept' });
    expect(received).toEqual([
      { source: 'rpc@fra1', key16: key(1), site, strength: 3, at, region: eu },
      { source: 'webhook@fra1', key16: key(2), site, strength: 1, at },
    ]);
  });

  it('splits many signals into messages within the size limit', async () => {
    const { clock, first, sent } = pair();
    const many = Array.from({ length: 300 }, (_, n) => ({
      source: 'rpc',
      key16: key(n + 100),
      site,
      strength: 1e12,
      at: clock.now(),
      region: 'a-region-with-a-name-that-is-full'.slice(0, 32) as RegionId,
    }));
    await first.tell(many);
    expect(sent).toHaveLength(Math.ceil(300 / SIGNALS_MAX));
    for (const bytes of sent) expect(bytes.length).toBeLessThanOrEqual(SIGNAL_TOPIC.message.maxBytes);
    expect(sent.flatMap((bytes) => SIGNAL_TOPIC.message.decode(bytes))).toHaveLength(300);
  });

  it('drops signals with an invalid time, region or encoding, or above the rate limit', async () => {
    const { clock, received, inject } = pair();
    await clock.advance(3 * HORIZON);
    const at = clock.now();
    const one = { way: 'rpc' as const, key16: key(1), site, strength: 1, at, region: undefined };
    inject(
      SIGNAL_TOPIC.message.encode([
        { ...one, at: at - HORIZON },
        { ...one, at: at + HORIZON },
      ]),
    );
    inject(SIGNAL_TOPIC.message.encode([{ ...one, region: 'moon' as RegionId }]));
    expect(received).toEqual([]);
    for (let i = 0; i < 10; i += 1) inject(SIGNAL_TOPIC.message.encode(new Array(SIGNALS_MAX).fill(one)));
    expect(received).toHaveLength(600);
    await clock.advance(60_000);
    inject(SIGNAL_TOPIC.message.encode([{ ...one, at: clock.now() }]));
    expect(received).toHaveLength(601);
    for (const wrong of [[1, [[9, key(1), 1, at, null]]], [2, []], [1, [[0, 'x', 1, at, null]]], 'text']) {
      expect(inject(encode(wrong))).toMatchObject({ verdict: 'reject' });
    }
    expect(inject(new Uint8Array([1, 2, 3]))).toMatchObject({ verdict: 'reject' });
    expect(received).toHaveLength(601);
  });
});
