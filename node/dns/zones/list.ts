import { readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { type Problem, problem } from '../../../protocol/core/problems.ts';
import type { Config } from '../../config/config.ts';
import { nameBytes } from '../records/name.ts';
import { parseZoneFile } from './file.ts';
import { readZoneKeys } from './keys.ts';
import type { RecordConfig } from './records.ts';
import { MAX_RECORDS, type ZoneConfig, zonesOfCharter } from './zone.ts';

const SUFFIX = '.zone';
const MAX_FILE_BYTES = 64 << 20;
const MAX_FILES = 10_000;
/** Maximum number of warnings that are listed for one file. */
const MAX_WARNINGS = 5;

/** The zones from the charter, `dns.zones` and the zone files, with their signing keys. */
export class ZoneList {
  readonly #config: Pick<Config, 'dns'>;
  readonly #charter: () => Pick<Charter, 'sites'>;
  #zones: readonly ZoneConfig[] = [];
  #configured: readonly ZoneConfig[] = [];
  #apexes: readonly string[] = [];
  #problems: readonly Problem[] = [];

  private constructor(config: Pick<Config, 'dns'>, charter: () => Pick<Charter, 'sites'>) {
    this.#config = config;
    this.#charter = charter;
  }

  /** Throws `CONFIG_INVALID` if the directory of zone files or a key cannot be read. */
  static async read(config: Pick<Config, 'dns'>, charter: () => Pick<Charter, 'sites'>): Promise<ZoneList> {
    const list = new ZoneList(config, charter);
    await list.renew();
    return list;
  }

  get zones(): readonly ZoneConfig[] {
    return this.#zones;
  }

  /** The zones that do not depend on the charter. */
  get configured(): readonly ZoneConfig[] {
    return this.#configured;
  }

  get apexes(): readonly string[] {
    return this.#apexes;
  }

  /** The refused files and the warnings of the last reload, each with file, line and reason. */
  get problems(): readonly Problem[] {
    return this.#problems;
  }

  /** Reloads the zones and keys. Throws as `read` does, and then keeps the previous zones. */
  async renew(): Promise<readonly ZoneConfig[]> {
    const { zones, zoneFiles, dnssec } = this.#config.dns;
    const named = zones.map((name) => ({ name }));
    const files = zoneFiles === undefined ? undefined : await readZones(zoneFiles, this.#zones);
    const configured = [...named, ...(files?.zones ?? [])];
    const all = zonesOfCharter(this.#charter(), configured);
    this.#zones = dnssec === undefined ? all : await readZoneKeys(dnssec, all);
    this.#configured = configured;
    this.#problems = files?.problems ?? [];
    this.#apexes = this.#zones.map(({ name }) => name);
    return this.#zones;
  }
}

/**
 * Reads a directory's zone files. The file `cdn.example.zone` holds the zone `cdn.example.`. A refused file affects only
 * its own zone, which keeps its records from `previous`. A missing directory counts as empty. Throws `CONFIG_INVALID`.
 */
export async function readZones(
  directory: string,
  previous: readonly ZoneConfig[],
): Promise<{ zones: ZoneConfig[]; problems: Problem[] }> {
  const names = await readdir(directory).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return [];
    throw new PresageError('CONFIG_INVALID', `zone files: cannot read ${directory}`, { directory }, error);
  });
  const files = names.filter((name) => name.endsWith(SUFFIX)).sort();
  if (files.length > MAX_FILES) throw new PresageError('CONFIG_INVALID', `more than ${MAX_FILES} zone files`);
  const served = new Map(previous.map(({ name, records }) => [name, records]));
  const zones = new Map<string, ZoneConfig>();
  const problems: Problem[] = [];
  let room = MAX_RECORDS;
  for (const file of files) {
    const path = join(directory, file);
    const name = absolute(file.slice(0, -SUFFIX.length));
    const report = (what: string, remedy: string | null = null) =>
      void problems.push(problem('ZONE_FILE', `zone file ${path}: ${what}`, remedy, file));
    if (!isZoneName(name) || zones.has(name)) {
      report('ignored, because its name is invalid or is that of another file');
      continue;
    }
    const records = await readRecords(path, name, room, report).catch((error: Error) => {
      const kept = served.get(name);
      report(
        `${error.message}. The zone ${kept ? 'keeps its previous records' : 'is not served'}`,
        'correct the file and send SIGHUP',
      );
      return kept;
    });
    zones.set(name, records ? { name, records } : { name, refused: true });
    room -= records?.length ?? 0;
  }
  return { zones: [...zones.values()], problems };
}

/** Throws if the file is unreadable, is invalid or has more than `room` records. */
async function readRecords(
  path: string,
  zone: string,
  room: number,
  warn: (warning: string) => void,
): Promise<RecordConfig[]> {
  if ((await stat(path)).size > MAX_FILE_BYTES)
    throw new PresageError('CONFIG_INVALID', `larger than ${MAX_FILE_BYTES} bytes`);
  const warnings: string[] = [];
  const records = parseZoneFile(await readFile(path), zone, (warning) => warnings.push(warning));
  if (records.length > room)
    throw new PresageError('CONFIG_INVALID', `more than ${MAX_RECORDS} records in all zones`);
  for (const warning of warnings.slice(0, MAX_WARNINGS)) warn(warning);
  if (warnings.length > MAX_WARNINGS) warn(`${warnings.length - MAX_WARNINGS} more warnings`);
  return records;
}

/** Whether a name is valid, and leaves room for the names in the default SOA record. */
function isZoneName(name: string): boolean {
  return attempt(() => nameBytes('hostmaster', nameBytes(name))) !== undefined;
}

const absolute = (name: string) => (name.endsWith('.') ? name : `${name}.`).toLowerCase();
