import { expect, it } from 'vitest';
import { kindOfPath } from '../../../protocol/demand/summary.ts';

it.each(['constructor', '__proto__'])('the extension .%s is of no special kind', (extension) => {
  expect(kindOfPath(`/a.${extension}`)).toBe(kindOfPath('/a.unknown'));
});
