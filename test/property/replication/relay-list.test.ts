import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { PopId } from '../../../protocol/core/ids.ts';
import { SLICE_BYTES as MIB } from '../../../protocol/core/slices.ts';
import { Member, RelayList } from '../../../protocol/replication/relay-list.ts';

function listOf(count: number, size: number, isUrgent = false) {
  const list = new RelayList();
  const members = Array.from(
    { length: count },
    (_, pop) => new Member(`${pop}` as PopId, { start: 0, end: size }, () => undefined),
  );
  for (const member of members) list.join(member, 0, isUrgent);
  return { list, members };
}
const depthOf = ({ source }: Member): number => (source ? 1 + depthOf(source) : 1);

/** Runs a list over links of these rates, MiB/s, and returns when each child has the file, s. The parent has 10. */
function race(links: readonly { up: number; down: number; slowMs?: number }[], mib: number) {
  const { list, members } = listOf(links.length, mib * MIB);
  const positions = new Map(members.map((member) => [member, 0]));
  const seconds = new Map<Member, number>();
  let trials = 0;
  for (let ms = 100; seconds.size < members.length && ms < 3_600_000; ms += 100)
    for (const [at, member] of members.entries()) {
      if (seconds.has(member)) continue;
      const { source } = member;
      const readers = members.filter((one) => !seconds.has(one) && one.source === source);
      const up = source ? links[Number(source.pop)]!.up : 10;
      const unused = (one: Member) => Math.min(links[Number(one.pop)]!.down, up / readers.length);
      const left = readers.reduce((rest, one) => rest - (one === member ? 0 : unused(one)), up);
      const { down, slowMs = 0 } = links[at]!;
      const step = (Math.min(left, ms < slowMs ? 1 : down) * MIB) / 10;
      const position = Math.min(positions.get(member)! + step, source ? positions.get(source)! : mib * MIB);
      positions.set(member, position);
      list.progress(member, { position, waitedMs: ms });
      if (member.source !== source) trials += 1;
      if (position < mib * MIB) continue;
      list.leave(member, true, ms);
      seconds.set(member, ms / 1000);
    }
  return { seconds: members.map((member) => seconds.get(member) ?? Number.POSITIVE_INFINITY), trials };
}
const FAST = { up: 10, down: 10 };

describe('A list of relays', () => {
  it('is a chain for a long file, and a tree for many PoPs', () => {
    expect(listOf(4, 64 * MIB).members.map(depthOf)).toEqual([1, 2, 3, 4]);
    const { members } = listOf(30, 16 * MIB);
    expect(Math.max(...members.map(depthOf))).toBeLessThan(8);
    expect(members.filter(({ source }) => !source).length).toBeLessThan(4);
  });

  it('lets the parent send a short file to the first clients that wait', () => {
    expect(listOf(6, 16 * MIB, true).members.map(depthOf)).toEqual([1, 1, 1, 1, 2, 2]);
    expect(listOf(4, 64 * MIB, true).members.map(depthOf)).toEqual([1, 2, 3, 4]);
  });

  it('makes no trial in a short transfer between equal PoPs', () => {
    expect(race([FAST, FAST, FAST, FAST], 64).trials).toBe(0);
  });

  it('makes no trial while a long path finds its speed', () => {
    expect(race([FAST, FAST, { ...FAST, slowMs: 4_500 }, FAST], 64).trials).toBe(0);
  });

  it('lets no thin link slow the others for long', () => {
    const thin = fc.constantFrom(
      { up: 1, down: 1 },
      { up: 1, down: 10 },
      { up: 10, down: 1 },
      { up: 0, down: 10 },
    );
    fc.assert(
      fc.property(fc.integer({ min: 2, max: 8 }), fc.nat(), thin, (count, place, link) => {
        const links = Array.from({ length: count }, (_, at) => (at === place % count ? link : FAST));
        const { seconds } = race(links, 512);
        // The file takes 51 s on a fast link, and 512 s on a thin one. A PoP with a thin uplink costs its source a second copy.
        expect(Math.max(...seconds.filter((_, at) => links[at] === FAST))).toBeLessThan(
          link.down < 10 ? 80 : 115,
        );
      }),
      { numRuns: 30 },
    );
  });

  it('names only PoPs that have joined earlier, whatever the children report', () => {
    const step = fc.record({
      kind: fc.constantFrom('join', 'join', 'progress', 'progress', 'progress', 'left', 'finish', 'fail'),
      who: fc.nat(40),
      mib: fc.nat(300),
      ms: fc.nat(20_000),
    });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 200, size: 'max' }), (steps) => {
        const [list, order, open] = [new RelayList(), [] as PopId[], [] as Member[]];
        for (const [now, { kind, who, mib, ms }] of steps.entries()) {
          const member = open[who % open.length];
          if (kind === 'join') {
            const pop = `${who % 6}` as PopId;
            if (!order.includes(pop)) order.push(pop);
            open.push(new Member(pop, { start: (mib % 3) * 4 * MIB, end: 300 * MIB }, () => undefined));
            list.join(open.at(-1)!, now * 1000);
          } else if (!member) continue;
          else if (kind === 'progress')
            list.progress(member, { position: mib * MIB, waitedMs: now * 2000 + ms });
          else if (kind === 'left') list.left(member, member.source?.pop ?? member.pop);
          else list.leave(open.splice(open.indexOf(member), 1)[0]!, kind === 'finish', now * 1000);
          for (const { pop, source } of open)
            expect(source ? order.indexOf(source.pop) : -1).toBeLessThan(order.indexOf(pop));
        }
      }),
    );
  });
});
