import { once } from 'node:events';
import { isIP, type Socket } from 'node:net';
import { createSecureContext, type SecureContext } from 'node:tls';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { systemContext, trustSystem } from '../../platform/authorities.ts';
import type { EventLoop, Io, Timer } from '../../platform/io.ts';
import { hostOf, type OutgoingProxy, portOf } from '../../platform/outgoing-proxy.ts';
import { isPublicAddress } from './addresses.ts';
import type { Server } from './attempt.ts';
import { dialError } from './failures.ts';

/** Head start of an address over the next one, real ms (RFC 8305 §5). */
const STAGGER_MS = 250;
/** Silence after which TCP probes a connection, real ms. */
const PROBE_MS = 30_000;
/** How long an address comes last after it has closed a connection without a byte, real ms. */
const MUTE_MS = 60_000;
const MUTE_MAX = 64;
/** Interval at which the name of an origin is looked up while its connections are in use, real ms. */
export const LOOKUP_MS = 30_000;
/** Age up to which further connections wait for a lookup in progress, real ms. */
const SHARED_LOOKUP_MS = 1_000;

/** Opens the connections to one origin, for requests, upgrades and gRPC alike. */
export class OriginDialer {
  readonly url: URL;
  readonly #server: Server;
  readonly #host: string;
  readonly #timeoutMs: number;
  readonly #io: Io;
  /** Set if the connections to this server go through it. */
  readonly #proxy: OutgoingProxy | undefined;
  /** The last TLS session of each protocol, which shortens the next handshake. */
  readonly #sessions = new Map<string, Buffer>();
  /** The end of `MUTE_MS` by address, a time of `Io.now`. */
  readonly #mute = new BoundedMap<string, number>(MUTE_MAX);
  /** The addresses of the last lookup, its time, and the time when they changed. Times are of `Io.now`. */
  #known = { addresses: '', at: 0, since: 0 };
  #lookup: Promise<string[]> | undefined;
  #authorities: SecureContext | undefined;

  /** @param timeoutMs maximum time for DNS, TCP and TLS together, real ms */
  constructor(server: Server, timeoutMs: number, io: Io, proxy?: OutgoingProxy) {
    this.#io = io;
    this.url = new URL(server.url);
    this.#server = server;
    this.#host = hostOf(this.url);
    this.#proxy = proxy?.covers(this.url) ? proxy : undefined;
    this.#timeoutMs = timeoutMs;
  }

  get isProxied(): boolean {
    return this.#proxy !== undefined;
  }

  /** Throws `ORIGIN_TIMEOUT`, `ORIGIN_TLS`, `ORIGIN_UNREACHABLE` or `ORIGIN_REDIRECT`, also once `deadline` is aborted. */
  async dial(protocol: 'http/1.1' | 'h2', deadline = new AbortController()): Promise<Socket> {
    const late = this.#io.timer(this.#timeoutMs, () => {
      deadline.abort(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'connection_timeout' }));
    });
    try {
      const open = (address: string, signal: AbortSignal) => this.#open(address, protocol, signal);
      return await race(this.#io, this.#addresses(), open, deadline.signal);
    } catch (error) {
      throw dialError(error);
    } finally {
      this.#io.cancel(late);
    }
  }

  /**
   * Whether DNS still has the addresses that it had at a time of `Io.now`. If not, older connections should be
   * retired: their address may be gone, and a new one would get no requests.
   */
  isUnchangedSince(time: number): boolean {
    if (this.#io.now() >= this.#known.at + LOOKUP_MS) this.#lookUp().catch(ignore);
    // Keep young connections in any case, because some origins have other addresses in each DNS response.
    return this.#known.since <= time || this.#io.now() < time + LOOKUP_MS;
  }

  /** Shares a lookup in progress. Node runs only a few at a time, so those of a crowd would exceed the timeout. */
  #lookUp(): Promise<string[]> {
    // Join only a recent lookup, so that one that hangs does not fail the connections of later requests.
    if (this.#lookup && this.#io.now() < this.#known.at + SHARED_LOOKUP_MS) return this.#lookup;
    const lookup = this.#resolve().finally(() => {
      if (this.#lookup === lookup) this.#lookup = undefined;
    });
    this.#lookup = lookup;
    return lookup;
  }

  async #resolve(): Promise<string[]> {
    this.#known.at = this.#io.now();
    const found = await (this.#proxy ? this.#targetsForProxy() : addressesOf(this.#io, this.#host));
    const addresses = String(found.toSorted());
    if (addresses !== this.#known.addresses)
      this.#known = { ...this.#known, addresses, since: this.#io.now() };
    return found;
  }

  /** Leaves a name that the operator has written to the proxy. For any other, it could choose an address that is refused here. */
  async #targetsForProxy(): Promise<string[]> {
    if (this.#server.named !== 'unlisted') return [this.#host];
    return addressesOf(this.#io, this.#host).catch((error: NodeJS.ErrnoException) => {
      const message = `the origin refers to ${this.url.hostname}, whose address this PoP cannot check (${error.code}): name it in \`follow\`, so that the proxy looks it up`;
      throw new PresageError('ORIGIN_REDIRECT', message, { proxyStatus: 'dns_error' }, error);
    });
  }

  /** The connection uses the very addresses that were checked, so a second DNS response cannot lead elsewhere. */
  async #addresses(): Promise<string[]> {
    const addresses = await this.#lookUp();
    const allowed = this.#server.named === 'unlisted' ? addresses.filter(isPublicAddress) : addresses;
    const now = this.#io.now();
    const rank = (address: string) => Math.max(now, this.#mute.get(address) ?? now);
    if (allowed.length > 0) return allowed.toSorted((a, b) => rank(a) - rank(b));
    const message = `the origin refers to ${this.url.hostname}, which has no public address: name it in \`follow\` to allow that`;
    throw new PresageError('ORIGIN_REDIRECT', message, { proxyStatus: 'destination_ip_prohibited' });
  }

  /** Resolves when the connection can carry a request. */
  async #open(address: string, protocol: string, signal: AbortSignal): Promise<Socket> {
    const isSecure = this.url.protocol === 'https:';
    const port = portOf(this.url);
    const plain = this.#proxy
      ? await this.#proxy.tunnel(address, port, signal)
      : this.#io.connect(address, port);
    signal.addEventListener('abort', () => plain.destroy());
    if (!this.#proxy) await once(plain.on('error', ignore), 'connect', { signal });
    plain.setNoDelay().setKeepAlive(true, PROBE_MS);
    const socket = isSecure ? await this.#secure(plain, protocol, signal) : plain;
    // Mark an address that closes without a byte. A port forwarder accepts connections even if its server is down.
    const closed = () => socket.bytesRead === 0 && this.#mute.set(address, this.#io.now() + MUTE_MS);
    return socket.once('end', closed).once('error', closed);
  }

  async #secure(plain: Socket, protocol: string, signal: AbortSignal): Promise<Socket> {
    const { tls: { name: host = this.#host, ca } = {}, named } = this.#server;
    // The authorities of an origin replace those of the system. The hosts that it names may use either.
    if (ca) this.#authorities ??= createSecureContext({ ca: named ? [ca, ...trustSystem()] : ca });
    const secureContext = this.#authorities ?? systemContext();
    const session = this.#sessions.get(protocol);
    const socket = this.#io.secure({
      socket: plain,
      // The certificate must name the origin, which may differ from Host. SNI allows no addresses (RFC 6066 §3).
      host,
      ...(!isIP(host) && { servername: host.replace(/\.$/, '') }),
      ALPNProtocols: [protocol],
      ...(session && { session }),
      ...(secureContext && { secureContext }),
    });
    socket.on('session', (next) => this.#sessions.set(protocol, next)).on('error', ignore);
    try {
      await once(socket, 'secureConnect', { signal });
      return socket;
    } catch (error) {
      socket.destroy();
      signal.throwIfAborted();
      this.#sessions.delete(protocol);
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === 'ECONNRESET') throw error;
      const proxyStatus = socket.authorizationError ? 'tls_certificate_error' : 'tls_protocol_error';
      throw new PresageError('ORIGIN_TLS', `${proxyStatus}: ${message}`, { proxyStatus }, error);
    }
  }
}

/**
 * Returns the first connection that `open` completes, and aborts the others. Node would give up on an address when it
 * tries the next.
 */
function race(
  loop: EventLoop,
  lookedUp: Promise<string[]>,
  open: (address: string, signal: AbortSignal) => Promise<Socket>,
  deadline: AbortSignal,
): Promise<Socket> {
  const { promise, resolve, reject } = Promise.withResolvers<Socket>();
  const pending = new Set<AbortController>();
  let untried: string[] = [];
  let stagger: Timer | undefined;
  let firstError: unknown;
  /** It tells the operator more than the refusal or silence of another address. */
  let tlsError: unknown;
  const stop = () => {
    loop.cancel(stagger);
    for (const attempt of pending) attempt.abort();
    pending.clear();
  };
  const tryNext = () => {
    loop.cancel(stagger);
    const address = untried.shift();
    if (address === undefined || deadline.aborted) {
      if (pending.size === 0) reject(tlsError ?? firstError);
      return;
    }
    const attempt = new AbortController();
    pending.add(attempt);
    open(address, attempt.signal).then(
      (socket) => {
        if (!pending.delete(attempt)) return void socket.destroy();
        stop();
        resolve(socket);
      },
      (error) => {
        if (!pending.delete(attempt)) return;
        firstError ??= error;
        if (codeOf(error) === 'ORIGIN_TLS') tlsError ??= error;
        tryNext();
      },
    );
    stagger = loop.timer(STAGGER_MS, tryNext);
  };
  deadline.addEventListener('abort', () => {
    stop();
    reject(tlsError ?? deadline.reason);
  });
  lookedUp
    .then((addresses) => {
      untried = addresses;
      tryNext();
    })
    .catch(reject);
  return promise;
}

/** Returns the addresses of a host in the order of the system, but with alternating families (RFC 8305 §4). */
async function addressesOf(io: Io, host: string): Promise<string[]> {
  if (isIP(host)) return [host];
  const families = Map.groupBy(await io.lookup(host), ({ family }) => family);
  return [...families.values()]
    .flatMap((own) => own.map(({ address }, rank) => ({ address, rank })))
    .sort((a, b) => a.rank - b.rank)
    .map(({ address }) => address);
}

const ignore = (): void => undefined;
