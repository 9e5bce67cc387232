import { loadConfig } from '../../../node/config/config.ts';
import type { Pop } from '../../../node/daemon/pop.ts';
import type { Charter, Site } from '../../../protocol/cluster/charter/charter.ts';
import { rendezvous } from '../../../protocol/core/math/rendezvous.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { PurgeScope } from '../../../protocol/purge/invalidation/scopes.ts';
import { type Forge, forgeReplies } from '../../sim/cluster/forger.ts';
import {
  charterOf,
  credentialsOf,
  key16In,
  popOf,
  readRevocations,
  revocationsOf,
  STALE_HOST,
  STRICT_HOST,
} from '../../sim/cluster/operator.ts';
import { CoalescingClock, VirtualClock } from '../../sim/world/clock.ts';
import { VirtualNetwork } from '../../sim/world/links.ts';
import { ClusterNetwork, type Tampering } from '../../sim/world/network.ts';
import { type OriginResource, VirtualOrigin, versionOf } from '../../sim/world/origin.ts';
import { SharedWork } from '../../sim/world/planner.ts';
import { SimulatedPop } from '../../sim/world/pop.ts';

/** The PoPs, in their rendezvous order for the resources of `CompromisedCluster`. */
export const [TRAITOR, VICTIM, THIRD] = [0, 1, 2];
export const idOf = (index: number) => popOf(index).certificate.pop;

export interface CompromisedOptions {
  /** Settings of the site of `resource`. */
  readonly site?: Partial<Site>;
  readonly resource?: Partial<OriginResource>;
  readonly audit?: number;
}

/** Three complete PoPs in virtual time. The first one passes its offers through `forge`. */
export class CompromisedCluster {
  readonly charter: Charter;
  readonly resource: OriginResource;
  /** A resource of a second site, which allows all PoPs. */
  readonly other: OriginResource;
  readonly origin: VirtualOrigin;
  readonly pops: readonly SimulatedPop[];
  forge: Forge = (offered) => offered;
  readonly #clock = new VirtualClock();

  constructor({ site, resource, audit = 0 }: CompromisedOptions) {
    const [clock, random, work] = [this.#clock, seededRandom(1), new SharedWork()];
    const delays = { minMs: 1, maxMs: 2 };
    this.charter = charterOf(600_000, 1, site);
    this.resource = { ...this.#resourceOf(STALE_HOST), ...resource };
    this.other = this.#resourceOf(STRICT_HOST);
    this.origin = new VirtualOrigin(clock, [this.resource, this.other], random, { ...delays, failures: 0 });
    const links = new VirtualNetwork(new CoalescingClock(clock), random, {
      ...delays,
      loss: 0,
      duplicates: 0,
      stragglers: 0,
    });
    const network = new ClusterNetwork(links, { clock, random, revocations: { read: readRevocations } });
    const base = loadConfig({ env: { PRESAGE_CLUSTER_AUDIT: String(audit) }, cwd: '/' });
    const config = {
      ...base,
      storage: { ...base.storage, budget: 16 << 20, objects: 1_000 },
      memory: { ...base.memory, history: 1 << 20 },
    };
    const tampering: Tampering = {
      gossip: (_topic, bytes) => [bytes],
      request: (_protocol, bytes) => bytes,
      reply: (protocol, bytes) => (protocol === 'replica' ? forgeReplies(bytes, this.forge) : bytes),
    };
    this.pops = credentialsOf(3, 3, this.charter).map(
      (credentials, index) =>
        new SimulatedPop({
          index,
          credentials,
          config,
          clock,
          network,
          work,
          random,
          origin: this.origin,
          disk: delays,
          speed: 1,
          logLines: 20,
          happened: () => undefined,
          lies: index === TRAITOR ? { network: tampering } : undefined,
        }),
    );
  }

  static async start(options: CompromisedOptions = {}): Promise<CompromisedCluster> {
    const cluster = new CompromisedCluster(options);
    await cluster.settle(Promise.all(cluster.pops.map((pop) => pop.start())));
    return cluster;
  }

  running(index: number): Pop {
    return this.pops[index]!.running!;
  }

  /** Advances the time until `work` is done and its effects have spread. */
  async settle<T>(work: Promise<T>): Promise<T> {
    let isDone = false;
    const done = work.finally(() => {
      isDone = true;
    });
    await this.#clock.runSettled(60_000, () => isDone);
    await this.#clock.runSettled(500);
    return done;
  }

  /** Requests a resource. `body` is `v1`, `v2`, … for the versions of the origin. */
  async get(index: number, headers: readonly string[] = [], resource = this.resource) {
    const { host, pathname: path } = new URL(`http://${resource.key}`);
    const response = (await this.settle(
      this.pops[index]!.request({ host, path, headers, address: '10.0.0.1' }),
    ))!;
    const version = versionOf(resource, response.body);
    const body = version === undefined ? String(response.body).slice(0, 40) : `v${version}`;
    return { ...response, body, cache: response.headers.get('cache-status') };
  }

  async purge(index: number, scope: PurgeScope): Promise<void> {
    const { store, actors } = this.running(index);
    const bodies = store.purges.purgesFor(this.charter.sites[0]!.id, scope, false);
    const request = { kind: store.purges.name, bodies, wait: false };
    await this.settle(actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 5_000));
  }

  async revokeTraitor(since = 0): Promise<void> {
    this.running(VICTIM).network!.revoke(revocationsOf([idOf(TRAITOR)], 1, since));
    await this.settle(Promise.resolve());
  }

  #resourceOf(host: string): OriginResource {
    const ids = [TRAITOR, VICTIM, THIRD].map(idOf);
    for (let n = 0; ; n += 1) {
      const key = `${host}/${n}`;
      if (rendezvous(key16In(this.charter, key), ids).join() === ids.join())
        return { key, tags: ['all'], size: 100, maxAgeSeconds: 3_600, version: 1 };
    }
  }
}
