import type { LookupAddress } from 'node:dns';
import { once } from 'node:events';
import { isIP, type Socket } from 'node:net';
import { createSecureContext, type SecureContext } from 'node:tls';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf, PresageError } from '../../../protocol/core/errors.ts';
import { trustSystem } from '../../platform/authorities.ts';
import type { EventLoop, Io, Timer } from '../../platform/io.ts';
import { hostOf, type OutgoingProxy, portOf } from '../../platform/outgoing-proxy.ts';
import { isUnknownName, resolverOf } from '../../platform/resolver.ts';
import { isPublicAddress } from './addresses.ts';
import type { Server } from './attempt.ts';
import { dialError } from './failures.ts';

/** A timeout passes in this many steps. Time in which the process does not run is not the origin's, and uses up only one. */
const TIMEOUT_STEPS = 10;
/** Head start of an address over the next one, real ms (RFC 8305 §5). */
const STAGGER_MS = 250;
/** Silence after which TCP probes a connection, real ms. */
const PROBE_MS = 30_000;
/** How long an address comes last after it has closed a connection without a byte, real ms. */
const MUTE_MS = 60_000;
const MUTE_MAX = 64;
/** Interval at which the name of an origin is looked up while its connections are in use, real ms. */
export const LOOKUP_MS = 30_000;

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
    let steps = TIMEOUT_STEPS;
    const late = this.#io.timer(this.#timeoutMs / TIMEOUT_STEPS, () => {
      if (--steps > 0) return late.refresh();
      deadline.abort(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'connection_timeout' }));
    });
    try {
      const open = (address: string, signal: AbortSignal) => this.#open(address, protocol, signal);
      return await race(
        this.#io,
        this.#lookUp().map((found) => this.#allowed(found)),
        open,
        deadline.signal,
      );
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
    if (this.#io.now() >= this.#known.at + LOOKUP_MS) for (const found of this.#lookUp()) found.catch(ignore);
    // Keep young connections in any case, because some origins have other addresses in each DNS response.
    return this.#known.since <= time || this.#io.now() < time + LOOKUP_MS;
  }

  /** Returns the addresses to dial first, and then those of a resolver that has answered too late for that. */
  #lookUp(): Promise<string[]>[] {
    this.#known.at = this.#io.now();
    // Leave a name that the operator has written to the proxy. For any other, it could choose an address that is refused here.
    if (isIP(this.#host) || (this.#proxy && this.#server.named !== 'unlisted'))
      return [Promise.resolve([this.#host])];
    const { usable, answer } = resolverOf(this.#io).lookUp(this.#host);
    const late = answer.catch((error) => (isUnknownName(error) ? Promise.reject(error) : usable));
    return [usable, late].map((found) => found.then(alternating).then(this.#noted, this.#unresolved));
  }

  readonly #noted = (found: string[]): string[] => {
    const addresses = String(found.toSorted());
    if (addresses !== this.#known.addresses)
      this.#known = { ...this.#known, addresses, since: this.#io.now() };
    return found;
  };

  readonly #unresolved = (error: NodeJS.ErrnoException): never => {
    if (!this.#proxy) throw error;
    const message = `the origin refers to ${this.url.hostname}, whose address this PoP cannot check (${error.code}): name it in \`follow\`, so that the proxy looks it up`;
    throw new PresageError('ORIGIN_REDIRECT', message, { proxyStatus: 'dns_error' }, error);
  };

  /** The connection uses the very addresses that were checked, so a second DNS response cannot lead elsewhere. */
  async #allowed(found: Promise<string[]>): Promise<string[]> {
    const addresses = await found;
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
    else trustSystem();
    const secureContext = this.#authorities;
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
 * tries the next. Each list of `lookedUp` replaces the untried addresses of the one before.
 */
function race(
  loop: EventLoop,
  lookedUp: readonly Promise<string[]>[],
  open: (address: string, signal: AbortSignal) => Promise<Socket>,
  deadline: AbortSignal,
): Promise<Socket> {
  const { promise, resolve, reject } = Promise.withResolvers<Socket>();
  const pending = new Set<AbortController>();
  const tried = new Set<string>();
  let untried: string[] = [];
  let awaited = lookedUp.length;
  let stagger: Timer | undefined;
  let firstError: unknown;
  let isOver = false;
  /** It tells the operator more than the refusal or silence of another address. */
  let tlsError: unknown;
  const stop = () => {
    loop.cancel(stagger);
    for (const attempt of pending) attempt.abort();
    pending.clear();
    isOver = true;
  };
  const tryNext = () => {
    loop.cancel(stagger);
    const address = untried.shift();
    if (address === undefined || deadline.aborted) {
      if (pending.size === 0 && awaited === 0) reject(tlsError ?? firstError);
      return;
    }
    tried.add(address);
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
  for (const list of lookedUp)
    list.then(
      (addresses) => {
        awaited -= 1;
        if (isOver) return;
        // An attempt that has just begun keeps its head start.
        const hasNext = untried.length > 0 && pending.size > 0;
        untried = addresses.filter((address) => !tried.has(address));
        if (!hasNext) tryNext();
      },
      (error) => {
        stop();
        reject(error);
      },
    );
  return promise;
}

/** Returns the addresses of a host in the order of the system, but with alternating families (RFC 8305 §4). */
function alternating(found: readonly LookupAddress[]): string[] {
  const families = Map.groupBy(found, ({ family }) => family);
  return [...families.values()]
    .flatMap((own) => own.map(({ address }, rank) => ({ address, rank })))
    .sort((a, b) => a.rank - b.rank)
    .map(({ address }) => address);
}

const ignore = (): void => undefined;
