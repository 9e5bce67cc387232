import { describe, expect, it } from 'vitest';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { Absence } from '../../../../protocol/purge/notices/absence.ts';
import { NOTICES_PROTOCOL } from '../../../../protocol/purge/notices/messages.ts';
import { Notices } from '../../../../protocol/purge/notices/notices.ts';
import type { NoticesEffect, NoticesInput } from '../../../../protocol/purge/notices/steps.ts';
import { popOf, purgeAt, purgesOf, resource, SITE, type TestPurges, url } from '../invalidation/pops.ts';

/** Notices machines with instant links and disks, and without gossip. */
class Links {
  readonly machines = new Map<PopId, Notices>();
  readonly purges = new Map<PopId, TestPurges>();
  readonly #links = new Set<string>();
  now = 1_000_000;
  calls = 0;
  bytes = 0;

  constructor(count: number) {
    for (let n = 0; n < count; n += 1) {
      const purges = purgesOf(n);
      this.purges.set(popOf(n), purges);
      const machine = new Notices({
        ledger: purges.ledger,
        standalone: false,
        absence: new Absence(false),
        unwritten: [],
        // Signatures have tests of their own.
        verify: () => true,
        certified: () => true,
        roster: () => [],
      });
      this.machines.set(popOf(n), machine);
    }
  }

  link(a: PopId, b: PopId): void {
    this.#links.add(`${a} ${b}`).add(`${b} ${a}`);
    this.step(a, { type: 'peer', peer: b, up: true });
    this.step(b, { type: 'peer', peer: a, up: true });
  }

  tick(): void {
    this.now += 1_000;
    for (const pop of this.machines.keys()) this.step(pop, { type: 'tick' });
  }

  step(pop: PopId, input: NoticesInput): void {
    const waiting = this.machines
      .get(pop)!
      .step(input, this.now)
      .map((effect) => ({ pop, effect }));
    for (let next = waiting.shift(); next; next = waiting.shift()) {
      const at = next.pop;
      for (const effect of this.#carryOut(at, next.effect)) waiting.push(effect);
    }
  }

  readonly #asked = new Map<string, { pop: PopId; token: number }>();
  #request = 0;

  #carryOut(pop: PopId, effect: NoticesEffect): { pop: PopId; effect: NoticesEffect }[] {
    const run = (at: PopId, input: NoticesInput) =>
      this.machines
        .get(at)!
        .step(input, this.now)
        .map((next) => ({ pop: at, effect: next }));
    switch (effect.type) {
      case 'persist':
        return run(pop, { type: 'persisted', token: effect.token });
      case 'call': {
        if (!this.#links.has(`${pop} ${effect.peer}`))
          return run(pop, { type: 'failed', token: effect.token });
        this.calls += 1;
        this.bytes += NOTICES_PROTOCOL.request.encode(effect.call).length;
        const token = ++this.#request;
        this.#asked.set(`${effect.peer} ${token}`, { pop, token: effect.token });
        return run(effect.peer, { type: 'request', token, from: pop, call: effect.call });
      }
      case 'reply': {
        const asked = this.#asked.get(`${pop} ${effect.token}`)!;
        this.bytes += NOTICES_PROTOCOL.reply.encode(effect.reply).length;
        return run(asked.pop, { type: 'answered', token: asked.token, reply: effect.reply });
      }
      default:
        return [];
    }
  }
}

describe('Reconciliation without gossip', () => {
  it('spreads a purge along a chain of PoPs', () => {
    const pops = [0, 1, 2, 3, 4, 5].map(popOf);
    const links = new Links(pops.length);
    for (let i = 1; i < pops.length; i += 1) links.link(pops[i - 1]!, pops[i]!);
    const bodies = purgesOf(0).purgesFor(SITE, url('a/page'), false);
    links.step(pops[0]!, { type: 'issue', token: 1, request: { kind: 'purge', bodies, wait: false } });
    for (let i = 0; i < 3; i += 1) links.tick();
    const validities = pops.map((pop) => links.purges.get(pop)!.covers(new Map(), resource('a/page')));
    expect(validities).toEqual(pops.map(() => 'gone'));
  });

  it('exchanges thousands of missed purges in fewer than 20 calls', () => {
    const [here, there] = [popOf(0), popOf(1)];
    const links = new Links(2);
    const [ours, theirs] = [links.purges.get(here)!, links.purges.get(there)!];
    for (let i = 0; i < 4_000; i += 1) purgeAt(theirs, url(`a/${i}`), { time: 1_000 + i });
    for (let i = 0; i < 2_000; i += 1) purgeAt(ours, url(`b/${i}`), { time: 1_000 + i });
    links.link(here, there);
    expect(ours.size).toBe(6_000);
    expect(ours.ledger.differing(theirs.ledger.digest())).toEqual([]);
    expect(links.calls).toBeLessThan(20);
    expect([...links.machines.values()].map(({ reconciled }) => reconciled)).toEqual([true, true]);
    // Once the PoPs are in sync, comparisons take few bytes.
    const before = links.bytes;
    for (let i = 0; i < 20; i += 1) links.tick();
    expect(links.bytes - before).toBeLessThan(4_000);
  });
});
