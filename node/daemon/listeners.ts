import type { World } from '../../protocol/ports/world.ts';
import type { Config } from '../config/config.ts';
import { type EdgeTls, readTls } from '../http/connections/certificates.ts';
import type { Edge } from '../http/edge.ts';
import type { LogDemand } from '../ingest/demand.ts';
import { listenSyslog } from '../ingest/syslog.ts';
import type { OnClose, Pop } from './pop.ts';

/** Time after `http.grace` for storing the last responses, real ms. */
const STORE_MS = 5_000;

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
      ...{ clock, log, metrics },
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

/** Serves HTTP, if configured. Returns the URL of the listener. */
export async function openHttp(
  config: Config,
  edge: Edge,
  whyNotReady: () => string | undefined,
  world: World,
  onClose: OnClose,
  onCertificates: (tls: EdgeTls) => void,
): Promise<string | undefined> {
  if (!config.http.listen) return undefined;
  const tls = await readTls(config);
  edge.whyNotReady = whyNotReady;
  const listener = await edge.listen(config.http.listen.host, config.http.listen.port, tls);
  const { grace } = config.http;
  onClose('http', () => edge.close(grace), grace + STORE_MS);
  if (tls) {
    onCertificates(tls);
    const apply = (next: EdgeTls) => {
      listener.renew(next);
      onCertificates(next);
    };
    const renew = () => void renewTls(config, apply, world);
    process.on('SIGHUP', renew);
    onClose('certificate renewal', () => void process.off('SIGHUP', renew));
  }
  return `${tls ? 'https' : 'http'}://${listener.address}`;
}

/** Reloads the TLS certificates for new connections. Keeps the previous ones if a file is invalid. */
async function renewTls(config: Config, apply: (tls: EdgeTls) => void, { log }: World): Promise<void> {
  try {
    const tls = await readTls(config);
    if (tls) apply(tls);
    log.info('TLS certificates reloaded');
  } catch (error) {
    log.error('TLS certificates could not be reloaded; keeping the previous ones', { error });
  }
}
