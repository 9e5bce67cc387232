import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { canonicalPrefix } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import { SHIPPED } from '../../support/shipped.ts';
import { credentialsOf, readRevocations } from '../cluster/operator.ts';
import { CoalescingClock, type VirtualClock } from '../world/clock.ts';
import { VirtualNetwork } from '../world/links.ts';
import { ClusterNetwork, type Tampering } from '../world/network.ts';
import { SharedWork } from '../world/planner.ts';
import { SimulatedPop } from '../world/pop.ts';
import type { SeededDraws } from '../world/random.ts';
import type { Servers } from '../world/server.ts';
import { OCEAN_MS, type Settings } from './settings.ts';

/** Time in which the PoPs start and connect, virtual ms. */
const START_MS = 3_000;
/** Longest wait for the acknowledgments of a purge, virtual ms. */
const PURGE_MS = 10_000;
const LINKS = { loss: 0, duplicates: 0, minMs: 5, stragglers: 0 };

/** A message between two PoPs. */
export interface Message {
  readonly protocol: string;
  readonly bytes: Uint8Array;
  readonly to: number;
  readonly isReply: boolean;
}

export interface ClusterOptions {
  readonly settings: Pick<Settings, 'pops' | 'sizes' | 'heuristic' | 'audit' | 'hasOcean'>;
  readonly charter: Charter;
  /** Number of log lines that each PoP keeps. */
  readonly logLines: number;
  /** See `SimulatedPopOptions`. */
  readonly chunkMs?: number;
  readonly origin: Servers;
  overhear(message: Message): void;
}

/** Builds PoPs on a network without faults. */
export function buildCluster(
  clock: VirtualClock,
  draws: SeededDraws,
  { settings, charter, logLines, chunkMs, origin, overhear }: ClusterOptions,
): SimulatedPop[] {
  const { pops, sizes, heuristic, audit, hasOcean } = settings;
  const links = new VirtualNetwork(new CoalescingClock(clock), draws.apart().random, {
    ...LINKS,
    maxMs: hasOcean ? 15 : 60,
  });
  for (let far = 1; hasOcean && far < pops; far++) {
    links.slow(0, far, OCEAN_MS.pops);
    links.slow(far, 0, OCEAN_MS.pops);
  }
  const network = new ClusterNetwork(links, {
    clock,
    random: draws.apart().random,
    revocations: { read: readRevocations },
  });
  const config = {
    ...SHIPPED,
    ...sizes,
    p2p: { ...SHIPPED.p2p, bootstrap: pops > 1 ? ['simulated'] : [] },
    http: { ...SHIPPED.http, heuristic },
    cluster: { ...SHIPPED.cluster, audit },
  };
  const work = new SharedWork();
  return credentialsOf(pops, pops, charter).map(
    (credentials, index) =>
      new SimulatedPop({
        index,
        credentials,
        config,
        clock,
        network,
        origin,
        work,
        random: draws.apart().random,
        disk: { minMs: 1, maxMs: 8 },
        speed: 1,
        logLines,
        chunkMs,
        lies: { network: wiretap(overhear) },
        happened: () => undefined,
      }),
  );
}

export function wiretap(overhear: ClusterOptions['overhear']): Tampering {
  const read = (isReply: boolean) => (protocol: string, bytes: Uint8Array, to: number) => {
    overhear({ protocol, bytes, to, isReply });
    return bytes;
  };
  return {
    gossip: (topic, bytes, to) => [read(false)(topic, bytes, to)],
    request: read(false),
    reply: read(true),
  };
}

export async function startAll(pops: readonly SimulatedPop[], clock: VirtualClock): Promise<void> {
  const started = Promise.all(pops.map((pop) => pop.start()));
  await clock.runSettled(START_MS);
  await started;
}

/** Purges a prefix or a surrogate key, and waits for the acknowledgments. */
export async function purgeAt(
  { running }: SimulatedPop,
  host: string,
  what: { readonly path: string } | { readonly url: string } | { readonly tag: string },
  isSoft: boolean,
): Promise<void> {
  const site = running?.sites.ofHost(host);
  if (!running || !site) throw new Error(`no PoP serves ${host}`);
  const { purges } = running.store;
  const bodies = purges.purgesFor(
    site.id,
    'tag' in what
      ? { kind: 'tag', tag: what.tag }
      : 'url' in what
        ? { kind: 'url', key: (host + what.url) as ResourceKey }
        : { kind: 'prefix', prefix: canonicalPrefix(host, what.path, keyingOf(site)) },
    isSoft,
  );
  const request = { kind: purges.name, bodies, wait: true, waitMs: PURGE_MS };
  await running.actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 2 * PURGE_MS);
}
