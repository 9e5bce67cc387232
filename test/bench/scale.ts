import { dataFile } from './data-sets.ts';
import { decideHeights, type Heights } from './wide-area/heights.ts';
import { ROUND_TRIPS, readRoundTrips } from './wide-area/round-trips.ts';

/**
 * Simulates agreement among PoPs worldwide, with the real state machines on virtual time. PoPs are assigned to
 * countries in rotation, and delays come from RIPE Atlas pings (`ROUND_TRIPS`, not in the repository).
 *
 * The topology is the daemon's: a full mesh up to 64 PoPs, otherwise about 40 peers and further connections on demand.
 * Gossip follows gossipsub meshes, and every copy and advertisement is counted. Streams are direct.
 */

/** Number of initial heights that are not measured, because all resources are new in them. */
const WARM_UP = 3;
const SIZES = [
  { pops: 30, heights: 6 },
  { pops: 100, heights: 4 },
  { pops: 300, heights: 3 },
];
/** The sizes that two cores can carry, unless `SCALE_POPS=30,300` chooses others. */
const ONLY = (process.env.SCALE_POPS ?? '30,100').split(',').map(Number);
/** CPU time for a new gossip message and for a duplicate, as measured by the benchmark `agree`. */
const SERVICE = { firstMs: 0.4, copyMs: 0.1 };

export async function run({ json }: { json: boolean }) {
  const trips = readRoundTrips(dataFile(ROUND_TRIPS));
  const rows: Heights[] = [];
  for (const { pops, heights } of SIZES.filter((size) => ONLY.includes(size.pops))) {
    for (const committees of [true, false]) {
      const row = decideHeights({
        trips,
        pops,
        heights,
        committees,
        seed: pops,
        warmUp: WARM_UP,
        service: SERVICE,
      });
      rows.push(row);
      if (!json) print(row, rows.length === 1);
      else process.stderr.write(`${JSON.stringify(rounded(row))}\n`);
    }
  }
  const largest = rows.findLast(({ committees }) => committees)!;
  return {
    name: 'scale',
    unit: `bytes of agreement sent and received per PoP and epoch, ${largest.pops} PoPs simulated`,
    ours: Math.round(largest.agreeBytes),
    peer: Math.round(largest.summaryBytes),
    ratio: Math.round(100 * largest.ratio) / 100,
    runs: rows.map(({ ratio }) => Math.round(100 * ratio) / 100),
    sizes: rows.map(rounded),
  };
}

const rounded = (row: Heights) =>
  Object.fromEntries(
    Object.entries(row).map(([key, value]) => [
      key,
      typeof value === 'number' ? Math.round(100 * value) / 100 : value,
    ]),
  );

const HEAD = [
  ...['PoPs', 'committees', 'p50, p99 from window end', 'gossip sent, copies received', 'on streams'],
  ...['body', 'bytes (all ECHOs plain, all compact)', 'summaries', 'ratio', 'links, mesh'],
];

function print(row: Heights, first: boolean): void {
  const seconds = (ms: number) => (ms / 1_000).toFixed(1);
  const size = (bytes: number) =>
    bytes < 1e6 ? `${(bytes / 1e3).toFixed(1)} KB` : `${(bytes / 1e6).toFixed(2)} MB`;
  const cells = [
    ...[row.pops, row.committees ? 'yes' : 'no', `${seconds(row.p50Ms)}, ${seconds(row.p99Ms)} s`],
    ...[`${row.published.toFixed(1)}, ${row.copies.toFixed(0)}`, row.direct.toFixed(0), size(row.bodyBytes)],
    `${size(row.agreeBytes)} (${size(row.plainBytes)}, ${size(row.compactBytes)})`,
    ...[size(row.summaryBytes), row.ratio.toFixed(2)],
    `${row.links.toFixed(0)}, ${row.meshDegree.toFixed(1)}`,
  ];
  const line = (texts: readonly unknown[]) => process.stdout.write(`| ${texts.join(' | ')} |\n`);
  if (first) {
    line(HEAD);
    line(HEAD.map(() => '---'));
  }
  line(cells);
}
