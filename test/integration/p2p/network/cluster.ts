import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { type Network, type NetworkOptions, startNetwork } from '../../../../node/p2p/network/network.ts';
import { type Certificate, issueCertificate } from '../../../../protocol/cluster/membership/certificate.ts';
import { type Cluster, type Genesis, genesisOf } from '../../../../protocol/cluster/membership/genesis.ts';
import { popIdOf, rawPublicKey } from '../../../../protocol/cluster/membership/pop-key.ts';
import type { RegionId } from '../../../../protocol/core/ids.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import type { Log } from '../../../../protocol/core/ports/log.ts';
import type { Metrics } from '../../../../protocol/core/ports/metrics.ts';
import type { Random } from '../../../../protocol/core/ports/random.ts';
import { elapse } from '../../../support/real-time.ts';

/** An operator's key and cluster. */
export interface Operator {
  readonly key: KeyObject;
  readonly cluster: Cluster;
  readonly genesis: Genesis;
}

export function createOperator(name = 'test'): Operator {
  const { privateKey } = generateKeyPairSync('ed25519');
  const cluster = { operatorKey: rawPublicKey(privateKey), name, generation: 1 };
  return { key: privateKey, cluster, genesis: genesisOf(cluster) };
}

export const newKey = (): KeyObject => generateKeyPairSync('ed25519').privateKey;

export function certify(operator: Operator, key: KeyObject, fields: Partial<Certificate> = {}): Uint8Array {
  return issueCertificate(
    {
      genesis: operator.genesis,
      pop: popIdOf(key),
      name: popIdOf(key).slice(-8).toLowerCase(),
      region: 'here' as RegionId,
      addressesV4: ['127.0.0.1'],
      addressesV6: ['::1'],
      ports: { http: 8080, https: 0, dns: 5353 },
      storageCeilingMiB: 1024,
      fillCeilingKiBps: 10_240,
      notBefore: Date.now() - 1000,
      expiry: Date.now() + 3_600_000,
      ...fields,
    },
    operator.key,
  );
}

export const realClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
  after(delayMs, fn) {
    const timer = setTimeout(fn, delayMs);
    return () => clearTimeout(timer);
  },
};
export const systemRandom: Random = {
  float: () => Math.random(),
  uint32: () => Math.floor(Math.random() * 2 ** 32),
};

export interface Recorder extends Metrics {
  readonly counts: Map<string, number>;
  /** Sum of a counter over all label sets that contain `labels`. */
  total(name: string, labels?: Record<string, string>): number;
}
export function recorder(): Recorder {
  const counts = new Map<string, number>();
  return {
    counts,
    count(name: string, labels: object = {}, by = 1) {
      const key = JSON.stringify([name, labels]);
      counts.set(key, (counts.get(key) ?? 0) + by);
    },
    gauge: () => undefined,
    observe: () => undefined,
    total(name, labels = {}) {
      let sum = 0;
      for (const [key, value] of counts) {
        const [found, has] = JSON.parse(key) as [string, Record<string, string>];
        if (found === name && Object.entries(labels).every(([k, v]) => has[k] === v)) sum += value;
      }
      return sum;
    },
  };
}

const verbose = process.env.NETWORK_LOG !== undefined;
export function testLog(fields: Record<string, unknown> = {}): Log {
  const write = (level: string) => (message: string, more?: object) => {
    if (verbose)
      process.stderr.write(
        `${performance.now().toFixed(0)} ${level} ${message} ${JSON.stringify({ ...fields, ...more })}\n`,
      );
  };
  return {
    debug: write('debug'),
    info: write('info'),
    warn: write('warn'),
    error: write('error'),
    child: (more) => testLog({ ...fields, ...more }),
  };
}

/** Options of a PoP without a transfer port. */
export const NO_TRANSFER = {
  transfer: { fingerprint: 'ab'.repeat(32), address: undefined, addresses: [] },
};

export interface TestPop extends Network {
  readonly key: KeyObject;
  readonly metrics: Recorder;
}

export async function startPop(
  operator: Operator,
  options: Partial<NetworkOptions> & { readonly privateKey?: KeyObject } = {},
): Promise<TestPop> {
  const key = options.privateKey ?? newKey();
  const metrics = recorder();
  const network = await startNetwork(
    {
      certificate: certify(operator, key),
      operatorKey: operator.cluster.operatorKey,
      genesis: operator.genesis,
      listen: ['/ip4/127.0.0.1/tcp/0'],
      ...NO_TRANSFER,
      ...options,
      privateKey: key,
    },
    { log: testLog({ pop: popIdOf(key).slice(-4) }), metrics, clock: realClock, random: systemRandom },
  );
  return Object.assign(network, { key, metrics });
}

/** Waits until `condition` is true, and returns the elapsed ms. The default timeout allows for a loaded machine. */
export async function until(what: string, condition: () => boolean, withinMs = 60_000): Promise<number> {
  const began = performance.now();
  while (!condition()) {
    if (performance.now() - began > withinMs) throw new Error(`not within ${withinMs} ms: ${what}`);
    await elapse(10, 'pace');
  }
  return performance.now() - began;
}
