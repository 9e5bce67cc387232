import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { connect, isIP, type Socket } from 'node:net';
import { connect as connectTls, createSecureContext, getCACertificates, type SecureContext } from 'node:tls';
import { PresageError } from '../../../protocol/errors.ts';
import { isPublicAddress } from './addresses.ts';
import type { Server } from './attempt.ts';
import { dialError } from './failures.ts';

/** Head start of an address over the next one, real ms (RFC 8305 §5). */
const STAGGER_MS = 250;
/** Silence after which TCP probes a connection, real ms. */
const PROBE_MS = 30_000;

/** Opens the connections to one origin, for requests, upgrades and gRPC alike. */
export class OriginDialer {
  readonly url: URL;
  readonly #server: Server;
  readonly #host: string;
  readonly #timeoutMs: number;
  /** The last TLS session of each protocol, which shortens the next handshake. */
  readonly #sessions = new Map<string, Buffer>();
  #authorities: SecureContext | undefined;

  /** @param timeoutMs maximum time for DNS, TCP and TLS together, real ms */
  constructor(server: Server, timeoutMs: number) {
    this.url = new URL(server.url);
    this.#server = server;
    this.#host = this.url.hostname.replace(/^\[|\]$/g, '');
    this.#timeoutMs = timeoutMs;
  }

  /** Throws `ORIGIN_TIMEOUT`, `ORIGIN_TLS`, `ORIGIN_UNREACHABLE` or `ORIGIN_REDIRECT`. */
  async dial(protocol: 'http/1.1' | 'h2'): Promise<Socket> {
    const deadline = new AbortController();
    const late = setTimeout(() => {
      deadline.abort(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'connection_timeout' }));
    }, this.#timeoutMs);
    const isSecure = this.url.protocol === 'https:';
    try {
      const socket = await race(
        this.#addresses(),
        Number(this.url.port || (isSecure ? 443 : 80)),
        deadline.signal,
      );
      return isSecure ? await this.#secure(socket, protocol, deadline.signal) : socket;
    } catch (error) {
      throw dialError(error);
    } finally {
      clearTimeout(late);
    }
  }

  /** The connection uses the very addresses that were checked, so a second DNS response cannot lead elsewhere. */
  async #addresses(): Promise<string[]> {
    const addresses = await addressesOf(this.#host);
    const allowed = this.#server.named === 'unlisted' ? addresses.filter(isPublicAddress) : addresses;
    if (allowed.length > 0) return allowed;
    const message = `the origin refers to ${this.url.hostname}, which has no public address: name it in \`follow\` to allow that`;
    throw new PresageError('ORIGIN_REDIRECT', message, { proxyStatus: 'destination_ip_prohibited' });
  }

  async #secure(plain: Socket, protocol: string, signal: AbortSignal): Promise<Socket> {
    const { tls: { name: host = this.#host, ca } = {}, named } = this.#server;
    // The authorities of an origin replace those of the system. The hosts that it names may use either.
    if (ca) this.#authorities ??= createSecureContext({ ca: named ? [ca, ...getCACertificates()] : ca });
    const session = this.#sessions.get(protocol);
    const socket = connectTls({
      socket: plain,
      // The certificate must name the origin, which may differ from Host. SNI allows no addresses (RFC 6066 §3).
      host,
      ...(!isIP(host) && { servername: host.replace(/\.$/, '') }),
      ALPNProtocols: [protocol],
      ...(session && { session }),
      ...(this.#authorities && { secureContext: this.#authorities }),
    });
    socket.on('session', (next) => this.#sessions.set(protocol, next)).on('error', ignore);
    try {
      await once(socket, 'secureConnect', { signal });
      return socket;
    } catch (error) {
      socket.destroy();
      this.#sessions.delete(protocol);
      signal.throwIfAborted();
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === 'ECONNRESET') throw error;
      const proxyStatus = socket.authorizationError ? 'tls_certificate_error' : 'tls_protocol_error';
      throw new PresageError('ORIGIN_TLS', `${proxyStatus}: ${message}`, { proxyStatus }, error);
    }
  }
}

/** Returns the first connection to any address of a host. Node would give up on an address when it tries the next. */
function race(lookedUp: Promise<string[]>, port: number, signal: AbortSignal): Promise<Socket> {
  const { promise, resolve, reject } = Promise.withResolvers<Socket>();
  const pending = new Set<Socket>();
  let untried: string[] = [];
  let stagger: NodeJS.Timeout | undefined;
  let firstError: unknown;
  const stop = () => {
    clearTimeout(stagger);
    for (const socket of pending) socket.destroy();
  };
  const tryNext = () => {
    clearTimeout(stagger);
    const address = untried.shift();
    if (address === undefined || signal.aborted) {
      if (pending.size === 0) reject(firstError);
      return;
    }
    const socket = connect({ host: address, port });
    pending.add(socket);
    socket.on('error', (error) => {
      if (!pending.delete(socket)) return;
      firstError ??= error;
      tryNext();
    });
    socket.once('connect', () => {
      pending.delete(socket);
      stop();
      resolve(socket.setNoDelay().setKeepAlive(true, PROBE_MS));
    });
    stagger = setTimeout(tryNext, STAGGER_MS);
  };
  signal.addEventListener('abort', () => {
    stop();
    reject(signal.reason);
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
async function addressesOf(host: string): Promise<string[]> {
  if (isIP(host)) return [host];
  const families = Map.groupBy(await lookup(host, { all: true }), ({ family }) => family);
  return [...families.values()]
    .flatMap((own) => own.map(({ address }, rank) => ({ address, rank })))
    .sort((a, b) => a.rank - b.rank)
    .map(({ address }) => address);
}

const ignore = (): void => undefined;
