import { META } from '../../../actors/services/storage/meta.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';

const KEY = 'public audience';

/**
 * Returns the default of `dns.audience`. Releases before 0.5.0 treated every PoP as one for subscribers, and an upgrade
 * must not take such a PoP out of DNS. Call it before the store is opened, which records a start.
 */
export async function defaultAudience(
  database: Database,
  hasPeers: boolean,
): Promise<'public' | 'subscribers'> {
  const meta = database.table(META);
  if (await meta.get(KEY)) return 'public';
  if (hasPeers || (await meta.get('incarnation'))) return 'subscribers';
  // A PoP must also start on a full disk.
  await meta.put(KEY, 1).catch(() => undefined);
  return 'public';
}
