import { randomBytes } from 'node:crypto';
import type { Located } from '../../../protocol/cluster/charter/geography.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import { untilTick } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { RoutingTable } from '../../../protocol/routing/table.ts';
import { RequestCounts } from '../../platform/request-counts.ts';
import { ThreadRecords } from '../../platform/thread-report.ts';
import { RCODE } from '../answers/query.ts';
import { Resolution, type SiteOfName } from '../answers/resolution.ts';
import { ZoneTextRecords } from '../zones/text-records.ts';
import { type ZoneConfig, Zones } from '../zones/zone.ts';
import { Cookies } from './cookie.ts';
import { RateLimit, type RateLimitOptions } from './rate-limit.ts';
import { type Respond, Responder, type Transport } from './responder.ts';
import { listenTcp, type TcpOptions } from './tcp.ts';
import { type KeptPair, type Listening, listenUdp, type UdpBinding } from './udp.ts';

/** Interval between metric updates. One update per packet would cost more than the response. */
const FLUSH_MS = 1000;
/** Maximum attempts to find a port that is free for both UDP and TCP. */
const PORT_TRIES = 16;
const RATE_LIMIT_DEFAULTS: RateLimitOptions = { answersPerSecond: 200, errorsPerSecond: 200, slip: 2 };
const RCODE_NAMES = new Map<number, string>(Object.entries(RCODE).map(([name, code]) => [code, name]));
export const TCP_DEFAULTS: TcpOptions = { connections: 1024, connectionsPerClient: 64, idleMs: 10_000 };

export interface DnsServerOptions {
  readonly zones: readonly ZoneConfig[];
  /** Server identifier (RFC 5001), usually the PoP's name. */
  readonly nsid?: string | undefined;
  /** Secret of 16 bytes, shared by all servers at one address (RFC 9018). Random by default. */
  readonly cookieSecret?: Uint8Array | undefined;
  readonly rateLimit?: Partial<RateLimitOptions> | undefined;
  readonly tcp?: Partial<TcpOptions> | undefined;
  /** Whether several sockets, also of other threads, may share a port (SO_REUSEPORT). */
  readonly reusePort?: boolean | undefined;
}

export interface DnsServerDeps extends Pick<World, 'clock' | 'log' | 'metrics' | 'random'> {
  /** Returns the current routing table. */
  readonly table: () => RoutingTable;
  readonly regionOf: (address: Uint8Array, prefixLength: number) => Pick<Located, 'region' | 'scope'>;
  /** Results are cached until the table changes. */
  readonly siteOfName: SiteOfName;
}

export interface DnsListener {
  readonly address: { readonly host: string; readonly port: number };
  close(): Promise<void>;
}

export interface DnsServer {
  /**
   * Listens on UDP and TCP. Port 0 picks a port that is free for both. With a wildcard host, the system chooses the
   * source address of responses, so on a machine with several addresses, listen on each.
   */
  listen(host: string, port: number, kept?: KeptPair): Promise<DnsListener>;
  /** Sets a short-lived TXT record; see `ZoneTextRecords.put`. Resolves when every thread serves it. */
  setText(name: string, value: string, expiresAtMs: number): Promise<void>;
  /** Replaces all zones. On failure, throws `CONFIG_INVALID` and keeps the previous ones. */
  setZones(zones: readonly ZoneConfig[]): void;
  close(): Promise<void>;
}

/** An authoritative DNS server (RFC 1034, 1035, 2181, 2308, 6891, 7766, 7871, 7873, 8482) over the routing table. */
export function createDnsServer(options: DnsServerOptions, deps: DnsServerDeps): DnsServer {
  const texts = new ZoneTextRecords();
  const cookies = new Cookies(options.cookieSecret ?? randomBytes(16));
  const rateLimit = new RateLimit({ ...RATE_LIMIT_DEFAULTS, ...options.rateLimit }, deps.random.uint32());
  const tcp = { ...TCP_DEFAULTS, ...options.tcp };
  let zones = new Zones(options.zones);
  const responderOf = () =>
    new Responder(
      { nsid: options.nsid, tcpIdleMs: tcp.idleMs },
      {
        zones,
        resolution: new Resolution(zones, texts, deps.siteOfName),
        table: deps.table,
        regionOf: deps.regionOf,
        cookies,
        rateLimit,
        now: () => deps.clock.now(),
      },
    );
  let responder = responderOf();
  const counts = { udp: 0, tcp: 0 };
  const responses = new RequestCounts();
  const respond: Respond = (bytes, client, transport) => {
    counts[transport] += 1;
    try {
      const startedAt = deps.clock.monotonic();
      const response = responder.respond(bytes, client, transport);
      const durationMs = deps.clock.monotonic() - startedAt;
      if (response) responses.add(responder.site, responder.rcode, response.length, durationMs);
      return response;
    } catch (error) {
      // This is a bug in the server. Drop the packet and keep serving.
      deps.metrics.count('errors_total', { code: 'INTERNAL' });
      deps.log.error('dns: query handling failed', { error });
      return undefined;
    }
  };

  const flush = () => {
    flushMetrics(deps.metrics, responder.tally, counts, responses);
    deps.metrics.recordUse?.('dns.responses', rateLimit.takeHighestUse());
  };
  let cancelFlush: (() => void) | undefined;
  const scheduleFlush = () => {
    cancelFlush = deps.clock.after(untilTick(deps.clock, FLUSH_MS), () => {
      flush();
      scheduleFlush();
    });
  };

  const listeners = new Set<DnsListener>();
  return {
    async listen(host, port, kept) {
      const sockets = await listenBoth(
        { host, port, kept, reusePort: options.reusePort ?? false, ...tcp },
        respond,
        deps,
      );
      if (listeners.size === 0) scheduleFlush();
      const listener: DnsListener = {
        address: { host, port: sockets.port },
        async close() {
          if (!listeners.delete(listener)) return;
          if (listeners.size === 0) cancelFlush?.();
          await sockets.close();
          flush();
        },
      };
      listeners.add(listener);
      deps.log.info('dns: listening', listener.address);
      return listener;
    },
    setText: async (name, value, expiresAtMs) => texts.put(name, value, expiresAtMs, zones, deps.clock.now()),
    setZones(configs) {
      zones = new Zones(configs);
      flush();
      responder = responderOf();
    },
    async close() {
      await Promise.all([...listeners].map((listener) => listener.close()));
    },
  };
}

/**
 * Binds an address for an instant without sharing it, and returns its port. Throws `CONFIG_INVALID` if it is in use.
 * Threads would not notice that, because their sockets allow sharing, and would take clients from the other program.
 */
export async function probePort(host: string, port: number): Promise<number> {
  const unreported = new ThreadRecords();
  const sockets = await listenBoth(
    { host, port, reusePort: false, ...TCP_DEFAULTS },
    () => undefined,
    unreported,
  );
  await sockets.close();
  return sockets.port;
}

/** Listens on the same port for UDP and TCP. */
async function listenBoth(
  options: UdpBinding & TcpOptions,
  respond: Respond,
  deps: Pick<DnsServerDeps, 'log' | 'metrics'>,
): Promise<Listening> {
  for (let attempt = 1; ; attempt += 1) {
    const udp = await listenUdp(options, respond, deps);
    try {
      const tcp = await listenTcp({ ...options, port: udp.port }, respond, deps);
      return { port: udp.port, close: async () => void (await Promise.all([udp.close(), tcp.close()])) };
    } catch (error) {
      await udp.close();
      if (options.port !== 0 || attempt >= PORT_TRIES) throw error;
    }
  }
}

/** Adds the counts to the metrics and resets them. */
function flushMetrics(
  metrics: Metrics,
  tally: Responder['tally'],
  queries: Record<Transport, number>,
  responses: RequestCounts,
): void {
  for (const { site, outcome, requests, bytes, durations } of responses.take()) {
    const labels = { site, rcode: RCODE_NAMES.get(outcome) ?? String(outcome) };
    metrics.count('dns_answers_total', labels, requests);
    metrics.count('dns_response_bytes_total', labels, bytes);
    for (const [seconds, times] of durations.means())
      metrics.observe('dns_request_duration_seconds', seconds, labels, times);
  }
  for (const transport of ['udp', 'tcp'] as const) {
    if (queries[transport]) metrics.count('dns_queries_total', { transport }, queries[transport]);
    queries[transport] = 0;
  }
  const { malformed, limited, truncated } = tally;
  if (malformed) metrics.count('errors_total', { code: 'DNS_MALFORMED' }, malformed);
  if (limited) {
    metrics.count('dns_limited_total', {}, limited);
    metrics.count('limit_rejected_total', { limit: 'dns.responses' }, limited);
  }
  if (truncated) metrics.count('dns_truncated_total', {}, truncated);
  tally.malformed = tally.limited = tally.truncated = 0;
}
