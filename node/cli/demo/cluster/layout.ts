import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { stringify } from 'smol-toml';
import {
  createCharter,
  createFounders,
  createOperator,
  createPop,
  type PopFiles,
} from '../../../cluster/issue.ts';
import { DEMO_HOST } from '../load/load.ts';
import { clientNetwork, distanceTable, LOOPBACK, placeAt, places } from '../load/places.ts';
import type { DemandTime } from './player.ts';
import type { PopOptions } from './pop.ts';

export interface LayoutOptions {
  readonly pops: readonly PopOptions[];
  readonly originPort: number;
  readonly time: DemandTime;
  readonly epochMs: number;
  readonly storageBytes: number;
  /** Whether to write a founders document, which enables consensus. Default: true. */
  readonly founders?: boolean;
}

const CLUSTER = 'demo';
/** DNS zone that contains `DEMO_HOST`. */
const ZONE = 'demo.test';
const HORIZON = '2h';
const MIRROR_BANDWIDTH = '20MiB/s';
/** Number of PoPs in `p2p.bootstrap`. */
const BOOTSTRAP_POPS = 2;

/**
 * Writes the files of a cluster: the operator key, the charter, the founders, and one directory per PoP with its key,
 * certificate and `presage.toml`.
 */
export async function layOut(directory: string, options: LayoutOptions): Promise<void> {
  const operator = await createOperator({ directory, name: CLUSTER });
  const charter = await createCharter(operator, charterToml(options));
  const files = new Map<PopOptions, PopFiles>();
  for (const pop of options.pops) {
    await mkdir(pop.directory, { mode: 0o700 });
    const fields = {
      name: pop.name,
      region: placeAt(pop.region).region,
      addressesV4: [pop.address],
      http: pop.ports.http,
      dns: pop.ports.dns,
    };
    files.set(pop, await createPop(operator, fields, { directory: pop.directory, now: Date.now() }));
  }
  const certificates = [...files.values()].map(({ certificatePath }) => certificatePath);
  const founders = options.founders === false ? undefined : await createFounders(operator, certificates);
  const bootstrap = [...files]
    .slice(0, BOOTSTRAP_POPS)
    .map(([pop, { pop: id }]) => `/ip4/${LOOPBACK}/tcp/${pop.ports.p2p}/p2p/${id}`);
  for (const [pop, file] of files) {
    const documents = { charter: charter.path, ...(founders && { founders: founders.path }) };
    const config = stringify(configOf(pop, file, documents, bootstrap, options));
    await writeFile(join(pop.directory, 'presage.toml'), config);
  }
}

function configOf(
  pop: PopOptions,
  files: PopFiles,
  documents: { readonly charter: string; readonly founders?: string },
  bootstrap: readonly string[],
  { time, storageBytes }: LayoutOptions,
) {
  const { ports } = pop;
  return {
    name: pop.name,
    region: placeAt(pop.region).region,
    dataDir: join(pop.directory, 'data'),
    http: { listen: `${LOOPBACK}:${ports.http}`, threads: 1, trusted: [LOOPBACK] },
    // Probe no ports. Nothing listens on the addresses that DNS returns, so the dashboard would warn of every PoP.
    dns: { listen: `${LOOPBACK}:${ports.dns}`, check: 'off' },
    rpc: { listen: '127.0.0.1:0' },
    p2p: {
      listen: [`/ip4/${LOOPBACK}/tcp/${ports.p2p}`],
      transfer: `${LOOPBACK}:${ports.transfer}`,
      bootstrap: bootstrap.filter((address) => !address.endsWith(files.pop)),
    },
    cluster: { certificate: files.certificatePath, key: files.keyPath, ...documents },
    storage: { budget: `${storageBytes}B`, maxObject: `${storageBytes}B` },
    mirror: { bandwidth: MIRROR_BANDWIDTH },
    clock: { offset: `${time.offset}ms`, speed: time.speed },
    log: { level: 'info' },
  };
}

/** Returns the demo's charter: one site, the client networks and the distances between regions. */
function charterToml({ pops, originPort, epochMs }: LayoutOptions): string {
  const regions = places(pops.length);
  return stringify({
    version: 1,
    epoch: `${epochMs}ms`,
    horizon: HORIZON,
    regions: regions.map(({ region }) => region),
    distances: distanceTable(pops.length),
    networks: regions.map(({ region }, index) => ({ cidr: clientNetwork(index), region })),
    sites: [
      {
        id: 'demo',
        hosts: [DEMO_HOST],
        origin: `http://127.0.0.1:${originPort}`,
        // After a restart, a PoP must not serve responses whose purge it may have missed.
        cutOff: 'revalidate',
        prefetch: true,
        zone: ZONE,
      },
    ],
  });
}
