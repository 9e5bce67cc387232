import { expect, it } from 'vitest';
import { isLater, issueMembers, verifyMembers } from '../../../../protocol/cluster/membership/members.ts';
import {
  type KnownPop,
  nextMembers,
  type Succession,
} from '../../../../protocol/cluster/membership/succession.ts';
import { channelOf } from '../../../../protocol/consensus/agreement/channel.ts';
import { CLUSTER, GENESIS, OPERATOR_KEY, popOf } from '../../../sim/cluster/operator.ts';

const NOW = popOf(0).certificate.notBefore + 1;
const pop = (index: number, isRunning: boolean, changes = {}): KnownPop => ({
  ...popOf(index),
  certificate: { ...popOf(index).certificate, ...changes },
  isRunning,
});
const next = (pops: readonly KnownPop[], more: Partial<Succession> = {}) =>
  nextMembers({ previous: undefined, retiring: [], now: NOW, pops, ...more });
const signed = (draft: ReturnType<typeof next>) =>
  verifyMembers(issueMembers(draft, GENESIS, OPERATOR_KEY), CLUSTER.operatorKey, GENESIS);
const names = (pops: readonly KnownPop[]) => next(pops).members.map(({ certificate }) => certificate.name);

it('a generation starts with the PoPs that can decide', () => {
  expect(names([pop(0, false), pop(1, true), pop(2, true, { expiry: NOW })])).toEqual(['pop-1']);
  expect(names([pop(0, false), pop(1, false)])).toEqual(['pop-0', 'pop-1']);
  expect(names([pop(0, true, { expiry: NOW }), pop(1, true, { expiry: NOW })])).toEqual(['pop-0']);
});

it('a list keeps the retired PoPs, adds a silent key that has lost its name, and leaves one PoP', () => {
  const pops = [pop(0, true), pop(1, true)];
  const previous = signed(next(pops, { retiring: [popOf(1).certificate] }));
  const list = signed(next([...pops, pop(2, false, { name: 'pop-0' })], { previous }));
  expect(list.retired.map((one) => one.pop)).toEqual([1, 2].map((index) => popOf(index).certificate.pop));
  expect(isLater(list.generation, previous.generation)).toBe(true);
  expect(() => next(pops, { previous, retiring: [popOf(0).certificate] })).toThrow('no PoP left');
});

it('two lists with one number are ordered, and their votes do not mix', () => {
  const [one, other] = [signed(next([pop(0, true)])).generation, signed(next([pop(1, true)])).generation];
  expect(isLater(one, other)).not.toBe(isLater(other, one));
  const vote = channelOf(one.id).wrap(Uint8Array.of(3));
  expect([one, other].map(({ id }) => channelOf(id).unwrap(vote))).toEqual([Uint8Array.of(3), undefined]);
});

it('a forged list is refused', () => {
  const list = issueMembers(next([pop(0, true)]), GENESIS, popOf(0).key);
  expect(() => verifyMembers(list, CLUSTER.operatorKey, GENESIS)).toThrow('invalid signature');
});
