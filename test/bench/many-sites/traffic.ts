import { FULL_MESH } from '../../../protocol/cluster/membership/topology.ts';
import { ServedCluster } from '../../sim/services/world.ts';
import { openServices } from '../../sim/world/services.ts';
import type { BenchOptions, BenchResult } from '../bench.ts';

const SETTLE_MS = 35_000;
const MEASURED_MS = 60_000;
const MONTH_MS = 30 * 86_400_000;

/** Counts the messages that one of many idle PoPs sends, in the simulator. It has no TLS, TCP, pings, probes or forwarded gossip. */
export async function measureTraffic({ json, flags }: BenchOptions): Promise<BenchResult> {
  const pops = Number(flags.pops ?? FULL_MESH);
  const sent = { bytes: 0, messages: 0 };
  const count = (_: string, bytes: Uint8Array): Uint8Array => {
    sent.bytes += bytes.length;
    sent.messages += 1;
    return bytes;
  };
  const network = {
    gossip: (topic: string, bytes: Uint8Array) => [count(topic, bytes)],
    request: count,
    reply: count,
  };
  const cluster = await new ServedCluster({}, { morePops: pops - 3, lies: { network } }).start();
  const closers: (() => unknown)[] = [];
  await cluster.finish(
    Promise.all(cluster.pops.map((pop) => openServices(pop, (_, close) => closers.push(close)))),
  );
  await cluster.pass(SETTLE_MS);
  Object.assign(sent, { bytes: 0, messages: 0 });
  await cluster.pass(MEASURED_MS);
  const ours = (sent.bytes * MONTH_MS) / MEASURED_MS / 1e9;
  const perSecond = (1_000 * sent.messages) / MEASURED_MS;
  const known = Math.min(...cluster.pops.map(({ running }) => running?.table().pops.length ?? 0));
  for (const close of closers) close();
  cluster.stop();
  if (!json)
    process.stdout.write(
      `One of ${pops} idle PoPs sends ${ours.toFixed(1)} GB a month, in ${perSecond.toFixed(0)} messages a second. The smallest DNS table has ${known} PoPs.\n`,
    );
  return {
    name: 'many-sites traffic',
    unit: 'GB a month',
    ours,
    peer: Number.NaN,
    ratio: Number.NaN,
    runs: [ours],
  };
}
