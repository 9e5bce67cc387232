import * as v from 'valibot';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import type { Config } from '../../../config/config.ts';
import { bytes, counted, decimal, fields } from '../../../platform/terminal.ts';
import type { Store } from '../../../storage/storage.ts';
import { count, integer, number } from '../results/fields.ts';
import { method } from './method.ts';

interface Needs {
  readonly store: Pick<Store, 'replicas'>;
  readonly config: Pick<Config, 'storage'>;
  readonly clock: Clock;
}

export const storeCheck = method({
  summary: 'Read all stored responses and remove damaged ones',
  rights: 'operator',
  params: v.strictObject({
    timeoutMs: v.optional(integer(1, 86_400_000, 'Longest wait for the result, ms'), 3_600_000),
  }),
  result: v.object({
    replicas: count('Responses that were read'),
    bytes: count('Bytes that were read'),
    purged: count('Responses removed because they had been purged'),
    forbidden: count('Responses removed because the charter does not allow them on this PoP'),
    damaged: count('Responses removed because they were damaged; other PoPs provide them again'),
    diskBytes: count('Disk space that the store takes now'),
    diskBudget: count('Value of `storage.budget`'),
    tookMs: number('Duration, ms'),
  }),
  command: { section: 'pop', options: { timeoutMs: '--timeout <MS>' } },

  async run(_params, { store, config, clock }: Needs, { signal }) {
    const startedAt = clock.monotonic();
    const report = await store.replicas.scrubber.scrub({ readsBlobs: true, signal });
    const { diskBytes } = store.replicas.usage();
    const tookMs = clock.monotonic() - startedAt;
    return { ...report, diskBytes, diskBudget: config.storage.budget, tookMs };
  },

  print: (result) =>
    fields([
      [
        'read',
        `${counted(result.replicas, 'response')}, ${bytes(result.bytes)} in ${decimal(result.tookMs / 1000)} s`,
      ],
      ['removed', `${result.damaged} damaged, ${result.purged} purged, ${result.forbidden} not allowed here`],
      ['disk', `${bytes(result.diskBytes)} of ${bytes(result.diskBudget)}`],
    ]),
});
