import type { World } from '../../protocol/core/ports/world.ts';
import { SiteFile, type SiteFileDeps } from '../admin/canary/site-file.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Explained } from '../config/config.ts';
import type { OnClose } from './pop.ts';

/** Follows the sites of a standalone PoP, and reloads them on SIGHUP. Returns undefined in a cluster. */
export async function followSites(
  explained: Explained,
  { membership, privateKey }: Identity,
  parts: Omit<SiteFileDeps, 'privateKey' | 'log' | 'metrics'>,
  { log, metrics }: Pick<World, 'log' | 'metrics'>,
  onClose: OnClose,
): Promise<SiteFile | undefined> {
  if (membership) return undefined;
  const file = new SiteFile(explained, { ...parts, privateKey, log, metrics });
  await file.restore();
  file.record();
  const reload = () => file.reload();
  process.on('SIGHUP', reload);
  onClose('reloading of sites', () => void process.off('SIGHUP', reload));
  return file;
}
