import type { LogEntry } from '../../../node/ingest/logs/formats/entry.ts';
import { readLogFile } from '../../../node/ingest/logs/log-reader.ts';
import { type File, HOST } from '../race/loads/load.ts';
import { POPS } from '../race/worlds.ts';

const FILES_MIN = 200;
/** Share of their files that two jobs of one project have in common, at least. */
const COMMON_MIN = 0.9;
/** See `File.size`. */
const SIZE_MAX = 16 << 20;

/** The paths of two jobs of one project, in the order of their requests. */
export interface Project {
  readonly first: readonly string[];
  readonly second: readonly string[];
}

export interface Jobs {
  readonly files: ReadonlyMap<string, File>;
  /** One for each PoP, the longest first. */
  readonly projects: readonly Project[];
}

const areAlike = (a: readonly string[], b: readonly string[]): boolean =>
  a.length + b.length - new Set([...a, ...b]).size >= COMMON_MIN * Math.max(a.length, b.length);

/** Finds the shortest builds that a log has twice, and cuts them to `length` files. Each client of the log is a job. */
export async function readJobs(log: string, length: number): Promise<Jobs> {
  const entries: LogEntry[] = [];
  for await (const batch of readLogFile(log, { host: HOST }))
    entries.push(...batch.filter(({ status, bytes }) => status === 200 && bytes > 0));
  const jobs = [...Map.groupBy(entries, ({ client }) => client).values()]
    .map((job) => [...new Set(job.map(({ url }) => url))])
    .filter((job) => job.length >= FILES_MIN);
  const repeated = jobs.flatMap((job) => {
    const [first, second] = jobs.filter((other) => areAlike(job, other));
    return first === job && second ? { first, second } : [];
  });
  if (repeated.length < POPS)
    throw new Error(
      `${log} has ${repeated.length} repeated jobs of ${FILES_MIN} files, but ${POPS} are needed`,
    );
  return {
    files: new Map(entries.map(({ url, bytes }) => [url, { size: Math.min(SIZE_MAX, bytes) }])),
    projects: repeated
      .sort((a, b) => b.second.length - a.second.length)
      .slice(-POPS)
      .map(({ first, second }) => ({ first: first.slice(0, length), second: second.slice(0, length) })),
  };
}
