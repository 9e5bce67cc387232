import * as v from 'valibot';
import { SAVED_NETWORK } from '../../../forecasting/training/trainer.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { readAccuracyRow1 } from '../../../protocol/core/legacy/accuracy-row.ts';
import { readHistoryRow1 } from '../../../protocol/core/legacy/history-row.ts';
import { readNeuralNetwork1 } from '../../../protocol/core/legacy/neural-network.ts';
import { ACCURACY, HISTORY, LEARNED, NEURAL_NETWORK } from '../../storage/storage.ts';
import { type Migration, rawTable, rewrite } from './migration.ts';

/** The row `foresight` also has the state of models that no longer exist. */
const FORESIGHT = v.object({ signals: v.array(v.unknown()) });

/** Converts the demand history of the first release, and what was learned from it. */
export async function migrateDemand({ database, log }: Migration): Promise<void> {
  log.info('migrating the demand history');
  const history = database.table(HISTORY);
  await rewrite(history, history, readHistoryRow1);
  await rewrite(rawTable(database, 'accuracy'), database.table(ACCURACY), (bytes) =>
    attempt(() => readAccuracyRow1(bytes)),
  );
  const learned = database.table(LEARNED);
  const network = readNeuralNetwork1(await learned.get('network'));
  if (v.is(SAVED_NETWORK, network)) await database.table(NEURAL_NETWORK).put('network', network);
  const foresight = await learned.get('foresight');
  if (v.is(FORESIGHT, foresight)) await learned.put('signals', foresight.signals);
  await learned.batch(['network', 'foresight'].map((key) => ({ type: 'del', key })));
}
