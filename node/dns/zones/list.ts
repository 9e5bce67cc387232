import { readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Charter } from '../../../protocol/charter/charter.ts';
import { PresageError } from '../../../protocol/errors.ts';
import type { Config } from '../../config/config.ts';
import { parseZoneFile } from './file.ts';
import { readZoneKeys } from './keys.ts';
import { type ZoneConfig, zonesOfCharter } from './zone.ts';

const SUFFIX = '.zone';
const MAX_FILE_BYTES = 64 << 20;
const MAX_FILES = 10_000;

/** The zones from the charter, `dns.zones` and the zone files, with their signing keys. */
export class ZoneList {
  readonly #config: Pick<Config, 'dns'>;
  readonly #charter: () => Pick<Charter, 'sites'>;
  #zones: readonly ZoneConfig[] = [];
  #apexes: readonly string[] = [];

  private constructor(config: Pick<Config, 'dns'>, charter: () => Pick<Charter, 'sites'>) {
    this.#config = config;
    this.#charter = charter;
  }

  /** Throws `CONFIG_INVALID` if a zone file or key cannot be read or parsed. */
  static async read(config: Pick<Config, 'dns'>, charter: () => Pick<Charter, 'sites'>): Promise<ZoneList> {
    const list = new ZoneList(config, charter);
    await list.renew();
    return list;
  }

  get zones(): readonly ZoneConfig[] {
    return this.#zones;
  }

  get apexes(): readonly string[] {
    return this.#apexes;
  }

  /** Reloads the zones and keys. On failure, throws `CONFIG_INVALID` and keeps the previous zones. */
  async renew(): Promise<readonly ZoneConfig[]> {
    const { zones, zoneFiles, dnssec } = this.#config.dns;
    const named = zones.map((name) => ({ name }));
    const configured = zoneFiles === undefined ? named : await readZones(zoneFiles, named);
    const all = zonesOfCharter(this.#charter(), configured);
    this.#zones = dnssec === undefined ? all : await readZoneKeys(dnssec, all);
    this.#apexes = this.#zones.map(({ name }) => name);
    return this.#zones;
  }
}

/**
 * Adds the records of a directory's zone files to `zones`. The file `cdn.example.zone` extends or creates the zone
 * `cdn.example.`. A missing directory counts as empty. Throws `CONFIG_INVALID`.
 */
export async function readZones(directory: string, zones: readonly ZoneConfig[]): Promise<ZoneConfig[]> {
  const names = await readdir(directory).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return [];
    throw new PresageError('CONFIG_INVALID', `zone files: cannot read ${directory}`, { directory }, error);
  });
  const files = names.filter((name) => name.endsWith(SUFFIX)).sort();
  if (files.length > MAX_FILES) throw new PresageError('CONFIG_INVALID', `more than ${MAX_FILES} zone files`);
  const merged = new Map(zones.map((zone) => [absolute(zone.name), zone]));
  for (const file of files) {
    const path = join(directory, file);
    const name = absolute(file.slice(0, -SUFFIX.length));
    const zone = merged.get(name) ?? { name };
    const records = parseZoneFile(await textOf(path), name);
    merged.set(name, { ...zone, records: [...(zone.records ?? []), ...records] });
  }
  return [...merged.values()];
}

async function textOf(path: string): Promise<string> {
  try {
    if ((await stat(path)).size > MAX_FILE_BYTES) {
      throw new PresageError('CONFIG_INVALID', `${path} is larger than ${MAX_FILE_BYTES} bytes`);
    }
    return await readFile(path, 'utf8');
  } catch (error) {
    if (error instanceof PresageError) throw error;
    throw new PresageError('CONFIG_INVALID', `cannot read ${path}`, { path }, error);
  }
}

const absolute = (name: string) => (name.endsWith('.') ? name : `${name}.`).toLowerCase();
