import { loadConfig } from '../../../node/config/config.ts';

const { cluster, p2p } = loadConfig({ env: {}, cwd: '/' });

/**
 * Flags for a PoP as operators run it. They restore the defaults that `startDaemon` changes for other tests, and start HTTP
 * threads even on a machine with too few cores to get them by default.
 */
export const AS_SHIPPED: readonly string[] = [
  ...['--http-threads', '2'],
  ...['--cluster-audit', String(cluster.audit)],
  ...['--p2p-patience', `${p2p.patience}ms`],
];
