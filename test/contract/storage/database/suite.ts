import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { PresageError } from '../../../../protocol/core/errors.ts';
import {
  type Database,
  TABLES,
  type TableName,
  type TableSpec,
} from '../../../../protocol/core/ports/database.ts';

/** A database that can be closed and opened again. */
export interface DatabaseUnderTest {
  open(): Promise<Database>;
  dispose(): Promise<void>;
}

const text = (name: TableName): TableSpec<string> => ({
  name,
  encode: (value) => Buffer.from(value),
  decode: (bytes) => {
    const value = Buffer.from(bytes).toString();
    if (value.startsWith('damaged')) throw new PresageError('STORE_CORRUPT');
    return value;
  },
});

/** Declares the tests that every implementation of the `Database` port must pass. */
export function describeDatabase(name: string, create: () => Promise<DatabaseUnderTest>): void {
  describe(`Database contract: ${name}`, () => {
    let subject: DatabaseUnderTest;
    let database: Database;
    beforeEach(async () => {
      subject = await create();
      database = await subject.open();
    });
    afterEach(async () => {
      await database.close();
      await subject.dispose();
    });
    const collect = async (
      table: ReturnType<Database['table']>,
      range?: { gte?: string; lt?: string; reverse?: boolean; limit?: number },
    ) => {
      const found: [string, unknown][] = [];
      for await (const entry of table.entries(range)) found.push(entry);
      return found;
    };

    it('returns stored values, and undefined for missing or deleted keys', async () => {
      const table = database.table(text('learned'));
      await table.put('k', 'v', { sync: true });
      expect(await table.get('k')).toBe('v');
      expect(await table.get('other')).toBeUndefined();
      await table.del('k');
      expect(await table.get('k')).toBeUndefined();
      await table.del('k');
    });

    it('keeps records after it is reopened', async () => {
      await database.table(text('learned')).put('k', 'v');
      await database.close();
      database = await subject.open();
      expect(await database.table(text('learned')).get('k')).toBe('v');
    });

    it('keeps tables apart', async () => {
      const tables = (Object.keys(TABLES) as TableName[]).map((name) => database.table(text(name)));
      for (const table of tables) await table.put('k', table.name);
      for (const table of tables) expect(await collect(table)).toEqual([['k', table.name]]);
    });

    it('iterates in byte order within gte and lt, both ways, up to a limit', async () => {
      const table = database.table(text('learned'));
      const keys = ['', 'a', 'aa', 'b', 'ä', '中', '\u{1f600}'];
      await table.batch([...keys].reverse().map((key) => ({ type: 'put', key, value: key })));
      const order = async (range?: Parameters<typeof collect>[1]) =>
        (await collect(table, range)).map(([key]) => key);
      expect(await order()).toEqual(keys);
      expect(await order({ gte: 'a', lt: 'b' })).toEqual(['a', 'aa']);
      expect(await order({ reverse: true, limit: 2 })).toEqual(['\u{1f600}', '中']);
      expect(await order({ lt: 'aa', reverse: true })).toEqual(['a', '']);
      expect(await order({ limit: 0 })).toEqual([]);
    });

    it('iterates beyond one batch of records, and supports an early exit', async () => {
      const table = database.table(text('learned'));
      await table.batch(Array.from({ length: 700 }, (_, i) => ({ type: 'put', key: `k${i}`, value: 'v' })));
      expect(await collect(table)).toHaveLength(700);
      for await (const [key] of table.entries()) {
        expect(key).toBe('k0');
        break;
      }
    });

    it('applies all writes of a batch in order', async () => {
      const table = database.table(text('learned'));
      await table.put('gone', 'x');
      await table.batch([
        { type: 'put', key: 'k', value: 'first' },
        { type: 'put', key: 'k', value: 'second' },
        { type: 'del', key: 'gone' },
      ]);
      expect(await collect(table)).toEqual([['k', 'second']]);
    });

    it('treats a damaged record as absent until it is overwritten', async () => {
      const table = database.table(text('learned'));
      await table.batch([
        { type: 'put', key: 'a', value: 'fine' },
        { type: 'put', key: 'b', value: 'damaged' },
        { type: 'put', key: 'c', value: 'fine' },
      ]);
      expect(await collect(table, { limit: 2 })).toEqual([
        ['a', 'fine'],
        ['c', 'fine'],
      ]);
      expect(await table.get('b')).toBeUndefined();
      await table.put('b', 'new');
      expect(await table.get('b')).toBe('new');
    });

    it('handles concurrent writes and reads', async () => {
      const table = database.table(text('learned'));
      await Promise.all(
        Array.from({ length: 200 }, async (_, i) => {
          await table.put(`k${i}`, `v${i}`, { sync: i % 2 === 0 });
          expect(await table.get(`k${i}`)).toBe(`v${i}`);
        }),
      );
      expect(await collect(table)).toHaveLength(200);
    });

    it('refuses reads and writes after closing', async () => {
      const table = database.table(text('learned'));
      await database.close();
      await expect(table.get('k')).rejects.toMatchObject({ code: 'CANCELLED' });
      await expect(table.put('k', 'v')).rejects.toMatchObject({ code: 'CANCELLED' });
    });
  });
}
