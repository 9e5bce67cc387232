import { expect, it, onTestFinished } from 'vitest';
import { PurgeLog } from '../../../actors/invalidation/purge-log.ts';
import { openLevel } from '../../../node/storage/level.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { Receipts } from '../../../protocol/purge/notices/receipts.ts';
import { scratch } from '../../e2e/daemon.ts';
import { realClock as clock } from '../../support/edge-under-test.ts';
import { CountingMetrics, silentLog as log } from '../../support/step-clock.ts';

const PEER = `12D3KooW${'a'.repeat(44)}` as PopId;

it('keeps purges and late acknowledgments across a restart, for seven days', async () => {
  const database = await openLevel(scratch(onTestFinished), { log, metrics: new CountingMetrics() });
  onTestFinished(() => database.close());
  const open = (receipts: Receipts) =>
    PurgeLog.open({ database, receipts, clock, log, roster: () => [PEER] });
  const purge = (target: string, daysAgo: number) =>
    ({
      at: clock.now() - daysAgo * 86_400_000,
      kind: 'tag',
      target,
      site: null,
      soft: false,
      by: 'operator',
    }) as const;
  const receipts = new Receipts();
  const before = await open(receipts);
  await before.add([{ ...purge('expired', 8), seqs: [1] }]);
  await before.add([{ ...purge('reconciled', 6), seqs: [2] }]);
  receipts.reconciled.set(PEER, 2);
  await before.save();

  const after = await open(new Receipts());
  await after.add([{ ...purge('new', 0), seqs: [3] }]);
  expect(await after.list({ limit: 10, site: null, before: null })).toMatchObject([
    { target: 'new', receipts: [{ acknowledged: false }] },
    { target: 'reconciled', receipts: [{ acknowledged: true, afterMs: null }] },
  ]);
});
