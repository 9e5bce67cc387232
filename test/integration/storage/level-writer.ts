import * as v from 'valibot';
import { openLevel } from '../../../node/storage/level.ts';
import { recordTable } from '../../../node/storage/record-table.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

/** Writes synced records until it is killed, and reports each durable one to the parent process. */
const spec = recordTable(
  'learned',
  v.object({ id: v.number(), name: v.string(), at: v.map(v.string(), v.number()) }),
);
const database = await openLevel(process.argv[2] ?? '', { log: silentLog, metrics: new CountingMetrics() });
for (let id = 0; ; id += 1) {
  await database
    .table(spec)
    .put(`k${id}`, { id, name: `thing ${id}`, at: new Map([['x', id]]) }, { sync: true });
  process.send?.(id);
}
