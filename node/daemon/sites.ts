import { coded } from '../../protocol/errors.ts';
import type { World } from '../../protocol/ports/world.ts';
import { type Problem, problem } from '../../protocol/problems.ts';
import type { ActiveCharter } from '../cluster/charter.ts';
import type { Identity } from '../cluster/identity.ts';
import { SITE_KEYS, standaloneCharter } from '../cluster/standalone.ts';
import { type Explained, explainConfig } from '../config/config.ts';
import type { OnClose } from './pop.ts';

/**
 * Reloads the sites of a standalone PoP on SIGHUP. If the file is wrong, all previous sites stay. Returns a function that
 * lists this as a problem, until a reload succeeds.
 */
export function followSites(
  explained: Explained,
  { membership, privateKey }: Identity,
  charters: ActiveCharter,
  { log, metrics }: Pick<World, 'log' | 'metrics'>,
  onClose: OnClose,
): () => readonly Problem[] {
  let problems: Problem[] = [];
  const reload = () => {
    try {
      const { config, entries, warnings } = explainConfig(explained.sources);
      for (const warning of warnings) log.warn(warning);
      // Only a restart makes this PoP a member. Until then, it would have no site.
      if (config.cluster.charter !== undefined) return;
      const { region, epoch } = explained.config;
      const charter = standaloneCharter({ ...config, region, epoch }, privateKey);
      if (charters.replace(charter)) log.info('sites reloaded', { sites: charter.sites.map(({ id }) => id) });
      explained.entries = explained.entries.map(
        (entry, at) => (SITE_KEYS.includes(entry.key) && entries[at]) || entry,
      );
      problems = [];
    } catch (error) {
      const { code, message } = coded(error);
      metrics.count('errors_total', { code });
      log.error('sites could not be reloaded; keeping the previous ones', { error });
      const what = `the configuration was refused (${message.split('\n')[0]})`;
      problems = [problem('CONFIGURATION_REFUSED', what, 'correct it, and send SIGHUP again')];
    }
  };
  if (!membership) {
    process.on('SIGHUP', reload);
    onClose('reloading of sites', () => void process.off('SIGHUP', reload));
  }
  return () => problems;
}
