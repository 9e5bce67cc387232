import { NO_CHARTER } from '../../../protocol/cluster/charter/terms.ts';
import { forEachSlot } from '../../../protocol/consensus/agreement/bitfield.ts';
import { blocksOf } from '../../../protocol/consensus/agreement/compact-echo.ts';
import {
  type ConsensusMessage,
  ECHO_BLOCK_SLOTS,
  encodeConsensus,
  type SlotDigest,
} from '../../../protocol/consensus/agreement/messages.ts';
import { quorumOf } from '../../../protocol/consensus/agreement/quorum.ts';
import type { Decided } from '../../../protocol/consensus/agreement/steps.ts';
import { encodeState } from '../../../protocol/consensus/decision/state-codec.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { SUMMARY_TOPIC } from '../../../protocol/demand/summary.ts';
import { genesisOf, TRUST } from '../../sim/consensus/operator.ts';
import { decodeOnce, popOf, SimulatedPop } from '../../sim/consensus/pop.ts';
import { Witness } from '../../sim/consensus/witness.ts';
import { ConsensusWorld } from '../../sim/world/consensus-world.ts';
import { summaryOf, viewOf } from '../agree/demand.ts';
import { quantile } from '../statistics.ts';
import { linksOf, meanSize, meshOf } from './overlay.ts';
import { placePops, type RoundTrips } from './round-trips.ts';
import { SharedForecasts } from './shared-forecasts.ts';
import { type Service, type Traffic, WideNetwork } from './wide-network.ts';

const EPOCH_MS = 30_000;
/** Time that PoPs wait for summaries after the end of a window, before they propose. */
const GRACE_MS = 2_000;
/** Spread of the times at which PoPs propose, caused by clock skew and forecasting time. */
const BEAT_SPREAD_MS = 50;
/** Duration of an fsync. */
const DISK = { minMs: 2, maxMs: 10 };
/** Timeout for one height, virtual ms. */
const TIMEOUT_MS = 120_000;

export interface HeightsOptions {
  readonly trips: RoundTrips;
  readonly pops: number;
  readonly seed: number;
  readonly committees: boolean;
  /** Number of initial heights that are not measured, because all resources are new in them. */
  readonly warmUp: number;
  readonly heights: number;
  readonly service: Service;
}

/** Results of the measured heights. Traffic is in bytes sent and received per PoP and epoch. */
export interface Heights {
  readonly pops: number;
  readonly committees: boolean;
  /** Time from the end of the window to a PoP's decision, including the wait for summaries. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** Time from the end of the window until all PoPs have all summaries. */
  readonly summariesMs: number;
  readonly slowestPathMs: number;
  readonly included: number;
  /** Per PoP and height: gossip messages published, copies received, and stream messages sent. */
  readonly published: number;
  readonly copies: number;
  readonly direct: number;
  readonly bodyBytes: number;
  readonly agreeBytes: number;
  /** Value of `agreeBytes` if all gossiped ECHOs were plain, or all compact. */
  readonly plainBytes: number;
  readonly compactBytes: number;
  readonly summaryBytes: number;
  readonly ratio: number;
  readonly links: number;
  readonly meshDegree: number;
}

/** A witness that also records when each PoP decides. */
class Watch extends Witness {
  readonly times = new Map<PopId, number>();
  included = 0;
  readonly #now: () => number;

  constructor(founders: readonly PopId[], now: () => number) {
    super(founders, new Set(founders), (size) => quorumOf(size).quorum);
    this.#now = now;
  }

  override decides(pop: PopId, decided: Decided): void {
    super.decides(pop, decided);
    if (decided.header.height !== this.highest) return;
    this.times.set(pop, this.#now());
    this.included = decided.header.included.length;
  }
}

/** Deduplicates the BODY messages of one height, to save memory. */
class SameBodies {
  readonly #sent = new Map<string, Uint8Array>();

  same(bytes: Uint8Array): Uint8Array {
    if (bytes[1] !== BODY) return bytes;
    // The first 36 bytes contain the header and the id.
    const name = Buffer.from(bytes.subarray(0, 36)).toString('hex');
    const known = this.#sent.get(name) ?? bytes;
    this.#sent.set(name, known);
    return known;
  }

  clear(): void {
    this.#sent.clear();
  }
}
/** Type code of a BODY message, which follows the array header. */
const BODY = 6;

/** Returns the size of a message with plain ECHOs and with compact ECHOs. */
function forms(message: ConsensusMessage, said: number): readonly [plain: number, compact: number] {
  if (message.kind === 'echo') {
    const { height, echoes } = message;
    return [
      said,
      encodeConsensus({ kind: 'compact-echo', height, blocks: blocksOf(height, [...echoes]) }).length,
    ];
  }
  if (message.kind !== 'compact-echo') return [said, said];
  const echoes: SlotDigest[] = [];
  for (const [block, slots, hash] of message.blocks) {
    forEachSlot(slots, ECHO_BLOCK_SLOTS, (bit) => echoes.push([block * ECHO_BLOCK_SLOTS + bit, hash]));
  }
  return [encodeConsensus({ kind: 'echo', height: message.height, echoes }).length, said];
}

/**
 * Runs the real agreement on a simulated wide-area network, and returns its latency and traffic. Throws if two PoPs
 * decide differently, or if one does not decide.
 */
export function decideHeights(options: HeightsOptions): Heights {
  const { trips, pops, seed, committees, warmUp, heights, service } = options;
  const world = new ConsensusWorld(seed, () => ({
    loss: 0,
    duplicates: 0,
    minMs: 0,
    maxMs: 0,
    stragglers: 0,
  }));
  const { clock } = world;
  const area = placePops(trips, pops, world.random);
  const founders = Array.from({ length: pops }, (_, index) => popOf(index));
  const index = new Map(founders.map((pop, at) => [pop, at]));
  const links = linksOf(founders);
  const mesh = meshOf(links, world.random);
  const network = new WideNetwork(clock, area, { links, mesh }, service);
  const watch = new Watch(founders, () => clock.now);
  const forecasts = new SharedForecasts(TRUST, founders[0]!, (height, pop, id) =>
    watch.vouched(height, pop, id),
  );
  const state = genesisOf(founders, 1_000);
  const origin = encodeState({
    ...state,
    charter: { ...NO_CHARTER, epochMs: EPOCH_MS, ...(!committees && { committee: 0 }) },
  });
  const bodies = new SameBodies();
  let epoch = 0;
  const extra = { plain: 0, compact: 0, bodies: 0 };
  const machines: SimulatedPop[] = founders.map((pop, at) => {
    const random = seededRandom(world.random.uint32());
    return new SimulatedPop({
      index: at,
      founders,
      origin,
      world,
      random,
      epochMs: EPOCH_MS,
      disk: DISK,
      witness: watch,
      forgetful: false,
      crashAtWrite: () => false,
      tearsWrite: () => false,
      pass: () => undefined,
      crashed: () => undefined,
      application: forecasts.of(pop, () => viewOf(at, epoch, EPOCH_MS)),
      carrier: {
        gossip: (from, bytes) => {
          const message = decodeOnce(bytes);
          const [plain, compact] = forms(message, bytes.length);
          if (message.kind === 'propose') extra.bodies += message.length;
          network.publish({
            topic: 'agree',
            from: from.index,
            length: bytes.length,
            flood: false,
            heard: (to) => machines[to]!.step({ type: 'gossip', from: from.pop, bytes }),
            copied: () => {
              extra.plain += plain - bytes.length;
              extra.compact += compact - bytes.length;
            },
          });
        },
        direct: (from, to, bytes) => {
          const at = index.get(to)!;
          const same = bodies.same(bytes);
          network.send('agreeSync', from.index, at, bytes.length, () =>
            machines[at]!.step({ type: 'direct', from: from.pop, bytes: same }),
          );
        },
      },
    });
  });
  for (const machine of machines) machine.start();
  clock.run(5_000);

  const delays: number[] = [];
  const lastSummaries: number[] = [];
  let included = 0;
  for (; epoch < warmUp + heights; epoch += 1) {
    if (epoch === warmUp) {
      network.reset();
      Object.assign(extra, { plain: 0, compact: 0, bodies: 0 });
    }
    const endOfWindow = clock.now;
    let lastSummary = endOfWindow;
    for (const [at, pop] of founders.entries()) {
      network.publish({
        topic: 'summary',
        from: at,
        flood: false,
        length: SUMMARY_TOPIC.message.encode(summaryOf(at, pop, epoch, EPOCH_MS, pops)).length,
        heard: () => {
          lastSummary = clock.now;
        },
      });
    }
    for (const machine of machines) {
      clock.after(GRACE_MS + world.random.float() * BEAT_SPREAD_MS, () => machine.step({ type: 'propose' }));
    }
    watch.times.clear();
    bodies.clear();
    const height = watch.highest + 1;
    const done = () => watch.highest === height && watch.times.size === pops;
    clock.run(TIMEOUT_MS, done);
    if (!done()) throw new Error(`height ${height} is decided by ${watch.times.size} of ${pops} PoPs`);
    if (epoch >= warmUp) {
      for (const time of watch.times.values()) delays.push(time - endOfWindow);
      lastSummaries.push(lastSummary - endOfWindow);
      included += watch.included / heights;
    }
    // Messages that are still in flight count toward this height.
    clock.run(Math.max(0, EPOCH_MS - (clock.now - endOfWindow)));
  }

  const perPop = (count: number) => count / pops / heights;
  const agree = network.traffic('agree');
  const streams = network.traffic('agreeSync');
  const summaries = network.traffic('summary');
  /** Sent and received. */
  const both = (traffic: Traffic) => 2 * perPop(traffic.bytes + traffic.controlBytes);
  const agreeBytes = both(agree) + both(streams);
  const summaryBytes = both(summaries);
  return {
    pops,
    committees,
    included,
    p50Ms: quantile(delays, 0.5),
    p99Ms: quantile(delays, 0.99),
    summariesMs: Math.max(...lastSummaries),
    slowestPathMs: area.slowestMs,
    published: perPop(agree.messages),
    copies: perPop(agree.copies),
    direct: perPop(streams.messages),
    bodyBytes: extra.bodies / pops / heights,
    agreeBytes,
    plainBytes: agreeBytes + 2 * perPop(extra.plain),
    compactBytes: agreeBytes + 2 * perPop(extra.compact),
    summaryBytes,
    ratio: agreeBytes / summaryBytes,
    links: meanSize(links),
    meshDegree: meanSize(mesh),
  };
}
