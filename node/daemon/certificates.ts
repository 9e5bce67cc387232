import type { Authority } from '../../actors/services/certificates/authority.ts';
import { Holdings } from '../../actors/services/certificates/holdings.ts';
import type { CertificateState } from '../../actors/services/certificates/renewer.ts';
import type { Certifying } from '../../actors/supervision/parts.ts';
import type { ActorReferences } from '../../actors/supervision/references.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { MAX_OF_ISSUER } from '../../protocol/routing/text-record.ts';
import type { Audience } from '../../protocol/sites/audience.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { ClusterDocuments } from '../cluster/documents.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { ZoneList } from '../dns/zones/list.ts';
import type { Edge } from '../http/edge.ts';
import { Secrets, secretsDirectory } from '../http/origins/secrets.ts';
import type { AcmeClientDeps, Proof } from '../http/tls/acme/client.ts';
import { inspectChain, isTrusted } from '../http/tls/chain.ts';
import { challengeZones, nameInZones } from '../http/tls/challenge-zones.ts';
import { holdingTable } from '../http/tls/holding-table.ts';
import { httpChallenges } from '../http/tls/http-challenges.ts';
import { certificateProblems } from '../http/tls/problems.ts';
import type { Network } from '../p2p/network/network.ts';
import type { Store } from '../storage/storage.ts';

/** Time for which PoPs serve a proof, real ms. The validation times out before it ends. */
const PROOF_MS = 5 * 60_000;
/** Longest wait for the PoPs to confirm proofs, real ms. A stuck PoP must not prevent every renewal. */
const CONFIRM_MS = 10_000;
/** Maximum number of proofs in one request. They must fit into one gossip message. */
const PROOFS_MAX = 12;
/** Interval at which an order checks whether its proofs have room, real ms. */
const ROOM_MS = 1_000;

export interface AutomaticCertificates {
  readonly holdings: Holdings;
  states(): CertificateState[];
  /** Starts ordering. Call this once the listeners can answer challenges. */
  start(): void;
  /** Ends ordering for good. Call this before the listeners close, or an order in progress would count as failed. */
  stop(): void;
  /** Returns the problems for `status`. */
  problems(): Problem[];
}

interface Needs {
  readonly operator: ClusterDocuments;
  readonly sites: Sites;
  readonly store: Store;
  readonly edge: Edge;
  readonly zones: ZoneList;
  readonly peers: Peers;
  readonly audience: Audience;
  readonly network: Pick<Network, 'known'> | undefined;
  nameOf(pop: PopId): string | undefined;
  /** Must not be called before the actors have started. */
  actors(): ActorReferences;
  certificateAuthority(deps: AcmeClientDeps): Authority;
}

/** Loads the certificates of the sites with `certificate = "auto"`. Returns them with what their renewer needs. */
export async function openCertificates(
  pop: Needs,
  config: Pick<Config, 'p2p' | 'dns'>,
  identity: Identity,
  world: World,
): Promise<{ certificates: AutomaticCertificates; certifying: Certifying }> {
  const { operator, store, edge } = pop;
  const { clock, log } = world;
  const { name, privateKey, storageKey = privateKey } = identity;
  const holdings = await Holdings.open(name, store.database.table(holdingTable(storageKey)), log);
  edge.challengeResponse = httpChallenges({ ...pop, texts: store.texts, clock });
  let states = (): CertificateState[] => [];
  let isListening = false;
  const listen = (isNow: boolean) => {
    isListening = isNow;
    pop.actors().certificates.notify({ type: 'review' });
  };
  return {
    certifying: {
      holdings,
      chains: { inspect: inspectChain, isTrusted },
      expectsPeers: config.p2p.bootstrap.length > 0,
      members: () => membersOf(pop),
      revocations: () => operator.revocations.revoked.length,
      authority: (signal) => authorityOf(pop, config, identity, world, signal),
      isListening: () => isListening,
      show: (current) => {
        states = current;
      },
    },
    certificates: {
      holdings,
      states: () => states(),
      start: () => listen(true),
      stop: () => listen(false),
      problems: () => [...certificateProblems(states(), clock.now()), ...listenerProblems(pop, holdings)],
    },
  };
}

/** Founders count before they have connected, so that the PoPs of a new cluster do not all order. */
function membersOf({ operator, network, nameOf, peers }: Needs): Map<PopId, string> {
  const founders = operator.members.cluster()?.founders ?? [];
  const members = new Map(founders.map(({ certificate: { pop, name } }) => [pop, name]));
  for (const pop of network?.known() ?? []) members.set(pop, nameOf(pop) ?? pop);
  for (const { pop } of operator.revocations.revoked) members.delete(pop);
  members.delete(peers.self);
  return members;
}

/** Returns the client of certificate authorities, whose proofs all PoPs serve. */
function authorityOf(
  { operator, zones, actors, store, certificateAuthority }: Needs,
  { dns }: Pick<Config, 'dns'>,
  { privateKey }: Identity,
  { clock }: World,
  signal: AbortSignal,
): Authority {
  const issue = (proofs: readonly Proof[]) => {
    const bodies = proofs.map((proof) => ({ ...proof, expiresAt: Math.floor(clock.now()) + PROOF_MS }));
    const request = { kind: store.texts.name, bodies, wait: true, waitMs: CONFIRM_MS };
    return actors().notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), 2 * CONFIRM_MS);
  };
  const authority = certificateAuthority({
    popKey: privateKey,
    signal,
    nameInZones: (name) =>
      nameInZones(name, challengeZones(zones.apexes, operator.charters.current()), dns.resolver),
    async publish(proofs) {
      const starts = [...proofs.keys()].filter((at) => at % PROOFS_MAX === 0);
      await Promise.all(starts.map((at) => issue(proofs.slice(at, at + PROOFS_MAX))));
    },
  });
  return {
    advise: (held) => authority.advise(held),
    revoke: (held) => authority.revoke(held),
    async order(order) {
      // With many sites, earlier proofs fill the room for short-lived records, and the order would fail. They soon expire.
      const latest = clock.monotonic() + PROOF_MS;
      while (
        store.texts.size + order.names.length > MAX_OF_ISSUER &&
        clock.monotonic() < latest &&
        !signal.aborted
      )
        await sleep(clock, ROOM_MS);
      return authority.order(order);
    },
  };
}

/** Returns an ACME client that is loaded on first use, because most PoPs have no automatic certificates. */
export function acmeAuthority(config: Config, deps: AcmeClientDeps): Authority {
  const externalAccount = (secret: string) =>
    new Secrets(secretsDirectory(config)).valueOf({ kind: 'acme', secret });
  const client = async () =>
    new (await import('../http/tls/acme/client.ts')).AcmeClient({ ...deps, externalAccount });
  return {
    order: async (order) => (await client()).order(order),
    advise: async (held) => (await client()).advise(held),
    revoke: async (held) => (await client()).revoke(held),
  };
}

function listenerProblems({ edge }: Needs, { wanted }: Holdings): Problem[] {
  const { listeners, tls } = edge.listeners.plan;
  const hasHttps = listeners.some(({ secure }) => secure);
  if (wanted.size > 0 && listeners.length > 0 && !hasHttps)
    return [
      problem(
        'NO_HTTPS_LISTENER',
        'no listener uses the automatic certificates',
        'add an https address to http.listen, and send SIGHUP',
      ),
    ];
  if (wanted.size === 0 && hasHttps && !tls)
    return [
      problem(
        'NO_HTTPS_CERTIFICATE',
        'HTTPS has no certificate',
        'set certificate = "auto" for a site that allows this PoP, or set http.tls',
      ),
    ];
  return [];
}
