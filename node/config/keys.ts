import { hostname } from 'node:os';
import { STALE_IF_ERROR_HOURS } from '../../protocol/sites/outages.ts';
import { KINDS, type Kind } from './kinds.ts';

/** Definition of a configuration key. Its flag, variable, help and documentation are generated from it. */
export interface KeySpec<T> {
  readonly kind: Kind<T>;
  /** Default value, as written in the file. Without one, the key is optional. */
  readonly default?: unknown;
  readonly doc: string;
  /** Flag name without the leading dashes. Defaults to the key in kebab case. */
  readonly flag?: string;
}

/** A key that may be left unset. */
const optional = <T>(kind: Kind<T>, doc: string, flag?: string): KeySpec<T | undefined> => ({
  kind: kind as Kind<T | undefined>,
  doc,
  ...(flag !== undefined && { flag }),
});

const key = <T>(kind: Kind<T>, value: unknown, doc: string, flag?: string): KeySpec<T> => ({
  kind,
  default: value,
  doc,
  ...(flag !== undefined && { flag }),
});

const DEFAULT_NAME =
  hostname()
    .split('.')[0]
    ?.replace(/[^a-z0-9-]/gi, '')
    .replace(/^-+|-+$/g, '')
    .slice(0, 63) || 'pop';

/** All configuration keys of one PoP. Settings that all PoPs share are in the charter instead. */
export const KEYS = {
  name: key(
    KINDS.name,
    DEFAULT_NAME,
    'Name of a standalone PoP, for logs and response headers. In a cluster, the certificate sets the name.',
  ),
  region: key(
    KINDS.region,
    'local',
    'Region of a standalone PoP. In a cluster, the certificate sets the region.',
  ),
  dataDir: key(
    KINDS.path,
    '.presage',
    'Data directory: stored responses, database, identity and RPC socket. The service defaults to that of its last start, or /var/lib/presage.',
  ),
  origin: optional(
    KINDS.url,
    'Origin of the site `default`, such as https://origin.example.net. Only without a charter.',
  ),
  hosts: optional(
    KINDS.hosts,
    'Host names for origin, or "*" for all; domain replaces them. Beyond loopback, set this, domain or originHost, or a client could name any virtual host of the origin.',
  ),
  originHost: optional(
    KINDS.host,
    'Host header for origin, such as origin.example.net. By default that of the client, which an origin with virtual hosts may not know.',
  ),
  preset: optional(
    KINDS.name,
    'Rules for the software behind origin, such as wordpress, static, apt, npm or hls. `presage rules --preset NAME` prints them.',
  ),
  trial: key(
    KINDS.toggle,
    'off',
    'Whether preset only runs in shadow mode: it serves no client, and `presage advise` reports what it would have done.',
  ),
  domain: optional(
    KINDS.domains,
    'Host names for origin, with an automatic certificate and a redirect to HTTPS. http.listen then defaults to ports 80 and 443.',
  ),
  acceptTerms: key(
    KINDS.toggle,
    'off',
    'Whether you accept the terms of service of the certificate authority, as domain requires.',
  ),
  authority: optional(
    KINDS.url,
    "ACME directory of the certificate authority for domain. By default, that of Let's Encrypt.",
  ),
  zone: optional(
    KINDS.zone,
    'DNS zone that sends the clients of origin to this PoP, and to those that you invite. dns.listen then defaults to port 53.',
  ),
  address: optional(
    KINDS.addresses,
    'Public addresses of a standalone PoP, for DNS and for the PoPs that it invites. By default, those in http.listen.',
  ),
  'http.listen': key(
    KINDS.listeners,
    '127.0.0.1:8080',
    'Addresses for HTTP clients, such as http://:80, https://:443 or unix:PATH; "off" for none. SIGHUP reloads them.',
    'http',
  ),
  'http.threads': optional(
    KINDS.workers,
    'Number of threads for client connections. With 1, the main thread serves them. By default, worker threads do: the cores less one and at least one, as far as memory allows.',
  ),
  'http.tls.certificate': optional(
    KINDS.path,
    'Certificate file (PEM) for the https addresses in http.listen, or else for those without a scheme.',
  ),
  'http.tls.key': optional(KINDS.path, 'Private key of http.tls.certificate (PEM).'),
  'http.tls.directory': optional(
    KINDS.path,
    'Directory of certificates for further host names: NAME.pem and NAME.key, chosen by SNI. SIGHUP reloads them.',
  ),
  'http.httpsRedirect': key(
    KINDS.toggle,
    'off',
    'Whether to redirect requests without TLS to HTTPS. Only without a charter.',
  ),
  'http.heuristic': key(
    KINDS.share,
    0,
    'Freshness of responses that state none, as a share of the time since Last-Modified. 0 disables it; 0.1 is common.',
  ),
  'http.heuristicMax': key(
    KINDS.duration,
    '1d',
    'Maximum freshness that http.heuristic may give a response.',
  ),
  'http.staleIfError': key(
    KINDS.duration,
    `${STALE_IF_ERROR_HOURS}h`,
    'How long a stale response may be served while the origin fails, unless it or its site has a limit, or it forbids that. Unless you set it, it ends with the lifetime that the origin has stated, and covers no 429. It always excludes responses for one person, URLs that look like signed links, and most with a query. SIGHUP reloads it.',
  ),
  'http.clientAddress': key(
    KINDS.clientAddress,
    'on',
    'Whether the origin gets the address of each client in X-Forwarded-For. `passed` states it only in requests that pass by the cache. Only without a charter.',
  ),
  'http.shareCookies': key(
    KINDS.toggle,
    'off',
    'Whether all clients get the Set-Cookie of a stored response. Only without a charter.',
  ),
  'http.ownRequests': key(
    KINDS.toggle,
    'on',
    'Whether this PoP fetches what no client has requested: replication, prefetches and refreshes. Announcements and audits continue.',
  ),
  'http.prefetch': optional(
    KINDS.toggle,
    'Whether to prefetch the parts of pages and streams. By default, only sites with a preset do. Only without a charter.',
  ),
  'http.warm': key(
    KINDS.toggle,
    'on',
    'Whether to fetch purged files again before clients request them. Only without a charter.',
  ),
  'http.spotChecks': key(
    KINDS.toggle,
    'on',
    'Whether to compare up to 1 % of the hits with the origin. Only without a charter.',
  ),
  'http.originTimeout': key(
    KINDS.duration,
    '15s',
    'Maximum time until the origin starts its response, if no client waits. A client that may get a stale response waits this long too, while the fetch goes on.',
  ),
  'http.passTimeout': key(
    KINDS.duration,
    '60s',
    'Maximum time until the origin starts any other response. If only http.originTimeout is set, that applies.',
  ),
  'http.collapseTimeout': key(
    KINDS.duration,
    '5s',
    'Time for which a request waits for the response to another one. Then all go to the origin, or for a cacheable URL, a few.',
  ),
  'http.originConnectTimeout': key(
    KINDS.duration,
    '5s',
    'Maximum time to connect to the origin, with DNS and TLS. The attempt is repeated while the origin answers on other connections.',
  ),
  'http.originKeepAlive': key(
    KINDS.duration,
    '60s',
    'Maximum time that an unused connection to the origin stays open. Its Keep-Alive header can shorten this.',
  ),
  'http.originMaxAge': key(
    KINDS.duration,
    '1h',
    'Age at which a connection to the origin gets no more requests. A change in DNS retires it earlier.',
  ),
  'http.idleTimeout': key(
    KINDS.duration,
    '60s',
    'Maximum time without traffic on a client connection, in a tunnel, or within a response of the origin.',
  ),
  'http.maxBody': key(
    KINDS.size,
    '1TiB',
    'Maximum size of a request body. Bodies are streamed, whatever their size.',
  ),
  'http.grace': key(
    KINDS.duration,
    '30s',
    'Maximum time that responses in progress get to finish after SIGTERM.',
  ),
  'http.originConnections': key(
    KINDS.positive,
    4096,
    'Maximum connections to one origin that fill the cache. One client network gets at most half. The default is at most a quarter of the limit of open files.',
  ),
  'http.passConnections': key(
    KINDS.count,
    4096,
    'Maximum connections to one origin for requests that are passed on, besides tunnels, event streams and gRPC. With 0, or if only http.originConnections is set, that covers them too.',
  ),
  'http.connections': key(
    KINDS.positive,
    16_384,
    'Maximum connections of clients. The default grows to half of the limit of open files.',
  ),
  'http.client.requests': key(
    KINDS.positive,
    1_024,
    'Maximum requests in flight of one client network, and as many streams. Further ones wait, but get 429 at once if you lower this.',
  ),
  'http.client.misses': key(
    KINDS.positive,
    150,
    'Maximum fetches per second for one client network. Further ones wait for up to 30 s, or 5 s if you lower this.',
  ),
  'http.client.bandwidth': key(KINDS.rate, '100MiB/s', 'Maximum rate from origins for one client network.'),
  'http.trusted': key(
    KINDS.networks,
    [],
    'Addresses or networks of your own proxies and load balancers. Their X-Forwarded-For, X-Forwarded-Proto and PROXY headers count.',
  ),
  'http.harmlessHeaders': key(
    KINDS.headers,
    [],
    'Nonstandard request headers that change no cacheable response. A final * matches a prefix, and a leading ! distrusts a standard header.',
  ),
  'front.kind': optional(
    KINDS.front,
    'Cache in front of this PoP, which purges must clear; lease stands for any other cache. Needs http.trusted.',
  ),
  'front.address': key(
    KINDS.endpoint,
    '127.0.0.1:80',
    'Address of the front for checks and downstream purges, without TLS.',
  ),
  'front.lease': optional(
    KINDS.duration,
    'Maximum time for which the front reuses a response. By default 60s, or 2s for the kind lease.',
  ),
  'front.log': optional(
    KINDS.path,
    "Log of the front's hits. By default presage.log in its directory under /var/log, or /var/log/haproxy.log.",
  ),
  'front.cache': key(
    KINDS.path,
    '/var/cache/presage-nginx',
    'Cache directory of nginx, from which the daemon deletes files. Use it for nothing else.',
  ),
  'dns.listen': key(
    KINDS.endpoints,
    '127.0.0.1:5353',
    'Addresses of the DNS server, UDP and TCP; "off" for none. If the default port is taken, a free one is used.',
    'dns',
  ),
  'dns.zones': key(KINDS.zones, [], 'Authoritative DNS zones, in addition to those of the charter.'),
  'dns.zoneFiles': optional(
    KINDS.path,
    'Directory of zone files, such as cdn.example.net.zone. SIGHUP reloads them.',
  ),
  'dns.dnssec': optional(
    KINDS.path,
    'Directory of DNSSEC keys, such as cdn.example.net.key, from `presage keys zone`. All PoPs need the same keys.',
  ),
  'dns.threads': key(
    KINDS.workers,
    1,
    'Number of threads that answer DNS queries. With 1, the main thread does.',
  ),
  'dns.rateLimit': key(
    KINDS.positive,
    200,
    'Maximum UDP responses per second to one network, whose address may be forged. TCP and DNS cookies are not limited.',
  ),
  'dns.resolver': optional(
    KINDS.endpoint,
    "IP address and port of the resolver that finds CNAME records of ACME challenges. By default the system's.",
  ),
  'dns.check': key(
    KINDS.check,
    'auto',
    'Health check of the addresses that DNS returns. auto connects to the ports on which the PoPs listen; tcp, http and https use those in the certificates.',
  ),
  'dns.audience': optional(
    KINDS.audience,
    'Who can connect to this PoP. With subscribers, it stays in DNS although other PoPs have never reached its ports. By default public, but subscribers if a release before 0.5.0 has set it up.',
  ),
  'capacity.requests': optional(
    KINDS.positive,
    'Requests per second that this PoP can serve. DNS fills it to three quarters. By default, estimated from its busy time.',
  ),
  'capacity.bandwidth': optional(
    KINDS.rate,
    'Rate at which this PoP can send. DNS fills it to three quarters, and large responses slow down to stay below it. By default, the speed of its network interface, if Linux knows it.',
  ),
  'p2p.listen': key(
    KINDS.multiaddrs,
    ['/ip4/0.0.0.0/tcp/7400', '/ip6/::/tcp/7400'],
    'Addresses for connections from other PoPs. Unused without a certificate.',
    'listen',
  ),
  'p2p.bootstrap': key(
    KINDS.multiaddrs,
    [],
    'Addresses of one or more PoPs to connect to at startup. They introduce the others.',
    'bootstrap',
  ),
  'p2p.patience': key(
    KINDS.duration,
    '200ms',
    'How much longer than usual another PoP may take to reply, before a miss goes to the next PoP or the origin.',
  ),
  'p2p.transfer': key(
    KINDS.endpoint,
    ':7401',
    'HTTPS address from which other PoPs replicate content; "off" for none. The default has the host of p2p.listen, and a free port if that host is a loopback address or 7401 is taken.',
    'transfer',
  ),
  'p2p.announce': key(
    KINDS.multiaddrs,
    [],
    'Addresses to announce to other PoPs instead of the listening ones, such as behind NAT. The one for p2p.transfer ends in /https.',
    'announce',
  ),
  'cluster.certificate': optional(
    KINDS.path,
    'Certificate of this PoP from `presage keys pop`. Without it, the PoP runs standalone.',
  ),
  'cluster.key': optional(KINDS.path, 'Private key of this PoP from `presage keys pop`.'),
  'cluster.charter': optional(
    KINDS.path,
    'Signed charter from `presage keys charter`. SIGHUP reloads it and distributes a newer version to all PoPs.',
  ),
  'cluster.founders': optional(
    KINDS.path,
    'List of the first members from `presage keys founders`, the same on all PoPs. Without it, the PoP requests the list from its peers.',
  ),
  'cluster.revocations': optional(
    KINDS.path,
    'Signed revocations from `presage keys revoke`; by default revocations.pem beside the charter, if it exists. SIGHUP reloads them.',
  ),
  'cluster.autoListen': key(
    KINDS.toggle,
    'off',
    'Whether http.listen, dns.listen and p2p.announce default to the addresses and ports in the certificate, also behind NAT. Joining sets it.',
  ),
  'cluster.location': optional(
    KINDS.name,
    'Name of a place with several PoPs, such as fra. PoPs with the same name divide the files among themselves, and each keeps the hot ones.',
  ),
  'cluster.audit': key(
    KINDS.share,
    0.01,
    'Share of the responses from other PoPs that are compared with the origin. 0 disables it.',
  ),
  'storage.budget': key(
    KINDS.size,
    '10GiB',
    'Maximum disk space for stored responses. With storage.disks, it is their sum.',
  ),
  'storage.disks': key(
    KINDS.disks,
    [],
    'Existing directories for stored responses, each with its budget, such as /mnt/a/presage=900GiB. By default, dataDir has them all.',
  ),
  'storage.memory': key(
    KINDS.size,
    '64MiB',
    'Memory for frequently requested content, in addition to the disk. The default grows to 1/1024 of storage.budget, and shrinks to fit the memory.',
  ),
  'storage.objects': key(
    KINDS.objects,
    1_000_000,
    'Maximum number of stored responses and slices. Each takes 35 to 56 bytes of memory. The default grows to 100,000 for each GiB of storage.budget, as far as memory allows.',
  ),
  'storage.scrub': key(
    KINDS.rate,
    '4MiB/s',
    'Rate at which stored responses are read to find damage. The default grows so that storage.budget takes a week.',
  ),
  'storage.maxObject': key(
    KINDS.size,
    '1GiB',
    'Maximum size of a response that is stored in one piece. The default shrinks to the budget of the smallest disk.',
  ),
  'mirror.bandwidth': key(
    KINDS.rate,
    '50MiB/s',
    'Maximum rate for replication from other PoPs. Client traffic has priority.',
  ),
  'mirror.warmUp': key(
    KINDS.duration,
    '5m',
    'Longest time for which DNS avoids a new PoP while it fills itself from its peers.',
  ),
  'memory.total': optional(
    KINDS.size,
    'Maximum resident memory. Near it, the PoP sheds load. By default, the memory of the container or machine.',
  ),
  'memory.history': key(
    KINDS.size,
    '128MiB',
    'Memory for the demand history. The default shrinks to fit memory.total.',
  ),
  'epoch.length': key(
    KINDS.duration,
    '30s',
    'Length of an epoch, the planning interval. Only without a charter.',
  ),
  'clock.offset': key(
    KINDS.offset,
    '0ms',
    'Offset of the demand clock, for replaying logs: demand time = offset + speed × Unix time.',
  ),
  'clock.speed': key(KINDS.speed, 1, 'Speed of the demand clock, relative to real time.'),
  'rpc.listen': optional(
    KINDS.endpoint,
    'Loopback address of dashboard, metrics and RPC, in addition to the socket in dataDir. Needs the token in rpc.token.',
    'rpc',
  ),
  'purge.listen': optional(
    KINDS.endpoint,
    'HTTPS address for purges and preloads with a token from `presage token create`. Without a certificate, only a loopback address with HTTP.',
  ),
  'purge.networks': key(
    KINDS.networks,
    [],
    'Addresses or networks that may purge all sites without a token, as plugins for Varnish do.',
  ),
  'purge.tls.certificate': optional(
    KINDS.path,
    'Certificate file (PEM) of purge.listen. Without it, those of http.tls are used.',
  ),
  'purge.tls.key': optional(KINDS.path, 'Private key of purge.tls.certificate (PEM).'),
  'proxy.url': optional(
    KINDS.proxy,
    'HTTP proxy for all connections to origins, certificate authorities and sources of signals. It must allow CONNECT to their ports.',
  ),
  'proxy.secret': optional(KINDS.secret, 'File in secrets.directory with USER:PASSWORD for the proxy.'),
  'proxy.except': key(
    KINDS.exceptions,
    [],
    'Hosts that are reached without the proxy, besides localhost and loopback addresses: names, patterns such as "*.internal", ".internal" for a domain with all names below it, and networks, which cover only URLs with an address.',
  ),
  'secrets.directory': optional(
    KINDS.path,
    'Directory with one file for each secret of `originAuth` and of proxy.secret. Default: $CREDENTIALS_DIRECTORY.',
  ),
  'geo.database': optional(
    KINDS.path,
    'GeoIP database of countries or cities (mmdb), which goes before the bundled one. SIGHUP reloads it.',
  ),
  'geo.position': optional(
    KINDS.position,
    'Where this PoP is, in degrees north and east. By default, where the GeoIP database has its address.',
  ),
  'signals.mastodon': key(
    KINDS.urls,
    [],
    'Mastodon servers whose trending links are signals, such as https://mastodon.social.',
  ),
  'signals.jetstream': optional(
    KINDS.webSocket,
    'Bluesky Jetstream whose posts are signals, such as wss://jetstream2.us-east.bsky.network/subscribe.',
  ),
  'signals.webhook.listen': optional(
    KINDS.endpoint,
    'Address of the webhook for signed signals: POST /signal.',
  ),
  'signals.webhook.secret': optional(
    KINDS.path,
    'File with the secret of the webhook, at least 16 characters.',
  ),
  'ingest.syslog': optional(
    KINDS.endpoint,
    'UDP address for access logs that other caches send by syslog.',
    'syslog',
  ),
  'ingest.host': optional(KINDS.name, 'Host name of logged requests without one.'),
  'log.level': key(KINDS.level, 'info', 'Minimum severity of log lines.'),
  'accessLog.format': key(KINDS.logFormat, 'off', 'Format of the access log.', 'access-log'),
  'accessLog.file': optional(
    KINDS.path,
    'File of the access log, or /dev/stdout; access.log in dataDir if not set. SIGHUP reopens it.',
  ),
  'accessLog.sample': key(KINDS.share, 1, 'Share of the requests that are logged, chosen at random.'),
  'accessLog.client': key(
    KINDS.logClient,
    'address',
    'Whether the access log and `top` show the address of a client, or only its network (/24 or /48).',
  ),
  'metrics.listen': optional(
    KINDS.endpoint,
    'Address that serves only GET /metrics, without a token. Do not open it to the Internet.',
    'metrics',
  ),
  'traces.endpoint': optional(
    KINDS.url,
    'OpenTelemetry collector (OTLP over HTTP), such as http://127.0.0.1:4318. Without it, nothing is traced.',
  ),
  'traces.sample': key(
    KINDS.share,
    1,
    'Share of the requests without a traceparent header that are traced. A PoP traces at most 100 requests per second.',
  ),
} as const;

export type ConfigPath = keyof typeof KEYS;
type ValueOf<P extends ConfigPath> = (typeof KEYS)[P] extends KeySpec<infer T> ? T : never;
type Child<Prefix extends string> = ConfigPath extends infer P
  ? P extends `${Prefix}${infer Rest}`
    ? Rest extends `${infer Head}.${string}`
      ? Head
      : Rest
    : never
  : never;
type Section<Prefix extends string> = {
  readonly [K in Child<Prefix>]: `${Prefix}${K}` extends ConfigPath
    ? ValueOf<`${Prefix}${K}`>
    : Section<`${Prefix}${K}.`>;
};

/**
 * The effective configuration, nested as in the file: sizes in bytes, rates in bytes per second, durations in ms,
 * paths absolute, lists read-only. A key that is not set is `undefined`.
 */
export type Config = Section<''> & {
  readonly tables: CharterTables;
  /** A value that the operator has set reaches further than the default. */
  readonly http: { readonly setsStaleIfError?: boolean; readonly setsOriginConnections?: boolean };
};

/** Names of the tables of a charter that a standalone PoP accepts in its own file. */
export const CHARTER_TABLES: readonly string[] = ['sites', 'acme'];

/** The `CHARTER_TABLES` of the configuration file. `standaloneCharter` checks their content. */
export interface CharterTables {
  /** Undefined if there is no such table. */
  readonly file: string | undefined;
  readonly values: Readonly<Record<string, unknown>>;
}

export const PATHS = Object.keys(KEYS) as readonly ConfigPath[];

/** Returns the definition of a key, with its value typed as `unknown`. */
export const specOf = (path: ConfigPath): KeySpec<unknown> => KEYS[path] as KeySpec<unknown>;

/** `http.listen` → `http`, `storage.maxObject` → `storage-max-object`. */
export const flagOf = (path: string): string =>
  (Object.hasOwn(KEYS, path) ? specOf(path as ConfigPath).flag : undefined) ??
  path.replaceAll('.', '-').replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

/** `storage.maxObject` → `PRESAGE_STORAGE_MAX_OBJECT`. */
export const variableOf = (path: string): string =>
  `PRESAGE_${path.replaceAll('.', '_').replace(/[A-Z]/g, (letter) => `_${letter}`)}`.toUpperCase();
