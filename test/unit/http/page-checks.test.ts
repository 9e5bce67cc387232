import { expect, it } from 'vitest';
import { Schedule } from '../../../protocol/admin/checks/schedule.ts';

it('checks one hit of a page in a hundred, and the first with each trait, however many parts it has', () => {
  const schedule = new Schedule();
  const checked: number[] = [];
  for (let hit = 1; hit <= 300; hit++) {
    schedule.earn(50);
    schedule.earn(1, true);
    const [kinds, page] = [[`pattern ${hit}`], { traits: hit >= 150 ? ['cookie plan'] : [] }];
    if (!schedule.isDue(kinds, 'network', false, page)) continue;
    schedule.checked(kinds, false, page);
    checked.push(hit);
  }
  expect(checked).toEqual([100, 150, 200, 300]);
});
