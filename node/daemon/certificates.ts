import { setTimeout as sleep } from 'node:timers/promises';
import type { PopId } from '../../protocol/ids.ts';
import type { World } from '../../protocol/ports/world.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { Proof } from '../tls/acme/client.ts';
import type { Authority } from '../tls/authority.ts';
import { challengeZones, nameInZones } from '../tls/challenge-zones.ts';
import { holdingTable } from '../tls/holding-table.ts';
import { Holdings } from '../tls/holdings.ts';
import { httpChallenges } from '../tls/http-challenges.ts';
import { CertificateKeeper } from '../tls/keeper.ts';
import { certificateProblems } from '../tls/problems.ts';
import type { OnClose, Pop } from './pop.ts';

/** Time for which PoPs serve a proof, real ms. The validation times out before it ends. */
const PROOF_MS = 5 * 60_000;
/** Longest wait for the PoPs to confirm proofs, real ms. A stuck PoP must not prevent every renewal. */
const CONFIRM_MS = 10_000;
/** Time for the DNS threads of all PoPs to get a confirmed proof, real ms. */
const THREADS_MS = 500;
/** Maximum number of proofs in one request. They must fit into one gossip message. */
const PROOFS_MAX = 12;

export interface AutomaticCertificates {
  readonly holdings: Holdings;
  readonly keeper: CertificateKeeper;
  /** Starts ordering. Call this once the listeners can answer challenges. */
  start(): void;
  /** Returns the problems for `status`. */
  problems(): string[];
}

/** Loads the certificates of the sites with `certificate = "auto"`, and keeps them in line with the charter. */
export async function openCertificates(
  pop: Pop,
  config: Config,
  identity: Identity,
  world: World,
  onClose: OnClose,
): Promise<AutomaticCertificates> {
  const { operator, store, streams, peers, edge } = pop;
  const { clock, log, metrics } = world;
  const { name, privateKey } = identity;
  const holdings = await Holdings.open(name, store.database.table(holdingTable(privateKey)), log);
  const follow = () => holdings.follow(operator.charters.current(), operator.revocations.revoked.length);
  operator.charters.watch(follow);
  operator.revocations.watch(follow);
  follow();
  edge.challengeResponse = httpChallenges({ ...pop, texts: store.texts, clock });

  const closing = new AbortController();
  const keeper = new CertificateKeeper({
    holdings,
    streams,
    peers,
    clock,
    log,
    metrics,
    name,
    members: () => membersOf(pop),
    expectsPeers: config.p2p.bootstrap.length > 0,
    authority: acmeAuthority(pop, config, identity, world, closing.signal),
  });
  return {
    holdings,
    keeper,
    start() {
      keeper.start();
      onClose('certificates', () => {
        closing.abort();
        return keeper.close();
      });
    },
    problems: () => [
      ...certificateProblems(keeper.states(), clock.now()),
      ...listenerProblems(pop, holdings),
    ],
  };
}

/** Founders count before they have connected, so that the PoPs of a new cluster do not all order. */
function membersOf({ operator, network, nameOf, peers }: Pop): Map<PopId, string> {
  const founders = operator.founders.cluster()?.founders ?? [];
  const members = new Map(founders.map(({ certificate: { pop, name } }) => [pop, name]));
  for (const pop of network?.known() ?? []) members.set(pop, nameOf(pop) ?? pop);
  for (const { pop } of operator.revocations.revoked) members.delete(pop);
  members.delete(peers.self);
  return members;
}

/** Returns a client that is loaded on first use, because most PoPs have no automatic certificates. */
function acmeAuthority(
  { operator, zones, actors, store }: Pop,
  { dns }: Config,
  { privateKey }: Identity,
  { clock }: World,
  signal: AbortSignal,
): Authority {
  const issue = (proofs: readonly Proof[]) => {
    const bodies = proofs.map((proof) => ({ ...proof, expiresAt: Math.floor(clock.now()) + PROOF_MS }));
    const request = { kind: store.texts.name, bodies, wait: true, waitMs: CONFIRM_MS };
    return actors.notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 2 * CONFIRM_MS);
  };
  const client = async () => {
    const { AcmeClient } = await import('../tls/acme/client.ts');
    return new AcmeClient({
      popKey: privateKey,
      signal,
      nameInZones: (name) =>
        nameInZones(name, challengeZones(zones.apexes, operator.charters.current()), dns.resolver),
      async publish(proofs) {
        const starts = [...proofs.keys()].filter((at) => at % PROOFS_MAX === 0);
        await Promise.all(starts.map((at) => issue(proofs.slice(at, at + PROOFS_MAX))));
        await sleep(THREADS_MS);
      },
    });
  };
  return {
    order: async (order) => (await client()).order(order),
    advise: async (held) => (await client()).advise(held),
    revoke: async (held) => (await client()).revoke(held),
  };
}

function listenerProblems({ edge }: Pop, { wanted }: Holdings): string[] {
  const { listeners, tls } = edge.listeners.plan;
  const hasHttps = listeners.some(({ secure }) => secure);
  if (wanted.size > 0 && listeners.length > 0 && !hasHttps)
    return [
      'no listener uses the automatic certificates: add an https address to http.listen, and send SIGHUP',
    ];
  if (wanted.size === 0 && hasHttps && !tls)
    return [
      'HTTPS has no certificate: set certificate = "auto" for a site that allows this PoP, or set http.tls',
    ];
  return [];
}
