import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { BlobHash, Key16 } from '../../../../protocol/core/ids.ts';
import {
  HoldingsLog,
  type NextCall,
  PeerHoldings,
} from '../../../../protocol/replication/catalogue/holdings.ts';
import {
  CATALOGUE_PROTOCOL,
  CATALOGUE_TOPIC,
  type CatalogueDelta,
  type CatalogueReply,
} from '../../../../protocol/replication/catalogue/messages.ts';
import { popOf } from '../../../unit/purge/invalidation/pops.ts';

const KEYS = Array.from(
  { length: 6 },
  (_, i) => (i * 0x111).toString(16).padStart(3, '0').padEnd(32, 'a') as Key16,
);
const contentOf = (n: number) => n.toString(16).padStart(64, '0') as BlobHash;
const ANNOUNCER = popOf(1);

/** A PoP that announces its holdings and can restart. */
class Announcer {
  readonly held = new Map<Key16, BlobHash>();
  log: HoldingsLog;
  #incarnation = 1;

  constructor() {
    this.log = this.#newLog();
  }

  #newLog(): HoldingsLog {
    const log = new HoldingsLog(
      this.#incarnation,
      (id) => {
        const content = this.held.get(id as Key16);
        return { id, ...(content && { held: { content, size: 1, fence: new Map() } }) };
      },
      2,
    );
    for (const key of this.held.keys()) log.include(key);
    return log;
  }

  set(key: Key16, content: BlobHash | undefined): void {
    if (content) {
      this.held.set(key, content);
      this.log.include(key);
    } else {
      this.held.delete(key);
      this.log.exclude(key);
    }
    this.log.append(key);
  }

  restart(): void {
    this.#incarnation += 1;
    this.log = this.#newLog();
  }
}

const act = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('set' as const),
      key: fc.nat(5),
      content: fc.option(fc.nat(3)),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('publish' as const), rows: fc.integer({ min: 1, max: 3 }) }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('deliver' as const), which: fc.nat(10), keep: fc.boolean() }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('ask' as const), calls: fc.nat(3) }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('request' as const) }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('answer' as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('restart' as const) }) },
);

describe('PeerHoldings', () => {
  it('converges after one complete sync despite lost, repeated or reordered gossip', () => {
    fc.assert(
      fc.property(fc.array(act, { maxLength: 60 }), (acts) => {
        const announcer = new Announcer();
        const listener = new PeerHoldings();
        const onTheWay: CatalogueDelta[] = [];
        /** A call whose reply is still in flight, so that newer gossip may arrive first. */
        let slow: { readonly call: NonNullable<NextCall>; readonly reply: CatalogueReply } | undefined;
        const answerOf = (call: NonNullable<NextCall>) =>
          CATALOGUE_PROTOCOL.reply.decode(CATALOGUE_PROTOCOL.reply.encode(announcer.log.answer(call)));
        const sync = (first: NextCall, calls: number) => {
          let call = first;
          for (let i = 0; call && i < calls; i += 1) {
            call = listener.answered(ANNOUNCER, call, answerOf(call));
          }
          return call;
        };
        for (const one of acts) {
          if (one.kind === 'set') {
            announcer.set(KEYS[one.key]!, one.content === null ? undefined : contentOf(one.content));
          } else if (one.kind === 'publish') {
            const delta = announcer.log.publish(one.rows);
            if (delta) onTheWay.push(CATALOGUE_TOPIC.message.decode(CATALOGUE_TOPIC.message.encode(delta)));
          } else if (one.kind === 'deliver' && onTheWay.length > 0) {
            const at = one.which % onTheWay.length;
            listener.heard(ANNOUNCER, onTheWay[at]!);
            if (!one.keep) onTheWay.splice(at, 1);
          } else if (one.kind === 'ask' && !slow) sync(listener.first(ANNOUNCER), one.calls);
          else if (one.kind === 'request' && !slow) {
            const call = listener.first(ANNOUNCER);
            if (call) slow = { call, reply: answerOf(call) };
          } else if (one.kind === 'answer' && slow) {
            const next = listener.answered(ANNOUNCER, slow.call, slow.reply);
            slow = next && { call: next, reply: answerOf(next) };
          }
          if (one.kind === 'restart') announcer.restart();
        }
        expect(sync(listener.first(ANNOUNCER), 20)).toBeUndefined();
        for (const key of KEYS) {
          const content = announcer.held.get(key);
          expect(listener.holders(key).map((holder) => holder.content)).toEqual(content ? [content] : []);
        }
      }),
      { numRuns: 1_000 },
    );
  });

  it.each(['log', 'page'] as const)('keeps newer gossip when an outdated %s arrives', (kind) => {
    const announcer = new Announcer();
    const listener = new PeerHoldings();
    const [key] = KEYS as [Key16];
    const answer = (call: NonNullable<NextCall>) => announcer.log.answer(call);
    const gossip = () => listener.heard(ANNOUNCER, announcer.log.publish(9)!);
    const begin = listener.first(ANNOUNCER)!;
    listener.answered(ANNOUNCER, begin, answer(begin));
    announcer.set(key, contentOf(1));
    gossip();
    announcer.set(key, undefined);
    const call: NonNullable<NextCall> = kind === 'page' ? { kind, shard: 1 } : listener.first(ANNOUNCER)!;
    const outdated = answer(call);
    gossip();
    announcer.set(key, contentOf(2));
    gossip();
    let next: NextCall = listener.answered(ANNOUNCER, call, outdated);
    while (next) next = listener.answered(ANNOUNCER, next, answer(next));
    expect(listener.holders(key).map(({ content }) => content)).toEqual([contentOf(2)]);
  });
});
