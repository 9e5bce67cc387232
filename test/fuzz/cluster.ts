import { loadConfig } from '../../node/config/config.ts';
import type { Pop } from '../../node/daemon/pop.ts';
import type { GossipTopic } from '../../protocol/core/ports/gossip.ts';
import type { StreamProtocol } from '../../protocol/core/ports/streams.ts';
import { draw } from '../sim/cluster/draw.ts';
import { charterOf, credentialsOf, readRevocations } from '../sim/cluster/operator.ts';
import { Watch } from '../sim/cluster/watch.ts';
import { Workload } from '../sim/cluster/workload.ts';
import { CoalescingClock, VirtualClock } from '../sim/world/clock.ts';
import { VirtualNetwork } from '../sim/world/links.ts';
import { ClusterNetwork, type Tampering } from '../sim/world/network.ts';
import { VirtualOrigin } from '../sim/world/origin.ts';
import { SharedWork } from '../sim/world/planner.ts';
import { SimulatedPop } from '../sim/world/pop.ts';
import { SeededDraws } from '../sim/world/random.ts';
import { mustHold, roundTrip } from './target.ts';

const EPOCH_MS = 2_000;
/** Decoded inputs after which the cluster gets time to process them. A finding names the last one. */
const BATCH = 50;
const BATCH_MS = 20;
/** Virtual time after which a cluster is replaced, so that bans and rate limits do not hide later inputs. */
const LIFE_MS = 60_000;

/** Two simulated PoPs with clients and purges. The second is hostile, and the first must survive it. */
export class FuzzedCluster {
  readonly victim: SimulatedPop;
  readonly hostile: SimulatedPop;
  readonly #clock = new VirtualClock();
  readonly #endsAt = this.#clock.now + LIFE_MS;
  readonly #workload: Workload;
  /** An unexpected exception of the victim's validators or handlers, which the network would only count. */
  #thrown: string | undefined;

  private constructor(tampering: Tampering | undefined) {
    const clock = this.#clock;
    const draws = new SeededDraws(1);
    const { random } = draws;
    const drawn = { ...draw(draws, { seed: 1, pops: 2, faults: new Set() }), epochMs: EPOCH_MS, speed: 60 };
    const network = new ClusterNetwork(
      new VirtualNetwork(new CoalescingClock(clock), random, drawn.network),
      {
        clock,
        random,
        revocations: { read: readRevocations },
        tap: { rejected: (_by, _author, topic, code) => this.refused(topic, code) },
      },
    );
    const env = { PRESAGE_STORAGE_OBJECTS: '10000', PRESAGE_MEMORY_HISTORY: '8MiB' };
    const common = {
      clock,
      network,
      random,
      config: loadConfig({ env, cwd: '/' }),
      work: new SharedWork(),
      disk: drawn.disk,
      speed: drawn.speed,
      logLines: 50,
      happened: () => undefined,
      origin: new VirtualOrigin(clock, drawn.resources, random, drawn.origin),
    };
    const [first, second] = credentialsOf(2, 2, charterOf(EPOCH_MS, drawn.speed));
    this.victim = new SimulatedPop({ ...common, index: 0, credentials: first! });
    this.hostile = new SimulatedPop({
      ...common,
      index: 1,
      credentials: second!,
      lies: { network: tampering },
    });
    const watch = new Watch([], () => clock.now);
    this.#workload = new Workload({ drawn, draws, clock, watch, pops: () => [this.victim, this.hostile] });
  }

  /** Returns a function that provides a running cluster. */
  static onDemand(tampering?: Tampering): () => Promise<FuzzedCluster> {
    let cluster: FuzzedCluster | undefined;
    return async () => {
      if (cluster && cluster.#clock.now < cluster.#endsAt && !cluster.#problem()) return cluster;
      cluster = new FuzzedCluster(tampering);
      await Promise.all([
        cluster.victim.start(),
        cluster.hostile.start(),
        cluster.#clock.runSettled(EPOCH_MS),
      ]);
      mustHold(cluster.pop.peers.connected().length === 1, 'the PoPs are not connected');
      cluster.#workload.start();
      return cluster;
    };
  }

  get pop(): Pop {
    return this.victim.running!;
  }

  /** Records the code with which the victim refused a message. */
  refused(name: string, code: unknown): void {
    if (code === 'INTERNAL') this.#thrown = `${name} throws`;
  }

  /** Advances virtual time. Throws if an actor of the victim has failed, or if it met an error without a code. */
  async run(ms: number): Promise<void> {
    await this.#clock.runSettled(ms);
    const problem = this.#problem();
    if (problem)
      mustHold(false, `${problem}: ${this.victim.log.lines.findLast((line) => /error|warn/.test(line))}`);
  }

  #problem(): string | undefined {
    return (
      this.#thrown ??
      [...this.victim.metrics.values.keys()].find((name) => /^actor_failures|INTERNAL/.test(name))
    );
  }
}

const shared = FuzzedCluster.onDemand();
let current: FuzzedCluster | undefined;
let delivered = 0;

/** Hands a decoded input to a running PoP. */
export async function deliver(send: (cluster: FuzzedCluster) => unknown): Promise<void> {
  const cluster = current ?? (await shared());
  current = ++delivered % BATCH === 0 ? undefined : cluster;
  send(cluster);
  if (!current) await cluster.run(BATCH_MS);
}

/** Returns a check that decodes a message, and publishes it to a running PoP. */
export function published<T>(topic: GossipTopic<T>): (input: Uint8Array) => Promise<void> {
  const decode = roundTrip(topic.message.decode, topic.message.encode);
  return (input) => {
    const message = decode(input);
    return deliver(({ hostile }) => hostile.running?.gossip.publish(topic, message));
  };
}

/** Returns a check that decodes a request, and sends it to a running PoP. */
export function called<T, R>(protocol: StreamProtocol<T, R>): (input: Uint8Array) => Promise<void> {
  const decode = roundTrip(protocol.request.decode, protocol.request.encode);
  return (input) => {
    const request = decode(input);
    return deliver((cluster) =>
      cluster.hostile.running?.streams
        .call(cluster.victim.id, { ...protocol, concurrency: Number.POSITIVE_INFINITY }, request, {
          deadlineMs: 1_000,
        })
        .catch((error) => cluster.refused(protocol.name, error.data?.code)),
    );
  };
}
