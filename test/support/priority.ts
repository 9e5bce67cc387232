import { spawnSync } from 'node:child_process';

const SETPRIV = '/usr/bin/setpriv';

/** Flags of `setpriv`. As root, the HTTP threads of a PoP would go before the other servers that share their cores. */
export const WITHOUT_PRIORITY: readonly string[] = ['--bounding-set=-sys_nice', '--inh-caps=-sys_nice'];

/** Returns a launcher that applies these flags, or none where they cannot be applied, as for an ordinary user. */
export const withoutPriority = (): string[] =>
  spawnSync(SETPRIV, [...WITHOUT_PRIORITY, 'true']).status === 0 ? [SETPRIV, ...WITHOUT_PRIORITY] : [];
