import { codeOf } from '../../protocol/errors.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Identity } from '../cluster/identity.ts';
import { SITE_KEYS } from '../cluster/standalone.ts';
import { type Config, type ConfigEntry, type Explained, explainConfig } from '../config/config.ts';
import { httpListeners, printListener } from '../config/listeners.ts';
import type { Edge } from '../http/edge.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import { type EdgeTls, readTls, withAutomatic } from '../tls/certificates.ts';
import type { AutomaticCertificates } from './certificates.ts';
import { sampleCertificates } from './gauges.ts';
import { explainListenError } from './listen-error.ts';
import type { OnClose, Pop } from './pop.ts';

/** Time after `http.grace` for storing the last responses, real ms. */
const STORE_MS = 5_000;

interface HttpParts {
  readonly operator: Pop['operator'];
  readonly config: Config;
  readonly explained: Explained;
  readonly identity: Identity;
  readonly edge: Edge;
  readonly certificates: Pick<AutomaticCertificates, 'holdings'>;
  readonly log: Log;
  readonly metrics: MetricsRegistry;
}

/**
 * Serves HTTP, reloads listeners, certificate files and `http.staleIfError` on SIGHUP, and follows the automatic
 * certificates. `onListening` receives the comma-separated URLs.
 */
export async function openHttp(
  parts: HttpParts,
  onListening: (urls: string | undefined) => void,
  onClose: OnClose,
): Promise<void> {
  const { edge, log, metrics } = parts;
  const { holdings } = parts.certificates;
  let active = parts.config;
  let files: EdgeTls | undefined;
  const listen = (config: Config, tls: EdgeTls | undefined) =>
    edge.listeners.apply({
      listeners: httpListeners(config.http),
      tls: withAutomatic(tls, holdings.served()),
    });
  const apply = async (config: Config) => {
    const tls = httpListeners(config.http).some(({ secure }) => secure) ? await readTls(config) : undefined;
    const bound = await listen(config, tls);
    active = config;
    edge.core.context.standIns.defaultSeconds = config.http.staleIfError / 1000;
    files = tls;
    edge.servesOn(bound);
    await sampleCertificates(metrics, parts, tls, holdings);
    onListening(bound.map(printListener).join(',') || undefined);
  };
  const reload = () =>
    reloadConfig(parts, apply).catch(async (error) => {
      metrics.count('errors_total', { code: codeOf(error) });
      log.error('listeners or TLS certificates could not be reloaded; keeping the previous ones', { error });
      // A mistake elsewhere in the file must not block the renewal of a certificate.
      await apply(active).catch(() => undefined);
    });
  const { grace } = active.http;
  onClose('http', () => edge.close(grace), grace + STORE_MS);
  let reloading = apply(active);
  let isRenewing = false;
  const renew = async () => {
    isRenewing = false;
    await listen(active, files);
  };
  const unwatch = holdings.watch(() => {
    // A new PoP receives the certificates of all sites in a row.
    if (isRenewing) return;
    isRenewing = true;
    reloading = reloading
      .then(renew)
      .catch((error) => log.error('new certificates cannot be served', { error }));
  });
  await reloading;
  const enqueue = () => {
    reloading = reloading.then(reload);
  };
  process.on('SIGHUP', enqueue);
  onClose('reloading of listeners', () => {
    process.off('SIGHUP', enqueue);
    unwatch();
    return reloading;
  });
}

const isReloadable = ({ key }: ConfigEntry): boolean =>
  key === 'http.listen' || key === 'http.staleIfError' || key.startsWith('http.tls.');

/** Reads the configuration again and applies it. Warns of changes that need a restart. */
async function reloadConfig({ explained, log }: HttpParts, apply: (config: Config) => Promise<void>) {
  const { config, entries } = explainConfig(explained.sources);
  await apply(config).catch((error) => {
    throw explainListenError(error, entries);
  });
  explained.entries = explained.entries.map((entry, at) => (isReloadable(entry) && entries[at]) || entry);
  const keys = entries
    .filter(({ key, value }, at) => value !== explained.entries[at]?.value && !SITE_KEYS.includes(key))
    .map(({ key }) => key);
  if (keys.length > 0) log.warn('changed settings take effect only after a restart', { keys });
  log.info('listeners and TLS certificates reloaded');
}
