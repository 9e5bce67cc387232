import { Resolver } from 'node:dns/promises';
import { readFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { startCluster, type TestCluster } from '../../e2e/cluster.ts';
import { selfSigned } from '../../support/self-signed.ts';
import { mountScratch, SCRATCH } from '../race/isolation.ts';
import { clientAddress } from '../race/loads/load.ts';
import { Network } from '../race/network/network.ts';
import { addressOf } from '../race/network/ports.ts';
import { ORIGIN } from '../race/worlds.ts';

export const HOST = 'live.example.net';
/** The PoP of all clients, and the one that has room. */
export const [NEAR, FAR] = [0, 1];
const APART_MS = 65;

export interface Lab {
  readonly cluster: TestCluster;
  readonly ca: Buffer;
  /** Asks the PoPs' DNS for a name. */
  lookUp(name: string): Promise<string>;
}

/** Starts two PoPs with TLS and HTTP threads behind links of limited rates. This thread then sends as their clients. */
export async function openLab(
  linksMbit: readonly number[],
  site: string,
  origin: RequestListener,
): Promise<Lab> {
  mountScratch();
  const between = [
    [0, APART_MS],
    [APART_MS, 0],
  ];
  const network = new Network({ pops: ['near', 'far'], between, origin: [APART_MS, 20], linksMbit });
  await network.ready;
  network.becomeClients();
  network.at(ORIGIN, () => createServer(origin).listen(9000));
  const { certificate, key } = selfSigned(SCRATCH, [HOST, '*.r.cdn.test']);
  const cluster = await startCluster(SCRATCH, 2, {
    origin: `http://${addressOf(ORIGIN)}:9000`,
    site,
    epoch: '30s',
    charter: (toml) => toml.replace('["*"]', `["${HOST}"]`).replace('10.0.0.0/16', '10.128.0.0/9'),
    addresses: [NEAR, FAR].map(addressOf),
    launcher: (pop) => ['nsenter', `--net=${network.pathOf(pop)}`],
    flags: (pop) => [
      ...['--http', 'https://0.0.0.0:443', '--http-threads', '2', '--dns', `${addressOf(pop)}:53`],
      ...['--http-tls-certificate', certificate, '--http-tls-key', key, '--storage-budget', '1GiB'],
      `--capacity-bandwidth=${(linksMbit[pop] ?? 0) / 8}MB/s`,
    ],
  });
  await cluster.meshed();
  const resolver = new Resolver();
  resolver.setLocalAddress(clientAddress(NEAR, 0));
  resolver.setServers([addressOf(FAR)]);
  return {
    cluster,
    ca: readFileSync(certificate),
    lookUp: async (name) => String(await resolver.resolve4(name)),
  };
}
