import { Resolver } from 'node:dns/promises';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { printProblem } from '../../../protocol/core/problems.ts';
import { siteWarnings } from '../../../protocol/sites/warnings.ts';
import { loadCharter, loadMembership } from '../../cluster/files.ts';
import { previewCharter } from '../../cluster/standalone.ts';
import type { Config } from '../../config/config.ts';
import { ZoneList } from '../../dns/zones/list.ts';
import { checkChallenges } from './challenges.ts';
import { checkClock } from './clock.ts';
import { checkClients, checkDaemon, queryDaemon } from './daemon.ts';
import { checkDelegation } from './delegation.ts';
import { checkCertificate, checkCharter, checkTls } from './documents.ts';
import { checkDisk, checkPrivileges } from './files.ts';
import { type Finding, failure, mapConcurrently, PROBE_MS, skipped, warning } from './finding.ts';
import { checkGeoDatabase } from './geo.ts';
import { checkOutages, checkSecrets, probeOrigins } from './origins.ts';
import { checkPeers } from './peers.ts';
import { checkPorts } from './ports.ts';
import { checkProxy } from './proxy.ts';

export type Diagnosis = Finding & { readonly check: string };
type Findings = Finding[] | Promise<Finding[]>;

/** Runs all checks concurrently, with or without a running daemon. One that fails does not stop the others. */
export async function diagnose(
  config: Config,
  options: { readonly resolver?: string },
): Promise<Diagnosis[]> {
  const { key, certificate, charter: charterFile } = config.cluster;
  const findings: Diagnosis[] = [];
  const load = <T>(check: string, loading: Promise<T>) =>
    loading.catch((error) => void findings.push(failedCheck(check, error)));
  const membership =
    key && certificate
      ? await load('certificates', loadMembership({ key, certificate }, Date.now()))
      : undefined;
  const readCharter = async () => {
    if (charterFile === undefined) return previewCharter(config);
    return membership && (await loadCharter(charterFile, membership)).charter;
  };
  const charter = await load('charter', readCharter());
  const daemon = await load('daemon', queryDaemon(config.dataDir));
  const origins = probeOrigins(charter?.sites ?? [], config);
  // Without the daemon, the addresses of the other PoPs are unknown.
  const addresses = membership &&
    daemon && [
      ...membership.own.addressesV4,
      ...membership.own.addressesV6,
      ...daemon.peers.flatMap((peer) => peer.addresses),
    ];

  const checks: Record<string, () => Findings> = {
    clients: () => checkClients(daemon),
    daemon: () => checkDaemon(daemon, config),
    clock: async () => checkClock(await origins, membership?.own),
    ports: () => checkPorts(config, daemon !== undefined),
    privileges: () => checkPrivileges(config),
    certificates: async () => [
      ...(membership ? checkCertificate(membership.own, config) : []),
      ...(await checkTls(config)),
      ...(charter ? await checkChallenges(config, charter, options.resolver) : []),
    ],
    countries: () => checkGeoDatabase(config.geo.database, Date.now()),
    charter: async () => [
      ...(membership && charter ? await checkCharter(charter, membership.own, config, daemon) : []),
      ...siteWarnings(charter?.sites ?? []).map((text) =>
        warning(text, 'Correct it, and check it with `presage rules`.'),
      ),
    ],
    peers: () => (certificate ? checkPeers(config, daemon) : []),
    disk: () => checkDisk(config, daemon?.status.storage.diskBytes),
    ...(config.proxy.url !== undefined && { proxy: () => checkProxy(config, charter) }),
    origin: async () => [
      ...(await origins).map(({ finding }) => finding),
      ...(daemon ? [] : checkSecrets(charter?.sites ?? [], config)),
      ...checkOutages(charter?.sites ?? [], config),
    ],
    dns: () => checkZones(config, charter, { ...options, addresses }),
  };
  const results = Object.entries(checks).map(async ([check, run]) => {
    const found = await (async () => run())().catch((error) => [failedCheck(check, error)]);
    const all = [...findings.filter((one) => one.check === check), ...found];
    return (all.length > 0 ? all : [skipped('nothing to check')]).map((finding) => ({ check, ...finding }));
  });
  return (await Promise.all(results)).flat();
}

/** Converts an error to a finding. */
export function failedCheck(check: string, error: unknown): Diagnosis {
  const { message, remedy } = coded(
    error,
    error instanceof Error && 'syscall' in error ? 'STORE_IO' : 'INTERNAL',
  );
  return { check, ...failure(message, remedy) };
}

async function checkZones(
  config: Config,
  charter: Charter | undefined,
  options: { readonly resolver?: string; readonly addresses: readonly string[] | undefined },
): Promise<Finding[]> {
  const resolver = new Resolver({ timeout: PROBE_MS / 2, tries: 2 });
  if (options.resolver !== undefined) resolver.setServers([options.resolver]);
  const { apexes, problems } = await ZoneList.read(config, () => charter ?? { sites: [] });
  const zones = apexes.map((apex) => apex.replace(/\.$/, '')).filter((zone) => zone !== '');
  const lookup = { resolver, port: 53, pops: options.addresses };
  const delegations = await mapConcurrently(zones, (zone) => checkDelegation(zone, lookup));
  return [
    ...problems.map((problem) => warning(printProblem(problem), 'Correct the zone file.')),
    ...delegations.flat(),
  ];
}
