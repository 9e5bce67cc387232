import { createHmac } from 'node:crypto';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { FrontKind } from '../../../protocol/purge/invalidation/fronts.ts';
import type { Identity } from '../../cluster/identity.ts';
import type { Config } from '../../config/config.ts';
import type { Adapter, FrontSettings } from './kinds/adapter.ts';
import { ats } from './kinds/ats.ts';
import { leaseOnly } from './kinds/lease.ts';
import { nginx } from './kinds/nginx.ts';
import { varnish } from './kinds/varnish.ts';

export const ADAPTERS: Readonly<Record<FrontKind, Adapter>> = { nginx, varnish, ats, lease: leaseOnly };

/** Lease of a response that cannot be purged from the front. A purge waits for its end. */
export const SHORT_LEASE_SECONDS = 2;
const LONG_LEASE_SECONDS = 60;

/** Completes the configuration with the defaults of a kind of front. */
export function frontSettings(
  kind: FrontKind,
  { address, lease, log, cache }: Config['front'],
  { name, privateKey }: Pick<Identity, 'name' | 'privateKey'>,
): FrontSettings {
  const adapter = ADAPTERS[kind];
  const preset = adapter.purger ? LONG_LEASE_SECONDS : SHORT_LEASE_SECONDS;
  const key = privateKey.export({ type: 'pkcs8', format: 'der' });
  return {
    kind,
    name,
    cache,
    address: address ?? { host: '127.0.0.1', port: 80 },
    leaseSeconds: lease === undefined ? preset : Math.ceil(lease / 1000),
    log: log ?? adapter.log,
    secret: createHmac('sha256', key).update('front recall').digest('hex').slice(0, 32),
  };
}

/** Throws `CONFIG_INVALID` if a path could end its string, or name a variable, in the configuration of a front. */
export function checkPaths(paths: Pick<FrontSettings, 'log' | 'cache'>): void {
  for (const key of ['log', 'cache'] as const) {
    const path = paths[key] ?? '';
    if (!/["'\\$\p{Cc}]/u.test(path)) continue;
    throw new PresageError('CONFIG_INVALID', `front.${key} = ${path}: the front would misread this path`, {
      remedy:
        'Choose a path without quotes, backslashes, dollar signs and line breaks, and restart the daemon.',
    });
  }
}
