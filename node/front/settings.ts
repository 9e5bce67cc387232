import { createHmac } from 'node:crypto';
import type { FrontKind } from '../../protocol/invalidation/fronts.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import type { Adapter, FrontSettings } from './kinds/adapter.ts';
import { ats } from './kinds/ats.ts';
import { leaseOnly } from './kinds/lease.ts';
import { nginx } from './kinds/nginx.ts';
import { varnish } from './kinds/varnish.ts';

export const ADAPTERS: Readonly<Record<FrontKind, Adapter>> = { nginx, varnish, ats, lease: leaseOnly };

/** Lease of a response that cannot be recalled. A purge waits for its end. */
export const SHORT_LEASE_SECONDS = 2;
const LONG_LEASE_SECONDS = 60;

/** Completes the configuration with the defaults of a kind of front. */
export function frontSettings(
  kind: FrontKind,
  { address, lease, log, cache }: Config['front'],
  { name, privateKey }: Pick<Identity, 'name' | 'privateKey'>,
): FrontSettings {
  const adapter = ADAPTERS[kind];
  const preset = adapter.recaller ? LONG_LEASE_SECONDS : SHORT_LEASE_SECONDS;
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
