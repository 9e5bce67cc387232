import { describe, expect, it } from 'vitest';
import { verifyByPop } from '../../../../protocol/cluster/membership/pop-key.ts';
import { Topology } from '../../../../protocol/cluster/membership/topology.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import { Absence } from '../../../../protocol/purge/notices/absence.ts';
import type { NoticesCall, NoticesReply } from '../../../../protocol/purge/notices/messages.ts';
import { signNotice, unverifiedOf } from '../../../../protocol/purge/notices/notice.ts';
import { Notices, WAIT_MS } from '../../../../protocol/purge/notices/notices.ts';
import type {
  NoticesEffect,
  NoticesInput,
  NoticesOptions,
} from '../../../../protocol/purge/notices/steps.ts';
import { popOf, purgeAt, purgesOf, resource, SITE, url } from '../invalidation/pops.ts';

const [A, B, C] = [popOf(1), popOf(2), popOf(3)];
const page = resource('a/page');
const request = {
  kind: 'purge',
  wait: true,
  bodies: purgesOf(1).purgesFor(SITE, url('a/page'), false),
};

/** Options of a PoP in a cluster whose PoPs all have valid certificates. */
const defaults: Omit<NoticesOptions, 'ledger'> = {
  standalone: false,
  absence: new Absence(false),
  unwritten: [],
  verify: verifyByPop,
  certified: () => true,
  roster: () => [],
};

/** The notices machine of PoP 1, with a manual clock. */
class Bench {
  readonly purges = purgesOf(1);
  readonly machine: Notices;
  now = 1_000_000;

  constructor(options: Partial<NoticesOptions> = {}) {
    this.machine = new Notices({ ...defaults, ledger: this.purges.ledger, ...options });
  }

  step(input: NoticesInput): NoticesEffect[] {
    return this.machine.step(input, this.now);
  }

  /** Connects a peer whose notices are already in sync. */
  join(peer: PopId): NoticesEffect[] {
    const [call] = of(this.step({ type: 'peer', peer, up: true }), 'call');
    const reply: NoticesReply = { type: 'compare', ids: new Map(), more: false, isSure: true };
    return this.step({ type: 'answered', token: call!.token, reply });
  }
}

const of = <T extends NoticesEffect['type']>(effects: readonly NoticesEffect[], type: T) =>
  effects.filter((e): e is Extract<NoticesEffect, { type: T }> => e.type === type);
const push = (...purges: ReturnType<typeof purgeAt>[]): NoticesCall => ({
  type: 'push',
  notices: purges.map(unverifiedOf),
});
const theirs = (time = 1_000) => purgeAt(purgesOf(2), url('a/page'), { time });

describe('Issuing a notice', () => {
  it('persists, applies and sends it, then waits for acknowledgments', () => {
    const bench = new Bench({ roster: () => [A, B, popOf(9)] });
    bench.join(B);
    const first = bench.step({ type: 'issue', token: 7, request });
    expect(first.map(({ type }) => type)).toEqual(['persist']);
    expect(bench.purges.covers(new Map(), page)).toBe('valid');
    const [write] = of(first, 'persist');
    const then = bench.step({ type: 'persisted', token: write!.token });
    expect(then.map(({ type }) => type)).toEqual(['applied', 'publish', 'call']);
    expect(bench.purges.covers(new Map(), page)).toBe('gone');
    bench.now += 20;
    const reply: NoticesReply = { type: 'push', acknowledged: [write!.puts[0]!.id] };
    const done = bench.step({ type: 'answered', token: of(then, 'call')[0]!.token, reply });
    expect(of(done, 'settled')[0]).toMatchObject({
      token: 7,
      result: { issuer: A, acknowledged: new Map([[B, 20]]), missing: [popOf(9)] },
    });
  });

  it('sends a batch in one call, gossips it in parts, and waits until all of it is acknowledged', () => {
    const bench = new Bench({ roster: () => [A, B, C] });
    bench.join(B);
    const bodies = Array.from({ length: 30 }, (_, at) => bench.purges.purgesFor(SITE, url(`a/${at}`), false));
    const issued = bench.step({ type: 'issue', token: 1, request: { ...request, bodies: bodies.flat() } });
    const [{ token = 0, puts = [] } = {}] = of(issued, 'persist');
    const sent = bench.step({ type: 'persisted', token });
    expect(of(sent, 'publish').map(({ notices }) => notices.length)).toEqual([12, 12, 6]);
    const reply: NoticesReply = { type: 'push', acknowledged: puts.slice(0, -1).map(({ id }) => id) };
    const done = of(sent, 'call').flatMap((call) =>
      bench.step({ type: 'answered', token: call.token, reply }),
    );
    expect(of(done, 'settled')).toMatchObject([
      { result: { acknowledged: new Map(), refused: new Set([B]) } },
    ]);
  });

  describe('with all members connected', () => {
    const issued = () => {
      const bench = new Bench({ roster: () => [A, B, C] });
      bench.join(B);
      bench.join(C);
      const issue = () => {
        const [write] = of(bench.step({ type: 'issue', token: 1, request }), 'persist');
        const effects = bench.step({ type: 'persisted', token: write!.token });
        return { id: write!.puts[0]!.id, effects, calls: of(effects, 'call') };
      };
      const acknowledge = (token: number, id: string) =>
        bench.step({
          type: 'answered',
          token,
          reply: { type: 'push', acknowledged: [id] },
        });
      return { bench, issue, acknowledge };
    };

    it('skips gossip if all peers acknowledge', () => {
      const { bench, issue, acknowledge } = issued();
      const { id, effects, calls } = issue();
      expect(calls.map(({ peer }) => peer).sort()).toEqual([B, C].sort());
      const after = calls.flatMap(({ token }) => acknowledge(token, id));
      bench.now += 1_000;
      expect(of([...effects, ...after, ...bench.step({ type: 'tick' })], 'publish')).toEqual([]);
    });

    it.each(['fails', 'refuses', 'is silent', 'disconnects'] as const)('gossips once if a peer %s', (how) => {
      const { bench, issue, acknowledge } = issued();
      const { id, effects, calls } = issue();
      const [first, second] = calls;
      const after = acknowledge(first!.token, id);
      if (how === 'fails') after.push(...bench.step({ type: 'failed', token: second!.token }));
      if (how === 'refuses') after.push(...acknowledge(second!.token, 'another'));
      if (how === 'disconnects') after.push(...bench.step({ type: 'peer', peer: second!.peer, up: false }));
      bench.now += 400;
      after.push(...bench.step({ type: 'tick' }));
      expect(of(after, 'publish')).toHaveLength(how === 'fails' || how === 'disconnects' ? 1 : 0);
      bench.now += 1_000;
      after.push(...bench.step({ type: 'tick' }), ...bench.step({ type: 'tick' }));
      expect(of(effects, 'publish')).toEqual([]);
      const gossips = of(after, 'publish').map(({ notices }) => notices.length);
      expect(gossips).toEqual([1]);
    });

    it('gossips immediately when the limit of concurrent pushes is reached', () => {
      const { issue } = issued();
      const gossiped = Array.from({ length: 10 }, () => of(issue().effects, 'publish').length);
      expect(gossiped).toEqual([0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
    });
  });

  it('also pushes to unconnected members of a large cluster if the caller waits', () => {
    const roster = Array.from({ length: 70 }, (_, n) => popOf(n));
    const bench = new Bench({ roster: () => roster });
    bench.join(B);
    const pushes = (wait: boolean) => {
      const [write] = of(bench.step({ type: 'issue', token: 1, request: { ...request, wait } }), 'persist');
      const calls = of(bench.step({ type: 'persisted', token: write!.token }), 'call');
      return { id: write!.puts[0]!.id, calls };
    };
    expect(pushes(false).calls.map(({ peer }) => peer)).toEqual([B]);
    const { id, calls } = pushes(true);
    expect(calls.map(({ peer }) => peer).sort()).toEqual(roster.filter((pop) => pop !== A).sort());
    const reply: NoticesReply = { type: 'push', acknowledged: [id] };
    const settled = calls.flatMap(({ peer, token }) =>
      of(
        bench.step(
          // C is unreachable.
          peer === C ? { type: 'failed', token } : { type: 'answered', token, reply },
        ),
        'settled',
      ),
    );
    expect(settled).toHaveLength(1);
    expect(settled[0]!.result.acknowledged.size).toBe(68);
    expect(settled[0]!.result.missing).toEqual([C]);
  });

  it('reaches each unconnected member through two of the issuer’s neighbors', () => {
    const roster = Array.from({ length: 150 }, (_, n) => popOf(n));
    const links = new Topology(roster);
    const purge = theirs();
    const issuer = purge.issuer;
    const pushes = new Map<PopId, number>();
    for (const n of roster.keys()) {
      const self = roster[n]!;
      if (self === issuer) continue;
      const { ledger } = purgesOf(n);
      const machine = new Notices({ ...defaults, ledger, verify: () => true, roster: () => roster });
      for (const peer of links.of(self)) machine.step({ type: 'peer', peer, up: true }, 1_000);
      const calls = of(machine.gossiped(issuer, [unverifiedOf(purge)], 1_000).effects, 'call');
      if (!links.of(issuer).has(self)) expect(calls).toEqual([]);
      for (const { peer } of calls) pushes.set(peer, (pushes.get(peer) ?? 0) + 1);
      // A repeated notice is not forwarded again.
      expect(of(machine.gossiped(issuer, [unverifiedOf(purge)], 1_001).effects, 'call')).toEqual([]);
    }
    for (const pop of roster) {
      const common = [...links.of(pop)].filter((one) => links.of(issuer).has(one)).length;
      const others = pop === issuer || links.of(issuer).has(pop) ? 0 : Math.min(2, common);
      expect(pushes.get(pop) ?? 0).toBe(others);
    }
  });

  it('does not apply a purge that could not be written to disk', () => {
    const bench = new Bench({ standalone: true });
    const [write] = of(bench.step({ type: 'issue', token: 1, request }), 'persist');
    const effects = bench.step({ type: 'not-persisted', token: write!.token, code: 'STORE_FULL' });
    expect(of(effects, 'refused')[0]?.error.code).toBe('STORE_FULL');
    expect(bench.purges.covers(new Map(), page)).toBe('valid');
    expect(bench.step({ type: 'tick' })).toEqual([]);
  });

  it('retries an unresponsive peer and reports it as missing after the timeout', () => {
    const bench = new Bench();
    bench.join(B);
    const [write] = of(bench.step({ type: 'issue', token: 1, request }), 'persist');
    const [call] = of(bench.step({ type: 'persisted', token: write!.token }), 'call');
    bench.step({ type: 'failed', token: call!.token });
    bench.now += 1_000;
    expect(of(bench.step({ type: 'tick' }), 'call').length).toBeGreaterThan(0);
    bench.now += WAIT_MS;
    const [settled] = of(bench.step({ type: 'tick' }), 'settled');
    expect(settled?.result).toMatchObject({ acknowledged: new Map(), missing: [B] });
  });
});

describe('A purge before the first reconciliation', () => {
  /** Issues a purge that B acknowledges before it has answered the comparison. */
  const early = () => {
    const bench = new Bench({ roster: () => [B] });
    const [compare] = of(bench.step({ type: 'peer', peer: B, up: true }), 'call');
    const deliver = (effects: NoticesEffect[]) => {
      const [write] = of(effects, 'persist');
      const [call] = of(bench.step({ type: 'persisted', token: write!.token }), 'call');
      const reply: NoticesReply = { type: 'push', acknowledged: [write!.puts[0]!.id] };
      return of(bench.step({ type: 'answered', token: call!.token, reply }), 'settled');
    };
    expect(deliver(bench.step({ type: 'issue', token: 7, request }))).toEqual([]);
    const compared = (ids: Map<PopId, string[]>) =>
      bench.step({
        type: 'answered',
        token: compare!.token,
        reply: { type: 'compare', ids, more: false, isSure: true },
      });
    return { bench, deliver, compared };
  };

  it('is complete once the peer has no higher number of this PoP', () => {
    const [settled] = of(early().compared(new Map()), 'settled');
    expect(settled).toMatchObject({ token: 7, result: { missing: [] } });
  });

  it('is issued again if the PoP was restored from a backup and its numbers went back', () => {
    const { bench, deliver, compared } = early();
    const forgotten = purgeAt(purgesOf(1), url('a/page'), { time: bench.now + 60_000 });
    const [fetch] = of(compared(new Map([[A, [forgotten.id]]])), 'call');
    const reply: NoticesReply = { type: 'fetch', notices: [unverifiedOf(forgotten)] };
    const fetched = bench.step({ type: 'answered', token: fetch!.token, reply });
    bench.step({ type: 'persisted', token: of(fetched, 'persist')[0]!.token });
    const pushed: NoticesReply = { type: 'push', acknowledged: [] };
    const again = bench.step({ type: 'answered', token: of(fetched, 'call')[0]!.token, reply: pushed });
    const fence = new Map([[A, forgotten.seq]]);
    expect(bench.purges.covers(fence, page)).toBe('valid');
    expect(deliver(again)).toMatchObject([{ token: 7, result: { seq: forgotten.seq + 1, missing: [] } }]);
    expect(bench.purges.covers(fence, page)).toBe('gone');
  });

  it('counts no acknowledgment if the comparison never ends', () => {
    const { bench } = early();
    bench.now += WAIT_MS;
    expect(of(bench.step({ type: 'tick' }), 'settled')[0]?.result.missing).toEqual([B]);
  });
});

describe('Receiving a notice', () => {
  it('applies it immediately, but acknowledges it only after the write', () => {
    const bench = new Bench();
    const purge = theirs();
    const effects = bench.step({ type: 'request', token: 3, from: B, call: push(purge) });
    expect(effects.map(({ type }) => type)).toEqual(['applied', 'persist']);
    expect(bench.purges.covers(new Map(), page)).toBe('gone');
    // A repeated push must wait for the same write.
    expect(bench.step({ type: 'request', token: 4, from: C, call: push(purge) })).toEqual([]);
    const [write] = of(effects, 'persist');
    const replies = of(bench.step({ type: 'persisted', token: write!.token }), 'reply');
    expect(replies.map(({ token }) => token)).toEqual([3, 4]);
    for (const { reply } of replies) {
      expect(reply).toEqual({ type: 'push', acknowledged: [purge.id] });
    }
  });

  it('keeps it active but unacknowledged until a failed write is retried', () => {
    const bench = new Bench();
    const purge = theirs();
    const [write] = of(bench.step({ type: 'request', token: 3, from: B, call: push(purge) }), 'persist');
    const failed = bench.step({ type: 'not-persisted', token: write!.token, code: 'STORE_FULL' });
    expect(of(failed, 'refused')[0]).toMatchObject({ token: 3, error: { code: 'STORE_FULL' } });
    expect(bench.purges.covers(new Map(), page)).toBe('gone');
    expect(bench.step({ type: 'request', token: 4, from: B, call: push(purge) })).toEqual([]);
    const [again] = of(bench.step({ type: 'tick' }), 'persist');
    expect(again?.puts.map(({ id }) => id)).toEqual([purge.id]);
    expect(of(bench.step({ type: 'persisted', token: again!.token }), 'reply')[0]?.token).toBe(4);
  });

  it('writes it before acknowledging if the actor restarted in between', () => {
    const { ledger } = purgesOf(1);
    const purge = theirs();
    ledger.apply(purge);
    const machine = new Notices({ ...defaults, ledger, unwritten: [purge] });
    expect(machine.step({ type: 'request', token: 3, from: B, call: push(purge) }, 1)).toEqual([]);
    const [write] = of(machine.step({ type: 'tick' }, 2), 'persist');
    const replies = of(machine.step({ type: 'persisted', token: write!.token }, 3), 'reply');
    expect(replies[0]?.token).toBe(3);
  });

  it('applies a notice from the future without advancing its own sequence numbers', () => {
    const bench = new Bench();
    const purge = theirs(bench.now + 3_600_000);
    bench.step({ type: 'request', token: 1, from: B, call: push(purge) });
    expect(bench.purges.covers(new Map(), page)).toBe('gone');
    const [own] = of(bench.step({ type: 'issue', token: 2, request }), 'persist');
    expect(own!.puts[0]!.seq).toBe(bench.now);
  });
});

describe('Reconciliation', () => {
  it('holds from the first comparison until the last peer disconnects', () => {
    const bench = new Bench();
    expect(bench.machine.reconciled).toBe(false);
    expect(of(bench.join(B), 'reconciled')).toEqual([{ type: 'reconciled', reconciled: true }]);
    expect(of(bench.step({ type: 'peer', peer: B, up: false }), 'reconciled')[0]?.reconciled).toBe(false);
    const first = new Bench({ standalone: true });
    expect(first.machine.reconciled).toBe(true);
    first.join(B);
    first.step({ type: 'peer', peer: B, up: false });
    expect(first.machine.reconciled).toBe(false);
  });

  it('completes only after the fetched notices are on disk', () => {
    const bench = new Bench();
    const purge = theirs();
    const [compare] = of(bench.step({ type: 'peer', peer: B, up: true }), 'call');
    const ids: NoticesReply = { type: 'compare', ids: new Map([[B, [purge.id]]]), more: false, isSure: true };
    const [fetch] = of(bench.step({ type: 'answered', token: compare!.token, reply: ids }), 'call');
    const reply: NoticesReply = { type: 'fetch', notices: [unverifiedOf(purge)] };
    const effects = bench.step({ type: 'answered', token: fetch!.token, reply });
    expect(of(effects, 'reconciled')).toEqual([]);
    expect(bench.purges.covers(new Map(), page)).toBe('gone');
    const [write] = of(effects, 'persist');
    const done = bench.step({ type: 'persisted', token: write!.token });
    expect(of(done, 'reconciled')).toHaveLength(1);
    expect(bench.machine.inSync()).toEqual([B]);
  });
});

describe('Notices with hostile peers', () => {
  it('rejects forged notices with a code and without changing state', () => {
    const bench = new Bench();
    const purge = theirs();
    const forged = { ...purge, signature: new Uint8Array(64) };
    const own = signNotice({ ...purge, issuer: A, seq: 2 ** 50 }, bench.purges, () => new Uint8Array(64));
    for (const call of [push(forged), push(own)]) {
      const [fault, reply] = bench.step({ type: 'request', token: 1, from: B, call });
      expect(fault).toMatchObject({ type: 'fault', code: 'WIRE_SIGNATURE', from: B });
      expect(reply).toMatchObject({ type: 'reply', reply: { type: 'push', acknowledged: [] } });
    }
    expect(bench.purges.size).toBe(0);
    expect(bench.purges.ledger.lastOwnSeq).toBe(0);
    // A forged notice must not block a valid one in the same push.
    const good = theirs();
    const [, , write] = bench.step({ type: 'request', token: 2, from: B, call: push(forged, good) });
    expect(write).toMatchObject({ type: 'persist', puts: [{ id: good.id }] });
  });

  it('limits the notices of uncertified issuers', () => {
    const bench = new Bench({ certified: (pop) => [A, B].includes(pop), verify: () => true });
    const [n, each] = [9, 2_000];
    const sign = () => new Uint8Array(64);
    const template = theirs();
    let taken = 0;
    for (let issuer = 0; issuer < n; issuer += 1) {
      const pop = popOf(100 + issuer);
      const purges = Array.from({ length: each }, (_, i) => {
        const scope = (issuer * each + i).toString(16).padStart(32, '0');
        const body = { soft: false, target: { ...template.body.target, scope } };
        return signNotice({ issuer: pop, seq: i + 1, body }, bench.purges, sign);
      });
      for (let at = 0; at < each; at += 500) {
        const call = push(...purges.slice(at, at + 500));
        for (const write of of(bench.step({ type: 'request', token: 1, from: B, call }), 'persist')) {
          taken += write.puts.length;
          bench.step({ type: 'persisted', token: write.token });
        }
      }
    }
    expect(taken).toBe(16_384);
    expect(
      of(bench.step({ type: 'request', token: 1, from: B, call: push(theirs()) }), 'applied'),
    ).toHaveLength(1);
  });

  it('rejects gossip whose sender is not the issuer', () => {
    const bench = new Bench();
    const notices = [unverifiedOf(theirs())];
    expect(bench.machine.gossiped(popOf(5), notices, 1)).toEqual({
      verdict: { verdict: 'reject', code: 'WIRE_ORIGIN' },
      effects: [],
    });
    expect(bench.machine.gossiped(B, notices, 1).verdict).toEqual({ verdict: 'accept' });
  });

  it('backs off after an invalid reply', () => {
    const bench = new Bench();
    bench.step({ type: 'tick' });
    const [call] = of(bench.step({ type: 'peer', peer: B, up: true }), 'call');
    const effects = bench.step({
      type: 'answered',
      token: call!.token,
      reply: { type: 'push', acknowledged: [] },
    });
    expect(effects.map(({ type }) => type)).toEqual(['fault']);
    expect(of(bench.step({ type: 'tick' }), 'call')).toEqual([]);
    bench.now += 2_000;
    expect(of(bench.step({ type: 'tick' }), 'call')).toHaveLength(1);
    expect(bench.machine.reconciled).toBe(false);
  });
});
