import * as v from 'valibot';
import { percent, table } from '../../../platform/terminal.ts';
import { boolean, count, list, number } from './fields.ts';

export const httpThreads = list(
  v.object({
    running: boolean('False while the thread is being replaced'),
    connections: count('Open connections'),
    hits: count('Requests that the thread answered itself'),
    relayed: count('Requests that it passed to the main thread'),
    restarts: count('Times that it died and was replaced'),
    busy: number('Share of time that it has been busy lately, 0 … 1'),
  }),
  'Threads for client connections; empty if the main thread serves them',
);

export const httpThreadsTable = (threads: v.InferOutput<typeof httpThreads>): string =>
  table(
    ['HTTP thread', '>busy', '>connections', '>hits', '>relayed', '>restarts'],
    threads.map(({ running, busy, connections, hits, relayed, restarts }, at) => [
      at,
      running ? percent(busy) : 'down',
      connections,
      hits,
      relayed,
      restarts,
    ]),
  );
