import * as v from 'valibot';
import type { WatchState } from '../../../../actors/services/indexes/watcher.ts';
import type { Actors } from '../../../../actors/supervision/actors.ts';
import { instant as formatInstant, table } from '../../../platform/terminal.ts';
import { count, instant, limit, list, nullable, text } from '../results/fields.ts';
import { popName } from '../results/names.ts';
import { ASK_MS, method } from './method.ts';

type Needs = Parameters<typeof popName>[0] & { readonly actors: Pick<Actors, 'watcher'> };

const row = v.object({
  index: text('Canonical key'),
  site: text('Site'),
  folder: v.optional(text('Path of its folder, if it is in one')),
  home: nullable(text('Name of the PoP that checks it')),
  usedAt: nullable(instant('When a client used it, to the hour; null if none has')),
  changedAt: nullable(instant('When its last version was read; null if this PoP has none')),
  checkedAt: nullable(instant('Last check by this PoP; null if there was none')),
  newFiles: count('New files that this PoP has found in it since its start'),
  failure: nullable(text('Why that check failed, or which files of the index it had to leave out')),
});

export const watched = method({
  summary: 'List the indexes that are watched for new files',
  rights: 'read',
  params: v.strictObject({ limit: limit(50) }),
  result: v.object({
    indexes: list(row, 'The indexes that this PoP knows: failures first, then by their last change'),
    total: count('Their number, without the limit'),
  }),
  command: { section: 'content', options: { limit: '--limit <N>' } },

  async run({ limit: most }, daemon: Needs) {
    const all = await daemon.actors.watcher.ask<WatchState[]>((reply) => ({ type: 'list', reply }), ASK_MS);
    all.sort((a, b) => Number(!a.failure) - Number(!b.failure) || b.readAt - a.readAt);
    const indexes = all
      .slice(0, most)
      .map(({ watch, site, folder, home, readAt, checkedAt, published, failure }) => ({
        index: watch.key,
        site,
        ...(folder && { folder }),
        home: home === undefined ? null : popName(daemon, home),
        usedAt: watch.usedAt || null,
        changedAt: readAt || null,
        checkedAt: checkedAt || null,
        newFiles: published,
        failure: failure?.message ?? null,
      }));
    return { indexes, total: all.length };
  },

  print({ indexes, total }) {
    if (total === 0)
      return 'This PoP knows no watched index. Name some in `watch` of a site, or use a preset.';
    const hasFolders = indexes.some(({ folder }) => folder);
    const rows = indexes.map(({ index, folder = null, home, changedAt, checkedAt, newFiles, failure }) => [
      index,
      ...(hasFolders ? [folder] : []),
      home,
      formatInstant(changedAt),
      formatInstant(checkedAt),
      newFiles,
      failure,
    ]);
    const lines = table(
      [
        'index',
        ...(hasFolders ? ['folder'] : []),
        'checked by',
        'changed',
        'checked here',
        'new files',
        'failure',
      ],
      rows,
    );
    return [
      lines,
      total > rows.length && `and ${total - rows.length} more`,
      indexes.some(({ checkedAt }) => checkedAt === null) &&
        'Only the PoP that checks an index shows its failure.',
    ]
      .filter((line) => line !== false)
      .join('\n');
  },
});
