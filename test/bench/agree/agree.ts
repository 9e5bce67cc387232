import { type ChildProcess, fork } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { certify, createOperator, newKey } from '../../integration/p2p/network/cluster.ts';
import { quantile, rounded, sum } from '../statistics.ts';
import { RESOURCES } from './demand.ts';
import { type Bytes, type Command, type Messages, monotonicMs, type Report } from './pops.ts';

/**
 * Benchmark of agreement among real PoPs on this machine, with libp2p over TLS, LevelDB with fsync, Ed25519 and 1,000
 * resources. In each epoch, all PoPs publish their summaries and then propose simultaneously.
 *
 * Up to 15 PoPs share a process, so latencies are much higher than on separate machines. The result also has the CPU
 * time per PoP and height.
 */

/**
 * Clusters to measure. The first `warmUp` heights do not count, because all resources are new in them. Larger clusters
 * need longer epochs on one machine: PoPs that are not prompted within 1.5 epochs propose by themselves.
 */
const CLUSTERS = [
  { pops: 5, warmUp: 3, heights: 20, epochMs: 1_000 },
  { pops: 15, warmUp: 3, heights: 12, epochMs: 4_000 },
  { pops: 30, warmUp: 3, heights: 6, epochMs: 15_000 },
  { pops: 60, warmUp: 2, heights: 4, epochMs: 40_000 },
];
/** Maximum number of PoPs per process. With more, garbage collection dominates. */
const POPS_PER_PROCESS = 15;
const PROCESSES_MIN = 2;
/**
 * The default sizes are those that two cores can carry. Connections and copies of summaries grow with the square of the
 * size, while the timeouts of pings and streams stay the same. The benchmark also waits until all connections are open at
 * once, which are 1,770 for 60 PoPs.
 */
const DEFAULT_POPS = '5,15';
const SIZES = CLUSTERS.map(({ pops }) => pops).join(', ');
/** Timeouts for one height, and for all PoPs to connect. */
const HEIGHT_MS = 300_000;
const MESH_MS = 600_000;
/** Time for gossipsub to build its meshes, which takes several heartbeats. */
const SETTLE_MS = 5_000;

interface Size {
  readonly pops: number;
  readonly warmUp: number;
  readonly heights: number;
  readonly epochMs: number;
}

export const USAGE = `[AGREE_POPS=${DEFAULT_POPS}] npm run bench -- agree [--json]
AGREE_POPS chooses among clusters of ${SIZES} PoPs. The default suits two cores; larger clusters need more.`;

function chosenClusters(): Size[] {
  const chosen = process.env.AGREE_POPS ?? DEFAULT_POPS;
  return chosen.split(',').map((count) => {
    const size = CLUSTERS.find(({ pops }) => pops === Number(count));
    if (!size) throw new Error(`AGREE_POPS=${chosen}: choose from ${SIZES}`);
    return size;
  });
}

export async function run(_options: { json: boolean }) {
  const sizes = [];
  for (const size of chosenClusters()) {
    const result = await measure(size);
    process.stderr.write(`${JSON.stringify(result)}\n`);
    sizes.push(result);
  }
  const largest = sizes.at(-1)!;
  return {
    name: 'agree',
    unit: `bytes of agreement sent and received per PoP and epoch, ${largest.pops} PoPs`,
    ours: largest.agreeBytes,
    peer: largest.summaryBytes,
    ratio: largest.ratio,
    runs: sizes.map(({ ratio }) => ratio),
    resources: RESOURCES,
    sizes,
  };
}

async function measure({ pops, warmUp, heights, epochMs }: Size) {
  const directory = mkdtempSync(join(tmpdir(), 'presage-agree-'));
  const cluster = new Cluster(pops, epochMs, directory);
  try {
    await cluster.open();
    let epoch = 0;
    for (; epoch < warmUp; epoch += 1) await cluster.decide(epoch);
    const before = await cluster.count();
    const startedAt = monotonicMs();
    const delays: number[] = [];
    const bySlowest: number[] = [];
    let heard = 0;
    let included = 0;
    let deciding = 0;
    for (const end = epoch + heights; epoch < end; epoch += 1) {
      const round = await cluster.decide(epoch);
      delays.push(...round.delays);
      bySlowest.push(Math.max(...round.delays));
      heard += round.heard / heights;
      included += round.included / heights;
      deciding += Math.max(...round.delays);
    }
    const seconds = (monotonicMs() - startedAt) / 1_000;
    const after = await cluster.count();
    const per = (of: (counts: Counts) => number) => (of(after) - of(before)) / pops / heights;
    // Gossip is counted only on receipt, so it is doubled. Streams are already counted at both ends.
    const agreeBytes = Math.round(per(({ bytes }) => 2 * bytes.agreeGossip + bytes.agreeStreams));
    const summaryBytes = Math.round(per(({ bytes }) => 2 * bytes.summaryGossip));
    return {
      pops,
      heights,
      heightsPerSecond: rounded((1_000 * heights) / deciding, 2),
      epochsPerSecond: rounded(heights / seconds, 2),
      p50Ms: rounded(quantile(delays, 0.5)),
      p99Ms: rounded(quantile(delays, 0.99)),
      lastMs: rounded(quantile(bySlowest, 0.5)),
      agreeBytes,
      summaryBytes,
      ratio: rounded(agreeBytes / summaryBytes, 2),
      said: rounded(per(({ messages }) => messages.said)),
      copies: Math.round(per(({ messages }) => messages.copies)),
      cpuMsPerPopAndHeight: rounded(per(({ cpuMs }) => cpuMs)),
      summariesHeard: rounded(heard, 3),
      included: rounded(included),
      rssMiB: after.rssMiB,
    };
  } finally {
    await cluster.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

interface Counts {
  readonly bytes: Bytes;
  readonly messages: Messages;
  readonly cpuMs: number;
  readonly rssMiB: number;
}
type Decided = Extract<Report, { type: 'decided' }>;

/** The processes of one cluster. */
class Cluster {
  readonly #pops: number;
  readonly #epochMs: number;
  readonly #children: ChildProcess[] = [];
  readonly #directory: string;
  readonly #listeners = new Set<(report: Report, child: number) => void>();
  #decided: Decided[] = [];
  #proposedAt = 0;

  constructor(pops: number, epochMs: number, directory: string) {
    [this.#pops, this.#epochMs, this.#directory] = [pops, epochMs, directory];
    for (let child = 0; child < Math.max(PROCESSES_MIN, Math.ceil(pops / POPS_PER_PROCESS)); child += 1) {
      const made = fork(join(import.meta.dirname, 'pops.ts'), {
        stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      });
      this.#children.push(made);
      made.on('message', (report: Report) => {
        if (report.type === 'decided') this.#decided.push(report);
        for (const listener of this.#listeners) listener(report, child);
      });
    }
    process.on('exit', this.#kill);
  }

  readonly #kill = () => {
    for (const child of this.#children) child.kill('SIGKILL');
  };

  async open(): Promise<void> {
    const operator = createOperator('bench');
    const pkcs8 = (key: typeof operator.key) =>
      key.export({ format: 'der', type: 'pkcs8' }).toString('base64');
    const pops = Array.from({ length: this.#pops }, () => {
      const key = newKey();
      return { key: pkcs8(key), sealed: Buffer.from(certify(operator, key)).toString('base64') };
    });
    let bootstrap: readonly string[] = [];
    for (const [child, { length }] of this.#children.map((_, index) => [index, this.#children] as const)) {
      const own = pops.flatMap((_, pop) => (pop % length === child ? [pop] : []));
      const opened = this.#reports('opened', 1, MESH_MS);
      const key = pkcs8(operator.key);
      const directory = this.#directory;
      this.#send(
        { type: 'open', operator: key, pops, own, directory, epochMs: this.#epochMs, bootstrap },
        child,
      );
      const [{ addresses }] = (await opened) as [Extract<Report, { type: 'opened' }>];
      bootstrap = [...bootstrap, ...addresses];
    }
    const least = new Map<number, number>();
    await this.#until('all PoPs are connected', MESH_MS, (report, child) => {
      if (report.type === 'connected') least.set(child, report.least);
      return (
        least.size === this.#children.length && [...least.values()].every((count) => count === this.#pops - 1)
      );
    });
    await pause(SETTLE_MS);
    const started = this.#reports('agreeing', this.#children.length, MESH_MS);
    this.#send({ type: 'agree' });
    await started;
  }

  /** Runs one epoch: summaries, then proposals. Resolves when all PoPs have decided. */
  async decide(epoch: number): Promise<{ delays: number[]; heard: number; included: number }> {
    const summaries = this.#reports('summaries', this.#children.length, HEIGHT_MS);
    this.#send({ type: 'summarise', epoch });
    const heard = sum((await summaries).map((report) => (report.type === 'summaries' ? report.heard : 0)));
    // A prompt within half an epoch of the previous one would count for the previous height.
    await pause(this.#proposedAt + 0.55 * this.#epochMs - monotonicMs());
    // PoPs may have decided further heights without a prompt.
    const height = 1 + this.#decided.reduce((highest, report) => Math.max(highest, report.height), 0);
    this.#decided = this.#decided.filter((report) => report.height === height - 1);
    this.#proposedAt = monotonicMs();
    this.#send({ type: 'propose', epoch });
    // A slow PoP may have skipped to a later height with a certificate.
    const past = () =>
      new Set(this.#decided.filter((report) => report.height >= height).map(({ pop }) => pop)).size;
    await this.#until(`height ${height} is decided`, HEIGHT_MS, () => past() >= this.#pops);
    const reports = this.#decided.filter((report) => report.height === height);
    if (new Set(reports.map(({ hash }) => hash)).size !== 1)
      throw new Error(`height ${height} has conflicting decisions`);
    return {
      delays: reports.map(({ at }) => at - this.#proposedAt),
      heard: heard / this.#children.length,
      included: reports[0]!.included,
    };
  }

  async count(): Promise<Counts> {
    const counted = this.#reports('counted', this.#children.length, HEIGHT_MS);
    this.#send({ type: 'count' });
    const all = (await counted) as Extract<Report, { type: 'counted' }>[];
    const total = (of: (report: (typeof all)[number]) => number) => sum(all.map(of));
    return {
      bytes: {
        agreeGossip: total(({ bytes }) => bytes.agreeGossip),
        agreeStreams: total(({ bytes }) => bytes.agreeStreams),
        summaryGossip: total(({ bytes }) => bytes.summaryGossip),
      },
      messages: {
        said: total(({ messages }) => messages.said),
        copies: total(({ messages }) => messages.copies),
      },
      cpuMs: total(({ cpuMs }) => cpuMs),
      rssMiB: total(({ rssMiB }) => rssMiB),
    };
  }

  async close(): Promise<void> {
    const ended = this.#children.map(
      (child) =>
        new Promise((resolve) => (child.exitCode === null ? child.once('exit', resolve) : resolve(0))),
    );
    this.#send({ type: 'close' });
    await Promise.race([Promise.all(ended), pause(20_000)]);
    this.#kill();
    process.off('exit', this.#kill);
  }

  #send(command: Command, child?: number): void {
    for (const [index, one] of this.#children.entries())
      if ((child === undefined || child === index) && one.connected) one.send(command);
  }

  async #reports(type: Report['type'], count: number, withinMs: number): Promise<Report[]> {
    const reports: Report[] = [];
    await this.#until(`${count} of ${type}`, withinMs, (report) => {
      if (report.type === type) reports.push(report);
      return reports.length >= count;
    });
    return reports;
  }

  #until(what: string, withinMs: number, done: (report: Report, child: number) => boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => finish(new Error(`timed out after ${withinMs} ms: ${what}`)), withinMs);
      const listener = (report: Report, child: number) => {
        if (done(report, child)) finish();
      };
      const finish = (error?: Error) => {
        clearTimeout(timer);
        this.#listeners.delete(listener);
        if (error) reject(error);
        else resolve();
      };
      this.#listeners.add(listener);
    });
  }
}

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, Math.max(0, ms)));
