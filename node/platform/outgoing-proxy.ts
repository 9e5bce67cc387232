import { once } from 'node:events';
import { type ClientRequest, type IncomingMessage, request as plainRequest } from 'node:http';
import { type RequestOptions, request as secureRequest } from 'node:https';
import { isIP, isIPv6, type LookupFunction, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { BroadcastChannel } from 'node:worker_threads';
import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import { addressBytes, networkSet } from '../../protocol/core/networks.ts';
import { trustSystem } from './authorities.ts';
import { systemIo } from './io.ts';
import { resolverOf } from './resolver.ts';

// The outgoing HTTP proxy, for a PoP that reaches the Internet only through one.
//
// Each connection is a tunnel (CONNECT, RFC 9110 §9.3.6), also for plain HTTP. A proxy that read the requests would replace
// their Host, add this PoP's address to X-Forwarded-For, and could answer from its cache what has been purged.
//
// - The proxy resolves the names that the operator has written, so such a PoP needs no DNS.
// - A caller that must check addresses passes the checked address, never the name.
// - If the proxy fails, no connection is made without it.
// - This machine is always reached directly. At the proxy, its names would mean the proxy's machine.
// - A proxy has a limited number of places, and an idle tunnel keeps one. So if the proxy seems full, all threads close
//   their idle tunnels. A full proxy leaves a new connection unanswered, as Tinyproxy does, or turns it away.

/** Wait for a tunnel after which the proxy may be full, and again after each such time, real ms. */
const STUCK_MS = 1_000;
/** Time that the proxy gets to notice closed tunnels, before one that it has turned away is tried again, real ms. */
const RETRY_MS = 250;
const BUSY_STATUSES = new Set([429, 503]);

/** The names and addresses by which each machine means itself. */
const THIS_MACHINE = ['localhost', '*.localhost', '127.0.0.0/8', '::1', '0.0.0.0', '::'];

/** What the threads of a PoP tell each other about the proxy. */
type Topic = 'full' | 'tunnels';

export interface ProxySettings {
  readonly url: string;
  /** Hosts that are reached directly: names, `*.` before a domain, `.` before one that counts itself too, addresses and networks. */
  readonly except: readonly string[];
}

/** The login at the proxy. */
export interface ProxyLogin {
  /** Returns `USER:PASSWORD`. Throws if that cannot be read. */
  read(): string;
  /** Reports that the proxy has refused a value. Returns whether there is a new one. */
  refused(used: string): boolean;
  accepted(): void;
}

export interface ProxyFault {
  readonly what: string;
  readonly remedy: string;
}

/** Ends a connection to which the proxy has not agreed. The message says what to do. */
export class ProxyError extends PresageError {
  readonly fault: ProxyFault;

  constructor(fault: ProxyFault, proxyStatus: string, cause?: unknown) {
    super('ORIGIN_UNREACHABLE', `${fault.what}: ${fault.remedy}`, { proxyStatus }, cause);
    this.fault = fault;
  }

  /** Whether the proxy has said that it cannot reach the server. Tinyproxy may reset the connection before that is read. */
  get isOfServer(): boolean {
    const cause = this.cause as NodeJS.ErrnoException | undefined;
    return this.data.proxyStatus === 'destination_unavailable' && (!cause || cause.code === 'ECONNRESET');
  }
}

/** How a request for a tunnel has ended. It has a `fault` only if the server is not to blame. */
export interface TunnelOutcome {
  readonly host: string;
  readonly port: number;
  readonly fault: ProxyFault | undefined;
  /** Whether the fault concerns only this server. */
  readonly isDenied: boolean;
}

export const hostOf = ({ hostname }: URL): string => hostname.replace(/^\[|\]$/g, '');
export const portOf = ({ port, protocol }: URL): number => Number(port || (protocol === 'https:' ? 443 : 80));

/** Opens tunnels through the proxy. */
export class OutgoingProxy {
  readonly url: URL;
  readonly #login: ProxyLogin | undefined;
  readonly #names: readonly string[];
  readonly #isInNetworks: ReturnType<typeof networkSet>;
  /** Number of requests for a tunnel that have waited for `STUCK_MS`. */
  #stuck = 0;
  #reminder: NodeJS.Timeout | undefined;
  /** Whether the proxy had taken the last connection that has ended without its answer. */
  #isAccepting = true;

  constructor({ url, except }: ProxySettings, login?: ProxyLogin) {
    const isNetwork = (entry: string) => isIP(entry.split('/')[0] ?? '') !== 0;
    this.url = new URL(url);
    this.#login = login;
    const direct = [...THIS_MACHINE, ...except].flatMap((entry) =>
      entry.startsWith('.') ? [entry.slice(1), `*${entry}`] : entry,
    );
    this.#names = direct.filter((entry) => !isNetwork(entry));
    this.#isInNetworks = networkSet(direct.filter(isNetwork));
  }

  /** Whether connections for a URL go through the proxy. A network covers only URLs that have an address as their host. */
  covers(url: URL): boolean {
    const host = hostOf(url).replace(/\.$/, '');
    if (isIP(host)) return !this.#isInNetworks(addressBytes(host));
    return !this.#names.some((name) =>
      name.startsWith('*.') ? host.endsWith(name.slice(1)) : host === name,
    );
  }

  /** Calls `closeIdle` whenever the proxy seems full to any thread. Returns a function that ends this. */
  whenFull(closeIdle: () => void): () => void {
    return this.#listen('full', closeIdle);
  }

  /** Calls `ended` for the tunnels that any thread requests. Returns a function that ends this. */
  watchTunnels(ended: (outcome: TunnelOutcome) => void): () => void {
    return this.#listen('tunnels', (message) => ended(message as TunnelOutcome));
  }

  /** Returns a connection to a host. Throws `ORIGIN_UNREACHABLE`, `ORIGIN_SECRET`, or the reason of `signal`. */
  async tunnel(host: string, port: number, signal: AbortSignal): Promise<Socket> {
    const report = (fault?: ProxyFault, isDenied = false) =>
      this.#post('tunnels', { host, port, fault, isDenied } satisfies TunnelOutcome);
    try {
      const socket = await this.#open(`${isIPv6(host) ? `[${host}]` : host}:${port}`, signal);
      report();
      return socket;
    } catch (error) {
      if (error instanceof ProxyError)
        report(error.isOfServer ? undefined : error.fault, error.data.proxyStatus === 'http_request_denied');
      else if (signal.aborted && codeOf(signal.reason) === 'ORIGIN_TIMEOUT')
        // A proxy that has taken the connection may be waiting for the server.
        report(this.#isAccepting ? undefined : this.#failure('accepts no connection'));
      throw error;
    }
  }

  async #open(target: string, signal: AbortSignal, mayRenew = true): Promise<Socket> {
    const login = this.#login?.read();
    const [status, socket] = await this.#connectWithRoom(target, login, signal);
    if (status >= 200 && status < 300) {
      this.#login?.accepted();
      return socket;
    }
    socket.destroy();
    // Tinyproxy answers a wrong password with 401.
    if (status !== 407 && status !== 401) throw refusalOf(status, target);
    if (login !== undefined && this.#login?.refused(login) && mayRenew)
      return this.#open(target, signal, false);
    const remedy = login === undefined ? 'set proxy.secret' : 'correct the file of proxy.secret';
    throw new ProxyError(
      { what: `the proxy demands another login (status ${status})`, remedy },
      'proxy_configuration_error',
    );
  }

  #failure(how: string): ProxyFault {
    return { what: `the proxy ${this.url.origin} ${how}`, remedy: 'check it, and proxy.url' };
  }

  #listen(topic: Topic, receive: (message: unknown) => void): () => void {
    const channel = new BroadcastChannel(`${topic} ${this.url.origin}`);
    channel.onmessage = ({ data }) => receive(data);
    channel.unref();
    return () => channel.close();
  }

  #post(topic: Topic, message?: TunnelOutcome): void {
    const channel = new BroadcastChannel(`${topic} ${this.url.origin}`);
    channel.postMessage(message);
    channel.close();
  }

  readonly #reportFull = (): void => this.#post('full');

  /** Like `#connect`, but idle tunnels make room if the proxy is slow, or turns the request away. */
  async #connectWithRoom(
    target: string,
    login: string | undefined,
    signal: AbortSignal,
  ): Promise<[status: number, Socket]> {
    let isStuck = false;
    const late = setTimeout(() => {
      isStuck = true;
      if (this.#stuck++ > 0) return;
      this.#reportFull();
      // Repeat the report, because the tunnels that are busy now may be idle in a moment.
      this.#reminder = setInterval(this.#reportFull, STUCK_MS);
    }, STUCK_MS);
    try {
      const first = await this.#connect(target, login, signal).catch((error: Error) => {
        if ((error.cause as NodeJS.ErrnoException | undefined)?.code !== 'ECONNRESET') throw error;
      });
      if (first && !BUSY_STATUSES.has(first[0])) return first;
      first?.[1].destroy();
      this.#reportFull();
      await sleep(RETRY_MS);
      signal.throwIfAborted();
      return await this.#connect(target, login, signal);
    } finally {
      clearTimeout(late);
      if (isStuck && --this.#stuck === 0) clearInterval(this.#reminder);
    }
  }

  async #connect(
    target: string,
    login: string | undefined,
    signal: AbortSignal,
  ): Promise<[status: number, Socket]> {
    const isSecure = this.url.protocol === 'https:';
    if (isSecure) trustSystem();
    const host = hostOf(this.url);
    const request = (isSecure ? secureRequest : plainRequest)({
      host,
      port: portOf(this.url),
      method: 'CONNECT',
      path: target,
      headers: {
        host: target,
        connection: 'keep-alive',
        ...(login !== undefined && {
          'proxy-authorization': `Basic ${Buffer.from(login).toString('base64')}`,
        }),
      },
      agent: false,
      lookup: lookUpProxy,
      // Name the proxy, or Node would check its certificate against the Host of the tunnel.
      ...(isSecure && { servername: isIP(host) ? '' : host }),
    });
    let isAccepted = false;
    request.once('socket', (socket) => socket.once('connect', () => (isAccepted = true)));
    request.on('error', ignore).end();
    try {
      const [{ statusCode = 0 }, socket, early] = (await once(request, 'connect', { signal })) as [
        IncomingMessage,
        Socket,
        Buffer,
      ];
      socket.on('error', ignore);
      // Servers of HTTP and TLS never speak first, so these bytes would pass for the response to the first request.
      if (statusCode < 300 && early.length > 0) {
        socket.destroy();
        throw new Error('it has sent bytes before the first request');
      }
      return [statusCode, socket];
    } catch (error) {
      this.#isAccepting = isAccepted;
      request.destroy();
      signal.throwIfAborted();
      const { code, message } = error as NodeJS.ErrnoException;
      throw new ProxyError(this.#failure(`fails with ${code ?? message}`), 'destination_unavailable', error);
    }
  }
}

/** Has the form that `node:net` expects. */
const lookUpProxy: LookupFunction = (host, { all }, done) => {
  resolverOf(systemIo)
    .lookUp(host)
    .usable.then(
      (found) => (all ? done(null, found) : done(null, found[0]!.address, found[0]!.family)),
      (error) => done(error, []),
    );
};

function refusalOf(status: number, target: string): ProxyError {
  const what = `the proxy answers CONNECT ${target} with ${status}`;
  return status >= 500
    ? new ProxyError(
        { what: `${what}, so it cannot reach that server`, remedy: 'check the server' },
        'destination_unavailable',
      )
    : new ProxyError(
        { what, remedy: 'allow tunnels to that host and port there, or add the host to proxy.except' },
        'http_request_denied',
      );
}

/** Begins a request with Node's client, through the proxy if there is one for its URL. */
export function requestTo(
  url: URL,
  options: RequestOptions & { readonly signal: AbortSignal },
  proxy: OutgoingProxy | undefined,
): ClientRequest {
  return (url.protocol === 'https:' ? secureRequest : plainRequest)(url, routedOptions(url, options, proxy));
}

/** Returns the options with which `requestTo` reaches a URL, for a library that sends the request itself. */
export function routedOptions(
  url: URL,
  options: RequestOptions & { readonly signal: AbortSignal },
  proxy: OutgoingProxy | undefined,
): RequestOptions {
  const isSecure = url.protocol === 'https:';
  if (isSecure) trustSystem();
  if (!proxy?.covers(url)) return options;
  const host = hostOf(url);
  const { ca, servername = isIP(host) ? '' : host, signal } = options;
  const secured = (socket: Socket) =>
    connectTls({
      socket,
      host,
      ...(ca && { ca }),
      ...(servername && { servername }),
    });
  return {
    ...options,
    agent: undefined,
    defaultPort: isSecure ? 443 : 80,
    createConnection(_, done) {
      proxy.tunnel(host, portOf(url), signal).then(
        (socket) => done(null, isSecure ? secured(socket) : socket),
        (error) => done(error, undefined as never),
      );
      return undefined;
    },
  };
}

const ignore = (): void => undefined;
