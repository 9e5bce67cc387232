import type { World } from '../../protocol/core/ports/world.ts';
import type { Config } from '../config/config.ts';
import type { LogDemand } from '../http/demand.ts';
import { listenSyslog } from '../ingest/logs/syslog.ts';
import type { OnClose, Pop } from './pop.ts';

/** Receives access logs by syslog, if configured. */
export async function openSyslog(
  config: Pick<Config, 'ingest'>,
  { logDemand, observations }: Pick<Pop, 'observations'> & { readonly logDemand: LogDemand },
  { clock, log, metrics }: World,
  onClose: OnClose,
): Promise<void> {
  if (!config.ingest.syslog) return;
  const syslog = await listenSyslog(
    { listen: config.ingest.syslog, host: config.ingest.host },
    {
      clock,
      log,
      metrics,
      receive: (batch) => {
        for (const seen of batch) {
          const demand = logDemand.of(seen, config.ingest.host);
          if (typeof demand === 'string') metrics.count('ingest_refused_total', { code: demand });
          else observations.push(demand);
        }
      },
    },
  );
  onClose('syslog', () => syslog.close());
}
