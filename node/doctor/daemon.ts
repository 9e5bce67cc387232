import { coded } from '../../protocol/errors.ts';
import type { Config } from '../config/config.ts';
import { CANNOT_FOLLOW } from '../network/incompatibility.ts';
import { VERSION } from '../platform/version.ts';
import { rpcClient } from '../rpc/client.ts';
import type { Result } from '../rpc/methods/methods.ts';
import { type Finding, failure, findingOf, ok, reasonOf, skipped, warning } from './finding.ts';

export interface DaemonReport extends Result<'peers'> {
  readonly status: Result<'status'>;
}

/** Returns the state of the daemon, or `undefined` if none runs. Throws if it runs but cannot be queried. */
export async function queryDaemon(dataDir: string): Promise<DaemonReport | undefined> {
  const client = rpcClient(dataDir);
  try {
    return { status: await client.call('status', {}), ...(await client.call('peers', {})) };
  } catch (error) {
    if (['ENOENT', 'ENOTDIR', 'ECONNREFUSED'].includes(reasonOf(coded(error).cause ?? error)))
      return undefined;
    throw error;
  }
}

export function checkDaemon(
  daemon: DaemonReport | undefined,
  { dataDir, origin, tables, cluster }: Config,
): Finding[] {
  if (!daemon) {
    const remedy = 'Name the configuration with --config, set `origin`, or run `presage join`.';
    const configured = origin !== undefined || 'sites' in tables.values || cluster.charter !== undefined;
    return [
      configured ? skipped(`no daemon responds in ${dataDir}`) : warning('no site is configured', remedy),
    ];
  }
  const { name, version, ready, lacks } = daemon.status;
  const findings = lacks.filter((lack) => !lack.includes(CANNOT_FOLLOW)).map(findingOf);
  if (version !== VERSION)
    findings.push(warning(`version ${version} runs, but ${VERSION} is installed`, 'Restart the daemon.'));
  return [
    ready ? ok(`${name} is ready`) : failure(`${name} is not ready`, '`presage status` shows the reason.'),
    ...findings,
  ];
}
