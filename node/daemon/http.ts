import { coded, codeOf } from '../../protocol/core/errors.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import type { Identity } from '../cluster/identity.ts';
import { SITE_KEYS } from '../cluster/standalone.ts';
import { type Config, type ConfigEntry, type Explained, explainConfig } from '../config/config.ts';
import { httpListeners, isIpv6Only, printListener } from '../config/listeners.ts';
import type { Edge } from '../http/edge.ts';
import { type EdgeTls, readTls, withAutomatic } from '../http/tls/certificates.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import type { AutomaticCertificates } from './certificates.ts';
import { sampleCertificates } from './gauges.ts';
import type { KeptSockets } from './kept-sockets.ts';
import { explainListenError } from './listen-error.ts';
import type { OnClose, Pop } from './pop.ts';

/** Time after `http.grace` for storing the last responses, real ms. */
const STORE_MS = 5_000;

/** Time for the last responses while new connections wait for the restart, real ms. */
const LAST_MS = 5_000;
/** A moment is quiet if all responses in progress end within this time, which is checked at an interval, real ms. */
const QUIET = { withinMs: 1_000, everyMs: 25 };

interface HttpParts {
  readonly operator: Pop['operator'];
  readonly config: Config;
  readonly explained: Explained;
  readonly identity: Identity;
  readonly edge: Edge;
  readonly sockets: KeptSockets;
  readonly certificates: Pick<AutomaticCertificates, 'holdings'>;
  readonly log: Log;
  readonly metrics: MetricsRegistry;
}

/**
 * Serves HTTP, reloads listeners, certificate files and `http.staleIfError` on SIGHUP, and follows the automatic
 * certificates. `onListening` receives the comma-separated URLs. Returns the problem of the last reload.
 */
export async function openHttp(
  parts: HttpParts,
  onListening: (urls: string | undefined) => void,
  onClose: OnClose,
): Promise<() => readonly Problem[]> {
  const { edge, sockets, log, metrics } = parts;
  const { holdings } = parts.certificates;
  let active = parts.config;
  let files: EdgeTls | undefined;
  const listen = async (config: Config, tls: EdgeTls | undefined) => {
    const specs = httpListeners(config.http);
    const kept = await sockets.take(
      'http',
      specs.map((spec) => ({
        ...spec,
        protocol: 'tcp',
        ipv6Only: 'port' in spec && isIpv6Only(spec, specs),
      })),
    );
    const bound = await edge.listeners.apply({
      listeners: specs.map((spec, at) => ({ ...spec, kept: kept[at] })),
      tls: withAutomatic(tls, holdings.served()),
    });
    sockets.retain('http', kept);
    return bound;
  };
  const apply = async (config: Config) => {
    const tls = httpListeners(config.http).some(({ secure }) => secure) ? await readTls(config) : undefined;
    const bound = await listen(config, tls);
    active = config;
    edge.core.context.stalePolicy.chosenSeconds = config.http.setsStaleIfError
      ? config.http.staleIfError / 1000
      : undefined;
    files = tls;
    edge.servesOn(bound);
    await sampleCertificates(metrics, parts, tls, holdings);
    onListening(bound.map(printListener).join(',') || undefined);
  };
  let problems: Problem[] = [];
  const reload = () =>
    reloadConfig(parts, apply).then(
      () => {
        problems = [];
      },
      async (error) => {
        const what = `the previous listeners and TLS certificates stay in use (${coded(error).message})`;
        problems = [problem('CONFIGURATION_REFUSED', what, 'correct it, and send SIGHUP again')];
        metrics.count('errors_total', { code: codeOf(error) });
        log.error('listeners or TLS certificates could not be reloaded; keeping the previous ones', {
          error,
        });
        // A mistake elsewhere in the file must not block the renewal of a certificate.
        await apply(active).catch(() => undefined);
      },
    );
  const { grace } = active.http;
  // With kept sockets, `serveUntilQuiet` has had the grace period, and new clients wait from now on.
  onClose('http', () => edge.close(sockets.areInUse ? Math.min(grace, LAST_MS) : grace), grace + STORE_MS);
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
  return () => problems;
}

/**
 * Keeps serving at the start of a shutdown until no long response is in progress, for at most `graceMs`. Connections to
 * a kept socket would otherwise wait for the slowest download.
 */
export async function serveUntilQuiet(edge: Edge, graceMs: number, clock: Clock): Promise<void> {
  const end = clock.monotonic() + graceMs;
  await edge.closeForPeers(graceMs);
  while (clock.monotonic() < end) {
    edge.retireConnections();
    for (const until = Math.min(end, clock.monotonic() + QUIET.withinMs); clock.monotonic() < until;) {
      if ((await edge.unfinished()) === 0) return;
      await sleep(clock, QUIET.everyMs);
    }
  }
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
