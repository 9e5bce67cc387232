import * as v from 'valibot';
import type { WarmerStatus } from '../../../../actors/replication/warming/warmer.ts';
import type { WarmingProgress } from '../../../../actors/replication/warming/warming.ts';
import { bytes, counted, span } from '../../../platform/terminal.ts';
import { choice, count, instant, list, nullable, text } from './fields.ts';

const progress = {
  files: count('Responses that were chosen'),
  doneFiles: count('Those of them that are stored or were given up'),
  bytes: count('Size of the chosen responses, bytes'),
  doneBytes: count('Size of those that are done, bytes'),
};

/** The warming of a PoP in `status`. */
export const warming = v.object({
  join: v.pipe(
    nullable(
      v.object({
        state: choice(
          ['learning', 'copying', 'done'],
          'Whether the PoP asks its peers for the demand, or replicates',
        ),
        ...progress,
        clientsAt: nullable(instant('When DNS sends clients at the latest; null if it does already')),
      }),
    ),
    v.description('The filling of a new PoP; null after a restart, and if the peers knew no demand'),
  ),
  purges: list(
    v.object({
      site: text('Id of the site'),
      ...progress,
      pausedMs: count('Time until the next request to an origin that has failed or was slow, ms'),
    }),
    'Sites whose purged responses are being fetched again',
  ),
});
type Warming = v.InferOutput<typeof warming>;

export const warmingOf = ({ join, purges }: WarmerStatus): Warming => ({
  join: join ? { ...join, clientsAt: join.clientsAt ?? null } : null,
  purges: [...purges],
});

const done = (one: WarmingProgress): string =>
  `${one.doneFiles} of ${counted(one.files, 'file')}, ${bytes(one.doneBytes)} of ${bytes(one.bytes)}`;

/** Returns a row for each warming in progress. */
export function warmingRows({ join, purges }: Warming, now: number): [name: string, value: string][] {
  const lines = purges.map((one) => {
    const pause = one.pausedMs > 0 ? `; the origin is slow or fails, next try in ${span(one.pausedMs)}` : '';
    return `site ${one.site} after a purge: ${done(one)}${pause}`;
  });
  if (join && join.state !== 'done') {
    const state = join.state === 'learning' ? 'learning the demand of the cluster' : done(join);
    const clients =
      join.clientsAt === null ? '' : `; DNS sends clients in ${span(join.clientsAt - now)} at the latest`;
    lines.unshift(`new PoP: ${state}${clients}`);
  }
  return lines.map((line) => ['warming', line]);
}
