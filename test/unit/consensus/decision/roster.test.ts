import { hash } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { type CharterTerms, issueTerms } from '../../../../protocol/cluster/charter/terms.ts';
import { issueRevocations } from '../../../../protocol/cluster/membership/revocation.ts';
import { proposeStatement } from '../../../../protocol/consensus/agreement/header.ts';
import {
  decodeOperation,
  encodeOperation,
  evictionHeights,
  leaveStatement,
  type RosterOperation,
} from '../../../../protocol/consensus/decision/roster.ts';
import { type DecidedState, rosterOf } from '../../../../protocol/consensus/decision/state.ts';
import {
  type IncludedProposal,
  rulesWanted,
  transition,
} from '../../../../protocol/consensus/decision/transition.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import {
  DAY,
  founder,
  foundersOf,
  genesis,
  genesisStateOf,
  keyOf,
  operator,
  proposal,
  START,
  signed,
  trust,
} from '../../../property/consensus/decision/cluster.ts';

const CHAIN = 'cd'.repeat(32);

/** Decides a height that includes all members except `absent`. Slot 0 proposes the operations. */
function height(
  state: DecidedState,
  operations: readonly RosterOperation[] = [],
  absent: readonly PopId[] = [],
  at = START,
): DecidedState {
  const included = state.members.flatMap(({ pop }, slot): IncludedProposal[] =>
    absent.includes(pop)
      ? []
      : [{ slot, proposal: proposal({ at, operations: slot === 0 ? operations.map(encodeOperation) : [] }) }],
  );
  return transition(state, CHAIN, included, trust);
}

const join = (number: number, change = {}): RosterOperation => ({
  kind: 'join',
  certificate: founder(number, change).signed,
});

describe('Join operation', () => {
  it('admits a certified PoP, which must be included within three heights', () => {
    let state = height(genesisStateOf(4), [join(9)]);
    const newcomer = founder(9).pop;
    expect(rosterOf(state)).toEqual([...genesisStateOf(4).members.map(({ pop }) => pop), newcomer].sort());
    expect(state.members.find(({ pop }) => pop === newcomer)).toMatchObject({
      name: 'pop-9',
      missed: 117,
      weight: 500,
    });
    for (let h = 0; h < 2; h += 1) state = height(state, [], [newcomer]);
    expect(rosterOf(state)).toContain(newcomer);
    expect(rosterOf(height(state, [], [newcomer]))).not.toContain(newcomer);
    expect(rosterOf(height(height(state), [], [newcomer]))).toContain(newcomer);
  });

  it('admits one PoP or an eighth of the roster per height, in order of id', () => {
    const newcomers = [20, 21, 22].map((n) => founder(n).pop).sort();
    const five = height(genesisStateOf(4), [join(20), join(21), join(22)]);
    expect(five.members.length).toBe(5);
    expect(rosterOf(five)).toContain(newcomers[0]);
    expect(height(genesisStateOf(16), [join(20), join(21), join(22)]).members.length).toBe(18);
  });

  it('rejects forged, expired and malformed certificates', () => {
    const [one] = foundersOf(1);
    const forged = new Uint8Array(founder(9).signed);
    forged[forged.length - 1]! ^= 1;
    const before = genesisStateOf(4);
    expect(rosterOf(height(before, [{ kind: 'join', certificate: forged }]))).toEqual(rosterOf(before));
    expect(rosterOf(height(before, [join(9, { expiry: START })]))).toEqual(rosterOf(before));
    expect(rosterOf(height(before, [{ kind: 'join', certificate: one!.signed.slice(9) }]))).toEqual(
      rosterOf(before),
    );
  });

  it('renews the certificate of a member, never with an older one', () => {
    const member = founder(2);
    const renewed = founder(2, { notBefore: START, region: 'west' as never, fillCeilingKiBps: 50 });
    let state = height(genesisStateOf(4), [{ kind: 'join', certificate: renewed.signed }]);
    const found = () => state.members.find(({ pop }) => pop === member.pop);
    expect(found()).toMatchObject({ certificate: hash('sha256', renewed.signed), region: 'west', missed: 0 });
    state = height(state, [{ kind: 'join', certificate: member.signed }]);
    expect(found()?.certificate).toBe(hash('sha256', renewed.signed));
    expect(found()?.cap?.fillKiBps).toBe(50);
  });
});

describe('Leave operation', () => {
  const [first] = foundersOf(5);
  const leave = (from: number, to: number, key = first!.key): RosterOperation => ({
    kind: 'leave',
    pop: first!.pop,
    from,
    to,
    signature: signed(key, leaveStatement(genesis, from, to)),
  });

  it('removes a member only if it signed a leave request for this height', () => {
    expect(rosterOf(height(genesisStateOf(5), [leave(1, 3)]))).not.toContain(first!.pop);
    expect(rosterOf(height(genesisStateOf(5), [leave(2, 3)]))).toContain(first!.pop);
    expect(rosterOf(height(genesisStateOf(5), [leave(1, 3, keyOf('pop 3'))]))).toContain(first!.pop);
  });
});

describe('Ban operation', () => {
  const banned = founder(3).pop;
  const ban = (version: number, pops: readonly PopId[], key = operator): RosterOperation => ({
    kind: 'ban',
    revocations: issueRevocations(
      { genesis, version, revoked: pops.map((pop) => ({ pop, at: START, reason: 'stolen' })) },
      key,
    ),
  });

  it('excludes a PoP until a newer revocation list omits it', () => {
    let state = height(genesisStateOf(5), [ban(2, [banned])]);
    expect(rosterOf(state)).not.toContain(banned);
    state = height(state, [join(3), ban(1, [])]);
    expect(rosterOf(state)).not.toContain(banned);
    state = height(height(state, [ban(3, [])]), [join(3)]);
    expect(rosterOf(state)).toContain(banned);
  });

  it('requires the operator’s signature', () => {
    expect(rosterOf(height(genesisStateOf(5), [ban(2, [banned], keyOf('pop 1'))]))).toContain(banned);
  });
});

describe('Several roster operations at one height', () => {
  const leave = (number: number): RosterOperation => ({
    kind: 'leave',
    pop: founder(number).pop,
    from: 1,
    to: 9,
    signature: signed(founder(number).key, leaveStatement(genesis, 1, 9)),
  });
  const ban = (pops: readonly PopId[]): RosterOperation => ({
    kind: 'ban',
    revocations: issueRevocations(
      { genesis, version: 1, revoked: pops.map((pop) => ({ pop, at: START, reason: '' })) },
      operator,
    ),
  });

  it('do not admit a PoP that also leaves or is banned', () => {
    const gone = height(genesisStateOf(5), [leave(1), join(1, { notBefore: START })]);
    expect(rosterOf(gone)).not.toContain(founder(1).pop);
    expect(gone.members.length).toBe(4);
    expect(rosterOf(height(gone, [join(1, { notBefore: START })]))).toContain(founder(1).pop);
    expect(rosterOf(height(genesisStateOf(4), [ban([founder(9).pop]), join(9)]))).not.toContain(
      founder(9).pop,
    );
  });

  it('keep the roster unchanged if it would become empty', () => {
    expect(height(genesisStateOf(3), [leave(0), leave(1), leave(2)]).members.length).toBe(3);
    expect(height(genesisStateOf(2), [ban([founder(0).pop, founder(1).pop])]).members.length).toBe(2);
  });

  it('yield the same roster in any order', () => {
    const operations = [leave(1), join(20), join(21), ban([founder(2).pop]), join(3, { notBefore: START })];
    const one = height(genesisStateOf(9), operations);
    expect(one).toEqual(height(genesisStateOf(9), operations.toReversed()));
    expect(one.members.length).toBe(8);
  });
});

describe('Eviction from the roster', () => {
  it('removes members after an hour of absence, but keeps at least four', () => {
    expect(evictionHeights(30_000)).toBe(120);
    expect(evictionHeights(7_000)).toBe(515);
    let state = genesisStateOf(6);
    const away = state.members.slice(3).map(({ pop }) => pop);
    for (let h = 0; h < 119; h += 1) state = height(state, [], h < 5 ? away.slice(0, 1) : away);
    expect(state.members.length).toBe(6);
    state = height(state, [], away);
    expect(rosterOf(state)).not.toContain(away[0]);
    for (let h = 0; h < 10; h += 1) state = height(state, [], away);
    expect(state.members.length).toBe(4);
  });

  it('spares members that propose empty bodies', () => {
    let state = genesisStateOf(5);
    for (let h = 0; h < 121; h += 1) {
      state = transition(
        state,
        CHAIN,
        state.members.map((_, slot) => ({ slot, proposal: undefined })),
        trust,
      );
    }
    expect(state.members.length).toBe(5);
  });
});

it('expires certificates by the agreed clock, unless the roster would become empty', () => {
  const state = genesisStateOf(4);
  const later = START + 400 * DAY;
  const one = state.members.map((_, slot) => ({
    slot,
    proposal: proposal({ at: slot === 0 ? later : START }),
  }));
  expect(transition(state, CHAIN, one, trust).members.length).toBe(4);
  const all = state.members.map((_, slot) => ({ slot, proposal: proposal({ at: later }) }));
  expect(transition(state, CHAIN, all, trust)).toMatchObject({ clock: { at: later } });
  expect(transition(state, CHAIN, all, trust).members.length).toBe(4);
  const renewed = height(
    state,
    [{ kind: 'join', certificate: founder(0, { expiry: later + DAY }).signed }],
    [],
    later,
  );
  expect(rosterOf(renewed)).toEqual([founder(0).pop]);
});

describe('Evidence of equivocation', () => {
  const culprit = foundersOf(4)[1]!;
  const signatureOf = (digest: string, h: number, key = culprit.key) =>
    [digest, signed(key, proposeStatement(genesis, h, digest))] as const;
  const evidence = (one: string, other: string, h = 1, key = culprit.key): RosterOperation => ({
    kind: 'evidence',
    pop: culprit.pop,
    height: h,
    proposals: [signatureOf(one, h, key), signatureOf(other, h, key)],
  });
  const weightOf = (state: DecidedState) => state.members.find(({ pop }) => pop === culprit.pop)?.weight;

  it('reduces the weight to 1 for 1,000 heights without ending the membership', () => {
    const state = height(genesisStateOf(4), [evidence('aa'.repeat(32), 'bb'.repeat(32))]);
    expect(weightOf(state)).toBe(1);
    expect(weightOf(height(height(state)))).toBe(1);
    expect(state.members.find(({ pop }) => pop === culprit.pop)?.penaltyUntil).toBe(1001);
  });

  it('expires 1,000 heights after the equivocation', () => {
    const late = { ...genesisStateOf(4), height: 1_001 };
    expect(weightOf(height(late, [evidence('aa'.repeat(32), 'bb'.repeat(32))]))).toBe(500);
    const last = { ...genesisStateOf(4), height: 999 };
    expect(weightOf(height(last, [evidence('aa'.repeat(32), 'bb'.repeat(32))]))).toBe(1);
    // Further evidence for the same height does not extend the penalty.
    const state = height(genesisStateOf(4), [evidence('aa'.repeat(32), 'bb'.repeat(32))]);
    const again = height(state, [evidence('aa'.repeat(32), 'cc'.repeat(32))]);
    expect(again.members.find(({ pop }) => pop === culprit.pop)?.penaltyUntil).toBe(1001);
  });

  it('requires the PoP’s signatures on two different proposals', () => {
    expect(weightOf(height(genesisStateOf(4), [evidence('aa'.repeat(32), 'aa'.repeat(32))]))).toBe(500);
    expect(
      weightOf(height(genesisStateOf(4), [evidence('aa'.repeat(32), 'bb'.repeat(32), 1, keyOf('pop 9'))])),
    ).toBe(500);
    expect(weightOf(height(genesisStateOf(4), [evidence('aa'.repeat(32), 'bb'.repeat(32), 9)]))).toBe(500);
  });
});

describe('Charter operation', () => {
  const charter = (terms: CharterTerms, key = operator): RosterOperation => ({
    kind: 'charter',
    terms: issueTerms(terms, genesis, key),
  });
  const termsOf = (version: number, hash = 'ef'): CharterTerms => ({
    version,
    hash: hash.repeat(32),
    epochMs: 5_000,
    committee: 0,
  });

  it('applies the newest terms that the operator signed', () => {
    let state = height(genesisStateOf(4), [charter(termsOf(2))]);
    expect(state.charter).toEqual(termsOf(2));
    state = height(state, [charter(termsOf(1)), charter(termsOf(2, 'aa'))]);
    expect(state.charter).toEqual(termsOf(2));
    expect(height(state, [charter(termsOf(4)), charter(termsOf(3, 'aa'))]).charter).toEqual(termsOf(4));
    expect(height(state, [charter(termsOf(3), keyOf('pop 1'))]).charter).toEqual(termsOf(2));
  });

  it('gives PoPs admitted at the same height three heights to appear, for any epoch length', () => {
    let state = height(genesisStateOf(5), [charter({ ...termsOf(2), epochMs: 600_000 }), join(9)]);
    const newcomer = founder(9).pop;
    expect(state.members.find(({ pop }) => pop === newcomer)?.missed).toBe(3);
    for (let h = 0; h < 2; h += 1) state = height(state, [], [newcomer]);
    expect(rosterOf(state)).toContain(newcomer);
    expect(rosterOf(height(state, [], [newcomer]))).not.toContain(newcomer);
  });

  it('chooses deterministically between two charters with the same version', () => {
    const both = [charter(termsOf(2)), charter(termsOf(2, 'aa'))];
    const state = height(genesisStateOf(4), both);
    expect(height(genesisStateOf(4), both.toReversed()).charter).toEqual(state.charter);
  });

  it('applies a new epoch length to evictions immediately', () => {
    const { pop: away } = genesisStateOf(5).members[4]!;
    let state = genesisStateOf(5);
    for (let h = 0; h < 5; h += 1) state = height(state, [], [away]);
    expect(rosterOf(state)).toContain(away);
    state = height(state, [charter({ ...termsOf(2), epochMs: 600_000 })], [away]);
    expect(rosterOf(state)).not.toContain(away);
  });
});

it('round-trips roster operations and throws coded errors for malformed ones', () => {
  const all: RosterOperation[] = [
    join(1),
    { kind: 'leave', pop: founder(1).pop, from: 1, to: 9, signature: new Uint8Array(64) },
    { kind: 'ban', revocations: Uint8Array.of(1, 2) },
    { kind: 'charter', terms: Uint8Array.of(3) },
    {
      kind: 'evidence',
      pop: founder(1).pop,
      height: 4,
      proposals: [
        ['aa'.repeat(32), new Uint8Array(64)],
        ['bb'.repeat(32), new Uint8Array(64)],
      ],
    },
  ];
  for (const operation of all)
    expect(encodeOperation(decodeOperation(encodeOperation(operation)))).toEqual(encodeOperation(operation));
  for (const bytes of [[], [0x91, 9], [0xc1], [0x92, 1, 1]]) {
    expect(() => decodeOperation(Uint8Array.from(bytes))).toThrow(PresageError);
  }
});

it('activates new rules after ten heights at which all included PoPs support them', () => {
  let state = genesisStateOf(4);
  const step = (known: readonly number[]) => {
    const included = known.map((rulesMax, slot) => ({ slot, proposal: proposal({ rulesMax }) }));
    state = transition(state, CHAIN, included, trust);
  };
  for (let h = 0; h < 9; h += 1) step([2, 2, 2, 2]);
  step([2, 2, 1, 2]);
  expect(state.rules).toEqual({ version: 1, streak: 0 });
  for (let h = 0; h < 10; h += 1) step([2, 3, 2]);
  expect(state.rules).toEqual({ version: 2, streak: 0 });
  for (let h = 0; h < 10; h += 1) step([3, 3, 3]);
  expect(() => step([3, 3, 3, 3])).toThrow(/unknown rules 3/);
});

it('lets the agreed clock fall only under rules 2, which PoPs want only then, and never for one PoP', () => {
  let state = genesisStateOf(4);
  const { at: now } = proposal({});
  const ahead = now + 8 * 3_600_000;
  const step = (...times: number[]) => {
    const proposals = times.map((at) => proposal({ at, window: at, rulesMax: rulesWanted(state, at) }));
    state = transition(
      state,
      CHAIN,
      proposals.map((one, slot) => ({ slot, proposal: one })),
      trust,
    );
    return [state.rules.version, state.clock.at, state.clock.window];
  };
  for (let h = 0; h < 12; h += 1) expect(step(ahead, ahead, ahead, now)).toEqual([1, ahead, ahead]);
  for (let h = 0; h < 9; h += 1) expect(step(now, now, now, now)).toEqual([1, ahead, ahead]);
  expect(step(now, now, now, now)).toEqual([2, ahead, ahead]);
  expect(step(now, now, now, now)).toEqual([2, now, now]);
  expect(step(now, now, now, 0)).toEqual([2, now, now]);
});
