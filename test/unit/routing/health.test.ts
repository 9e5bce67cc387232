import { expect, it } from 'vitest';
import type { PopId, SiteId } from '../../../protocol/core/ids.ts';
import { judgeHealth } from '../../../protocol/routing/health.ts';

/** Three PoPs have an address of each family, such as `a.` and `a:`. Returns those that DNS leaves out, and sites. */
function removed(closed: string, { drained = '', cutOff = '' } = {}): string {
  const pops = [...'abc'].map((name) => ({ id: name as PopId, addresses: [`${name}.`, `${name}:`] }));
  const probed = pops.flatMap(({ id, addresses }) =>
    addresses.map((one) => [id, one, !closed.includes(one)] as const),
  );
  const verdicts = judgeHealth(
    pops.map((pop) => ({
      ...pop,
      probed,
      isAvoided: pop.id === drained,
      origins: [['www' as SiteId, pop.id !== cutOff]],
    })),
  );
  return [...verdicts.values()].flatMap(({ addresses, sites }) => [...addresses, ...sites]).join(' ');
}

it('A fault of IPv6, or of a drained PoP, does not keep a failed PoP in DNS', () => {
  expect(removed('a: b. b:')).toBe('b. b:');
  expect(removed('a: b. b: c:')).toBe('b.');
  expect(removed('a. a: b. b:', { drained: 'a' })).toBe('b. b:');
  expect(removed('a:', { cutOff: 'b' })).toBe('a: www');
});

it('Health checks remove at most a third of the PoPs, and none if all fail', () => {
  expect(removed('a. a: b. b:', { cutOff: 'c' })).toBe('a. a:');
  expect(removed('a. a: b. b: c. c:')).toBe('');
});
