import { join } from 'node:path';
import { type Daemon, http } from '../e2e/daemon.ts';

/** Parses the text format of Prometheus. The keys are the series as written, without the prefix `presage_`. */
export const parseMetrics = (text: string): Map<string, number> =>
  new Map(
    [...text.matchAll(/^presage_(.+) (\S+)$/gm)].map(([, series = '', value]) => [series, Number(value)]),
  );

export const scrape = async ({ dataDir }: Daemon): Promise<string> =>
  (await http({ socketPath: join(dataDir, 'rpc.sock'), path: '/metrics' })).text;
