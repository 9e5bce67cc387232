import { parseArgs } from 'node:util';
import { DATA_FOLDER, dataPath } from '../data-sets.ts';
import { say } from '../processes.ts';
import { DATA_SETS, UNAVAILABLE } from './catalogue.ts';
import { install, OfflineError } from './install.ts';

const GITHUB = 'https://raw.githubusercontent.com';
const NAMES = Object.keys(DATA_SETS);
const USAGE = `usage: npm run data -- [NAME…] [--mirror URL]
Fetches and converts the public data sets of the benchmarks, and compares their checksums with the published data.
Files that are present are only checked. PRESAGE_DATA sets the folder, which is now ${DATA_FOLDER}.
NAME is one of ${NAMES.join(', ')}. Default: all. nasa-rates needs tar and bzip2.
  --mirror  A server with the same paths as the default, ${GITHUB}.`;

function readArguments(): { names: string[]; mirror: string; help: boolean } {
  try {
    const { values, positionals: names } = parseArgs({
      allowPositionals: true,
      options: { mirror: { type: 'string', default: GITHUB }, help: { type: 'boolean', default: false } },
    });
    const unknown = names.find((name) => !NAMES.includes(name));
    if (unknown !== undefined) throw new Error(`unknown data set ${unknown}`);
    if (!/^https?:$/.test(URL.parse(values.mirror)?.protocol ?? ''))
      throw new Error(`--mirror ${values.mirror}: expected an HTTP or HTTPS URL`);
    return { ...values, names };
  } catch (error) {
    say(`${(error as Error).message}\n${USAGE}`);
    process.exit(2);
  }
}

/** On a terminal, the next line overwrites this one. */
const progress = (line: string): void =>
  void process.stderr.write(line + (process.stderr.isTTY ? '\r' : '\n'));

async function installAll(names: readonly string[], mirror: string): Promise<void> {
  say(`The data sets are in ${DATA_FOLDER}.`);
  for (const name of names.length > 0 ? names : NAMES) {
    const set = DATA_SETS[name]!;
    try {
      say(`${set.file}: ${await install(set, { folder: DATA_FOLDER, mirror, progress })}`);
    } catch (error) {
      say(`${set.file}: FAILED: ${(error as Error).message}`);
      process.exitCode = 1;
      if (error instanceof OfflineError) return;
    }
  }
  for (const [file, reason] of Object.entries(UNAVAILABLE))
    if (names.length === 0 && !dataPath(file)) say(`${file}: cannot be fetched, because ${reason}`);
}

const { names, mirror, help } = readArguments();
if (help) process.stdout.write(`${USAGE}\n`);
else await installAll(names, mirror);
