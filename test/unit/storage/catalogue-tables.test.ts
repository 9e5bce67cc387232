import { expect, it } from 'vitest';
import { CatalogueTables, type TableRow } from '../../../actors/services/storage/tables.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import { StepClock } from '../../support/step-clock.ts';

function open() {
  const batches: string[][] = [];
  const batch = async (writes: { key: string }[]) => void batches.push(writes.map(({ key }) => key));
  return {
    batches,
    tables: new CatalogueTables({ table: () => ({ batch }) } as unknown as Database, new StepClock()),
  };
}
const row = (key: string, mayWait: boolean) =>
  ({ table: 'versions', key, value: undefined, mayWait }) as TableRow;

it('a version that outdates nothing waits for the next one that does, or for a flush', async () => {
  const { batches, tables } = open();
  await tables.write([row('a', true)]);
  expect(batches).toEqual([]);
  await tables.write([row('b', false)]);
  await tables.write([row('c', true)]);
  await tables.flush();
  expect(batches).toEqual([['a', 'b'], ['c']]);
});

it('no caller waits for ever for a database that hangs', async () => {
  const clock = new StepClock();
  const batch = () => new Promise(() => undefined);
  const tables = new CatalogueTables({ table: () => ({ batch }) } as unknown as Database, clock);
  const written = tables.write([row('a', false)]);
  await clock.advance(60_000);
  await expect(written).resolves.toBeUndefined();
});

it('such versions do not pile up', async () => {
  const { batches, tables } = open();
  for (let key = 0; key < 600; key++) await tables.write([row(`${key}`, true)]);
  expect(batches.map(({ length }) => length)).toEqual([256, 256]);
});
