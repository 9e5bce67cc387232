import { printEndpoint } from '../config/units.ts';
import { readTls } from '../http/connections/certificates.ts';
import type { Listening } from '../http/connections/listener.ts';
import { listenSyslog } from '../ingest/syslog.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import { VERSION } from '../platform/version.ts';
import type { EventHub } from '../rpc/events.ts';
import { bindMethods } from '../rpc/methods/method.ts';
import { METHODS, type MethodNeeds } from '../rpc/methods/methods.ts';
import type { Health } from '../rpc/methods/status.ts';
import { createRpc, type RpcServer } from '../rpc/server.ts';
import { type DnsDeps, openDns } from './dns.ts';
import type { OnClose } from './pop.ts';

/** The addresses on which the daemon listens, with the ports that were actually bound. */
export interface Listeners {
  /** `http://HOST:PORT`, if HTTP is served. */
  readonly http: string | undefined;
  /** `HOST:PORT`, if DNS is answered. */
  readonly dns: string | undefined;
  readonly rpc: RpcServer;
}

/** Parts of the daemon that serve requests. */
export type ListenersDeps = DnsDeps &
  Omit<MethodNeeds, 'health'> &
  Pick<Health, 'startedAt'> & {
    readonly hub: EventHub;
    readonly metrics: MetricsRegistry;
    /** Returns problems, each with its remedy. */
    lacks(): readonly string[];
  };

/** Opens the listeners for RPC, syslog, HTTP and DNS, in this order. */
export async function openListeners(daemon: ListenersDeps, onClose: OnClose): Promise<Listeners> {
  const { config, clock, log, metrics, edge, logDemand, observations, operator, hub } = daemon;
  const addresses: { http?: string; dns?: string; rpc: string[] } = { rpc: [] };
  const health = () => ({
    ready: addresses.http !== undefined || config.http.listen === undefined,
    ...{ lacks: daemon.lacks(), startedAt: daemon.startedAt, addresses },
  });
  const rpc = await createRpc(
    {
      methods: bindMethods(METHODS, { ...daemon, health }),
      ...{ events: hub, metrics, log, health },
    },
    { dataDir: config.dataDir, listen: config.rpc.listen, version: VERSION },
  );
  onClose('rpc', () => rpc.close());
  addresses.rpc.push(rpc.socket, ...(rpc.url === undefined ? [] : [rpc.url]));
  if (config.ingest.syslog) {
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
  if (config.http.listen) {
    const tls = await readTls(config);
    const listener = await edge.listen(config.http.listen.host, config.http.listen.port, tls);
    onClose('http', () => edge.close());
    addresses.http = `${tls ? 'https' : 'http'}://${listener.address}`;
    if (tls) {
      const renew = () => void renewTls(daemon, listener);
      process.on('SIGHUP', renew);
      onClose('certificate renewal', () => void process.off('SIGHUP', renew));
    }
  }
  // DNS comes last, because it directs clients to the HTTP listener.
  if (config.dns.listen.length > 0) {
    const dns = await openDns(daemon, onClose);
    onClose('dns', () => dns.close());
    const opened: string[] = [];
    for (const { host, port } of config.dns.listen) {
      const { address } = await dns.listen(host, port);
      opened.push(printEndpoint(address));
    }
    addresses.dns = opened.join(',');
  }
  if (operator.charters.current().sites.length === 0)
    log.warn('no site is configured: start with --origin URL, or give a charter');
  return { http: addresses.http, dns: addresses.dns, rpc };
}

/** Reloads the TLS certificates for new connections. Keeps the previous ones if a file is invalid. */
async function renewTls({ config, log }: ListenersDeps, listener: Listening): Promise<void> {
  try {
    const tls = await readTls(config);
    if (tls) listener.renew(tls);
    log.info('TLS certificates reloaded');
  } catch (error) {
    log.error('TLS certificates could not be reloaded; keeping the previous ones', { error });
  }
}
