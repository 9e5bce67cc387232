import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { VoteGuard } from '../../../../actors/consensus/vote-guard.ts';
import { openDirectory } from '../../../../node/storage/disk.ts';
import { openLevel } from '../../../../node/storage/level.ts';
import { OwnVotes } from '../../../../protocol/consensus/agreement/votes.ts';
import type { TableSpec } from '../../../../protocol/core/ports/database.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';

const RECORDS: TableSpec<Uint8Array> = { name: 'agreement', encode: (b) => b, decode: (b) => b };
const KEY = '00c0ffee00c0ffee/own/own';
const votes = (height: number, seq: number) => Object.assign(new OwnVotes(height, 3), { seq }).encode();

it.each([
  ['the same votes', votes(7, 2), 7],
  ['votes that were never sent', votes(7, 3), 7],
  ['older votes', votes(7, 1), 8],
  ['no votes', undefined, 8],
])('A PoP that finds %s after a restart continues at a safe height', async (_what, found, height) => {
  const directory = mkdtempSync(join(tmpdir(), 'presage-votes-'));
  const database = await openLevel(join(directory, 'db'), { log: silentLog, metrics: new CountingMetrics() });
  const guard = await VoteGuard.open(await openDirectory(join(directory, 'witness')), silentLog);
  onTestFinished(async () => {
    await Promise.all([database.close(), guard.close()]);
    rmSync(directory, { recursive: true });
  });
  const table = guard.around(database).table(RECORDS);
  await table.put(KEY, votes(7, 2));
  await (found ? database.table(RECORDS).put(KEY, found) : database.table(RECORDS).del(KEY));
  const rows: [string, number][] = [];
  for await (const [key, value] of table.entries()) rows.push([key, OwnVotes.decode(value).height]);
  expect(rows).toEqual([[KEY, height]]);
});
