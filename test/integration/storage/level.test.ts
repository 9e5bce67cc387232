import { execFileSync, fork } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import * as v from 'valibot';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { openLevel } from '../../../node/storage/level.ts';
import { recordTable } from '../../../node/storage/record-table.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { onLinux } from '../../support/system.ts';

const spec = recordTable(
  'learned',
  v.object({ id: v.number(), name: v.string(), at: v.map(v.string(), v.number()) }),
);
const thing = (id: number) => ({ id, name: `thing ${id}`, at: new Map([['x', id]]) });

describe('LevelDB database', () => {
  let directory: string;
  let metrics: CountingMetrics;
  const open = () => openLevel(directory, { log: silentLog, metrics });
  beforeEach(() => {
    directory = join(mkdtempSync(join(tmpdir(), 'presage-level-')), 'db');
    metrics = new CountingMetrics();
  });
  afterEach(() => rmSync(join(directory, '..'), { recursive: true }));

  it('keeps records with maps', async () => {
    const database = await open();
    await database.table(spec).put('a', thing(1), { sync: true });
    expect(await database.table(spec).get('a')).toEqual(thing(1));
    await database.close();
  });

  it('keeps the order of writes while one hangs, confirms none early, and ends its reads', async ({
    onTestFinished,
  }) => {
    const database = await open();
    const table = database.table(spec);
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    onTestFinished(() => void vi.useRealTimers().restoreAllMocks());
    const disk = Promise.withResolvers<void>();
    const level = Level.prototype as unknown as Record<'_batch' | '_getMany', (...all: unknown[]) => unknown>;
    const [batches] = (['_batch', '_getMany'] as const).map((name) => {
      const real = level[name];
      return vi.spyOn(level, name).mockImplementationOnce(function (this: unknown, ...all) {
        return disk.promise.then(() => real.apply(this, all));
      });
    });
    const confirmed: number[] = [];
    const put = (id: number) => table.put('a', thing(id), { sync: true }).then(() => confirmed.push(id));
    const read = table.get('a').catch((error: unknown) => error);
    const writes = [put(1)];
    await vi.advanceTimersByTimeAsync(60_000);
    writes.push(put(2), put(3));
    await expect(table.put('b', thing(0))).rejects.toMatchObject({ code: 'STORE_IO' });
    expect(await read).toMatchObject({ code: 'STORE_IO' });
    expect([confirmed, database.writeFailure]).toEqual([[], 'STORE_IO']);
    disk.resolve();
    await Promise.all(writes);
    expect(batches).toHaveBeenCalledTimes(2);
    await expect.poll(() => table.get('a')).toEqual(thing(3));
    expect(database.writeFailure).toBeUndefined();
    await database.close();
  });

  it('gives each of many concurrent reads its own record', async () => {
    const database = await open();
    const table = database.table(spec);
    const things = Array.from({ length: 600 }, (_, id) => (id % 7 ? thing(id) : undefined));
    await Promise.all(things.map((one, id) => one && table.put(`${id}`, one)));
    expect(await Promise.all(things.map((_, id) => table.get(`${id}`)))).toEqual(things);
    await database.close();
  });

  it('refuses a directory that is in use', async () => {
    const database = await open();
    await expect(open()).rejects.toMatchObject({ code: 'STORE_LOCKED' });
    await database.close();
  });

  it('throws STORE_IO if its path leads through a file', async () => {
    writeFileSync(join(directory, '..', 'file'), '');
    const path = join(directory, '..', 'file', 'db');
    await expect(openLevel(path, { log: silentLog, metrics })).rejects.toMatchObject({ code: 'STORE_IO' });
  });

  it('quarantines modified, truncated and swapped records', async () => {
    let database = await open();
    await database.table(spec).batch(
      Array.from({ length: 40 }, (_, id) => ({
        type: 'put' as const,
        key: `k${String(id).padStart(2, '0')}`,
        value: thing(id),
      })),
    );
    await database.close();
    const raw = new Level<string, Uint8Array>(directory, { valueEncoding: 'view' });
    const damaged = new Set<string>();
    let at = 0;
    for await (const [key, value] of raw.iterator()) {
      at += 1;
      if (at % 2 === 0) continue;
      damaged.add(key);
      const copy = Buffer.from(value);
      if (at % 8 === 1) copy.writeUInt8(copy[at % copy.length]! ^ 0x41, at % copy.length);
      await raw.put(
        key,
        at % 8 === 3 ? copy.subarray(0, at % copy.length) : at % 8 === 5 ? Buffer.alloc(0) : copy,
      );
      // A valid record under the wrong key must count as damaged too.
      if (at % 8 === 7) await raw.put(key, (await raw.get('0bk01')) ?? copy);
    }
    await raw.close();

    database = await open();
    const left: string[] = [];
    for await (const [key] of database.table(spec).entries()) left.push(key);
    expect(left).toHaveLength(40 - damaged.size);
    expect(metrics.counts.get('errors_total STORE_CORRUPT')).toBe(damaged.size);
    await database.close();
    const again = new Level<string, Uint8Array>(directory, { valueEncoding: 'view' });
    expect((await again.keys({ gte: 'ff' }).all()).map((key) => key.slice(2))).toEqual([...damaged].sort());
    await again.close();
  });

  it.each(['CURRENT', 'MANIFEST'])('repairs a damaged %s and keeps the records', async (part) => {
    let database = await open();
    for (let id = 0; id < 50; id += 1)
      await database.table(spec).put(`k${id}`, thing(id), { sync: id === 49 });
    await database.close();
    const name = readdirSync(directory).find((file) => file.startsWith(part)) ?? part;
    writeFileSync(join(directory, name), 'garbage');
    database = await open();
    expect(await database.table(spec).get('k42')).toEqual(thing(42));
    expect(metrics.counts.get('errors_total STORE_CORRUPT')).toBe(1);
    await database.close();
  });

  it.each([
    ['a block', 0.3, 2_500],
    ['the filter', 0.975, 3_000],
    ['the footer', 1, 0],
  ])(
    'opens with 200 wrong bytes in %s of a table, and keeps the other records',
    async (_part, place, least) => {
      let database = await open();
      const writes = Array.from({ length: 3_000 }, (_, id) => ({
        type: 'put' as const,
        key: `k${id}`,
        value: thing(id),
      }));
      await database.table(spec).batch(writes);
      await database.close();
      // Opening turns the log into a table.
      await (await open()).close();
      const path = join(directory, readdirSync(directory).find((name) => name.endsWith('.ldb')) ?? '');
      const table = readFileSync(path);
      const end = Math.floor(place * table.length);
      writeFileSync(path, table.fill(0xa5, end - 200, end));
      for (const isFirst of [true, false]) {
        database = await open();
        let count = 0;
        for await (const [key, value] of database.table(spec).entries())
          count += Number(key === `k${value.id}`);
        const found = await Promise.all(writes.map(({ key }) => database.table(spec).get(key)));
        expect(count).toBeGreaterThanOrEqual(least);
        expect([found.filter(Boolean).length, database.wasRepaired]).toEqual([
          count,
          isFirst && least < 3_000,
        ]);
        await database.table(spec).del('none', { sync: true });
        await database.close();
      }
    },
  );

  // Opening writes the log into a table with the next free number, which the unfinished table may have.
  it.each([4, 5, 6, 7])('keeps all records if a crash has left table %i unfinished', async (number) => {
    let database = await open();
    await database.table(spec).put('a', thing(1), { sync: true });
    await database.close();
    writeFileSync(join(directory, `00000${number}.ldb`), Buffer.alloc(5_000, 0xa5));
    database = await open();
    const found = await database.table(spec).get('a');
    await database.close();
    expect([found, database.wasRepaired]).toEqual([thing(1), false]);
  });

  it.each(['CURRENT', 'MANIFEST'])('keeps the records if %s is missing', async (part) => {
    let database = await open();
    await database.table(spec).put('a', thing(1), { sync: true });
    await database.close();
    await (await open()).close();
    rmSync(join(directory, readdirSync(directory).find((file) => file.startsWith(part)) ?? part));
    database = await open();
    expect(await database.table(spec).get('a')).toEqual(thing(1));
    await database.close();
  });

  it('keeps all synced writes when it is killed', async () => {
    const child = fork(new URL('./level-writer.ts', import.meta.url), [directory], {
      stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
    });
    let acknowledged = -1;
    await new Promise<void>((resolve) => {
      child.on('message', (id) => {
        acknowledged = Number(id);
        if (acknowledged >= 200) child.kill('SIGKILL');
      });
      child.on('close', () => resolve());
    });
    const database = await open();
    for (let id = 0; id <= acknowledged; id += 1)
      expect(await database.table(spec).get(`k${id}`)).toEqual(thing(id));
    await database.close();
    expect(readFileSync(join(directory, 'CURRENT'), 'utf8')).toMatch(/^MANIFEST/);
  });

  it.runIf(onLinux('prlimit'))(
    'allows only reads while the disk is full, and recovers when space is freed',
    async () => {
      // A file size limit simulates the full disk, because it needs neither a mount nor privileges.
      const child = fork(new URL('./level-filler.ts', import.meta.url), [directory], {
        execPath: '/bin/sh',
        execArgv: ['-c', 'ulimit -S -f 512; exec "$0" "$@"', process.execPath],
      });
      const reports: Record<string, unknown>[] = [];
      child.on('message', (report: Record<string, unknown>) => {
        reports.push(report);
        if (reports.length > 1) return;
        execFileSync('prlimit', ['--pid', String(child.pid), '--fsize=unlimited']);
        child.send('there is room');
      });
      expect(await new Promise((resolve) => child.on('close', resolve))).toBe(0);
      expect(reports).toMatchObject([{ code: 'STORE_FULL', readable: true }, { readable: true }]);
      expect(reports[1]?.lines).toEqual([
        'the database cannot be written; reads continue',
        'the database can be written again',
      ]);
      const stored = Number(reports[0]?.stored);
      const database = await open();
      const blocks = database.table({
        name: 'learned',
        encode: (b: Uint8Array) => b,
        decode: (b) => b,
      });
      for (let id = 0; id < stored; id += 1) expect((await blocks.get(`k${id}`))?.[0]).toBe(id % 251);
      expect(await blocks.get('again')).toHaveLength(4096);
      await database.close();
    },
  );
});
