import { existsSync } from 'node:fs';
import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { TableName } from '../../../protocol/core/ports/database.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import { VERSION } from '../../platform/version.ts';

/**
 * Format of the data directory as a whole. It is also in the table `meta`, where every release looks for it. Raise it
 * with a migration, and whenever an earlier release would misread what this one writes.
 */
export const FORMAT = 4;

/** Tables that are empty after the migration. */
type MigrationTable = 'replicas' | 'tags' | 'textRecords' | 'renamedBlobs';

/**
 * The version of each encoding in the data directory: its tables, then its files. Raise one with every change of the
 * encoding, and add a reader of the earlier version to `protocol/core/legacy/`.
 */
export const PARTS = {
  versions: 1,
  notices: 2,
  purgeLog: 1,
  purgeBatches: 1,
  waitingPurges: 1,
  writeReports: 1,
  meta: 1,
  history: 2,
  names: 1,
  learned: 2,
  pops: 3,
  announcements: 1,
  newFiles: 1,
  sitePeriods: 1,
  slicedFiles: 1,
  agreement: 2,
  operatorDocuments: 1,
  accuracy: 2,
  neuralNetwork: 2,
  popStates: 1,
  traffic: 2,
  siteHistory: 1,
  gains: 1,
  certificates: 2,
  watches: 1,
  indexVersions: 1,
  failedChecks: 1,
  failedDownloads: 1,
  releases: 1,
  releasePages: 1,
  releaseFindings: 1,
  markers: 1,
  replicaRecords: 2,
  segments: 1,
  segmentRows: 1,
  useCounts: 1,
  diskLabels: 1,
  blobs: 2,
  witness: 1,
} as const satisfies Record<Exclude<TableName, MigrationTable>, number> & Record<string, number>;

const FILE = 'format.json';
const STATED = v.object({ format: v.number(), release: v.string(), parts: v.record(v.string(), v.number()) });
type Stated = v.InferOutput<typeof STATED>;

/** Returns what `format.json` states, or undefined if it is missing or damaged. The database then decides. */
export async function readFormats(dataDir: string): Promise<Stated | undefined> {
  try {
    return v.parse(STATED, JSON.parse(await readFile(join(dataDir, FILE), 'utf8')));
  } catch {
    return undefined;
  }
}

/**
 * Throws `STORE_FORMAT` if a newer release wrote the data directory. Call this before the database is opened, because
 * opening it rewrites some of its files. Parts that this release does not know are no obstacle.
 */
export async function refuseNewer(dataDir: string): Promise<void> {
  const stated = await readFormats(dataDir);
  if (!stated) return;
  const versions = new Map([['data', stated.format], ...Object.entries(stated.parts)]);
  for (const [part, known] of Object.entries({ data: FORMAT, ...PARTS })) {
    const found = versions.get(part) ?? 0;
    if (found > known) throw newerFormat(dataDir, { part, found, known, release: stated.release });
  }
}

export function newerFormat(
  dataDir: string,
  data: { readonly part: string; readonly found: number; readonly known: number; readonly release?: string },
): PresageError {
  const { part, found, known, release } = data;
  return new PresageError(
    'STORE_FORMAT',
    `a newer release of Presage${release ? ` (${release})` : ''} wrote ${dataDir}: it has ${part} of format ${found}, ` +
      `and Presage ${VERSION} reads up to format ${known}`,
    { dataDir, ...data },
  );
}

const isCurrent = (stated: Stated | undefined): boolean =>
  stated?.format === FORMAT &&
  Object.entries(PARTS).every(([part, version]) => stated.parts[part] === version);

/** Whether an earlier release may have written the data directory. Call this before the database is opened. */
export const isOfEarlierRelease = async (dataDir: string): Promise<boolean> =>
  existsSync(join(dataDir, 'db')) && !isCurrent(await readFormats(dataDir));

/** Brings `format.json` up to date. A PoP must also start on a full disk, so a failure is only logged. */
export async function writeFormats(dataDir: string, log: Log): Promise<void> {
  const stated = await readFormats(dataDir);
  if (isCurrent(stated)) return;
  const formats: Stated = { format: FORMAT, release: VERSION, parts: { ...stated?.parts, ...PARTS } };
  const file = join(dataDir, FILE);
  try {
    await writeFile(`${file}.new`, `${JSON.stringify(formats, null, 2)}\n`, { mode: 0o600, flush: true });
    await rename(`${file}.new`, file);
  } catch (error) {
    log.warn('the formats of the data directory could not be written', { file, reason: String(error) });
  }
}
