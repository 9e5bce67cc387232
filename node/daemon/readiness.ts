import { whyLittleIsStored } from '../../protocol/advice/advice.ts';
import { REASONS } from '../../protocol/advice/reasons.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { Identity } from '../cluster/identity.ts';
import { presetProblems } from '../cluster/outdated-presets.ts';
import type { Config } from '../config/config.ts';
import { CANNOT_FOLLOW, incompatibilityOf } from '../network/incompatibility.ts';
import type { Memory } from '../platform/memory.ts';
import type { Pop } from './pop.ts';

interface Checked
  extends Pick<Pop, 'operator' | 'peers' | 'store' | 'puller' | 'nameOf' | 'fronts' | 'network'> {
  readonly identity: Identity;
  readonly config: Config;
  readonly memory: Memory;
}

export type Phase = 'starting' | 'running' | 'stopping';

/**
 * Returns why this PoP should get no new clients, in words that anyone may read. Problems with which it still serves
 * correctly do not count: a lost quorum affects all PoPs, and a load balancer would remove them all.
 */
export function whyNotReady(
  { drains, peers, operator, store, fronts }: Pick<Pop, 'fronts' | 'drains' | 'peers' | 'operator' | 'store'>,
  phase: Phase,
): string | undefined {
  if (phase !== 'running') return phase;
  if (drains.of(peers.self)) return 'drained';
  if (operator.charters.current().sites.length === 0) return 'no site';
  if (!store.notices.caughtUp) return 'purges are not reconciled';
  if (store.notices.writeFailure) return 'purges cannot be written';
  if (fronts.own?.isReset === false) return 'the front is not cleared';
  return undefined;
}

/** Returns the current readiness problems, with remedies where the operator can act. */
export function findProblems(pop: Checked, now: number): string[] {
  const { identity, operator, network, store, config, memory } = pop;
  const problems: string[] = [];
  if (!operator.founders.cluster()) {
    problems.push('no list of founders, so the PoPs cannot agree: sign one with `presage keys founders`');
  }
  if (operator.founders.disputed)
    problems.push(
      'a peer has a different list of founders: install the same list on all founders, and none on PoPs that joined later',
    );
  if (operator.charters.needsRestart)
    problems.push('the epoch or horizon in the charter has changed: restart this PoP');
  const lacking = operator.charters.missingVersion();
  const unreadable = operator.charters.unreadable();
  if (unreadable) problems.push(`${unreadable}: upgrade Presage`);
  else if (lacking !== undefined)
    problems.push(`version ${lacking} of the charter was decided, but no peer has sent it yet`);
  if (operator.charters.current().sites.length === 0)
    problems.push('no site: start with --origin URL, add [[sites]] to the configuration, or give a charter');
  const isLinked = network?.known().some((peer) => network.isLinked(peer));
  if (identity.membership && config.p2p.bootstrap.length > 0 && !isLinked) {
    problems.push('no peer is connected: check p2p.bootstrap and that its addresses are reachable');
  }
  if (identity.membership && !store.notices.reconciled)
    problems.push('purges are not reconciled with any peer yet');
  if (memory.spareBytes <= 0)
    problems.push(
      'memory is short, so requests may be rejected: raise memory.total, or lower storage.memory',
    );
  return [
    ...diskProblems(pop),
    ...problems,
    ...releaseProblems(pop),
    ...presetProblems(operator.charters.current().sites),
    ...frontProblems(pop),
    ...peerProblems(pop, now),
  ];
}

function* diskProblems({ store: { notices, replicas }, config }: Checked): Iterable<string> {
  const disk = `the disk of ${config.dataDir}`;
  const remedy = (code: string) =>
    code === 'STORE_FULL' ? `free space on ${disk}` : `check that ${disk} works and is writable`;
  if (notices.writeFailure)
    yield `purges and votes cannot be written (${notices.writeFailure}): ${remedy(notices.writeFailure)}`;
  if (replicas.writeFailure)
    yield `responses cannot be written (${replicas.writeFailure}): ${remedy(replicas.writeFailure)}`;
  if (notices.damaged)
    yield `purges were lost on a damaged disk, so all responses are revalidated for now: check ${disk}`;
  else if (notices.wasDamaged)
    yield `purges were lost on a damaged disk and have been restored or replaced: check ${disk}, then restart this PoP to clear this message`;
}

function* releaseProblems(pop: Checked): Iterable<string> {
  const { network, operator } = pop;
  const name = (peer: PopId) => pop.nameOf(peer) ?? peer;
  for (const peer of network?.known() ?? []) {
    const reason = incompatibilityOf(pop, peer);
    if (reason)
      yield `${name(peer)} ${CANNOT_FOLLOW}, because ${reason}: upgrade the older PoP; until then, DNS leaves ${name(peer)} out`;
  }
  const withheld = operator.withheldCharter();
  if (!withheld) return;
  const { version, features, lacking, unknown } = withheld;
  const waits = `version ${version} of the charter waits, because it uses ${features.join(', ')}`;
  const otherwise = 'or sign a higher version without that';
  if (lacking.length > 0)
    yield `${waits}, which ${lacking.map(name).join(', ')} cannot read: upgrade every such PoP, ${otherwise}`;
  if (unknown.length > 0)
    yield `${waits}, and the release of ${unknown.map(name).join(', ')} is unknown: start or revoke every such PoP, ${otherwise}`;
}

/** Names the sites for which this PoP stores little. The texts have no figures, so that PoPs share a row of the dashboard. */
export function* storingProblems(
  { sites, waits }: Pick<Pop, 'sites' | 'waits'>,
  monotonic: number,
): Iterable<string> {
  for (const { id } of sites.all) {
    const record = waits.read(id, monotonic);
    const reason = record && whyLittleIsStored(record);
    if (reason)
      yield `most requests for the site ${id} wait for the origin, because ${REASONS[reason].why}: run \`presage advise\``;
  }
}

function* frontProblems({ fronts: { own } }: Checked): Iterable<string> {
  const failure = own?.leases.failure ?? own?.checkFailure ?? own?.logFailure;
  if (failure)
    yield `the front does not work correctly (${failure.replaceAll(': ', ', ')}): run \`presage front check\``;
}

function* peerProblems({ peers, puller, store, nameOf }: Checked, now: number): Iterable<string> {
  for (const peer of peers.connected()) {
    const skipped = puller.watchdog.skipped(peer);
    if (skipped.length > 0)
      yield `peer ${nameOf(peer) ?? peer} is skipped because its ${skipped.join(' and ')} are slow or fail: run \`presage status\` there`;
  }
  for (const issuer of store.purges.overBudget(now)) {
    const name = issuer ? (nameOf(issuer) ?? issuer) : 'a PoP without a valid certificate';
    yield `${name} exceeds its purge budget: see \`presage purges\`, and revoke the PoP if the purges are not yours`;
  }
}
