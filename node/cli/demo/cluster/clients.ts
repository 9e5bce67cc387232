import { createHash } from 'node:crypto';
import { Agent, request as httpRequest, type IncomingMessage } from 'node:http';
import { parseList } from 'structured-headers';
import { codeOf } from '../../../../protocol/core/errors.ts';
import { versionOfEtag } from '../load/content.ts';
import { DEMO_HOST, itemAt, type LoadRequest } from '../load/load.ts';
import { clientAddress, LOOPBACK } from '../load/places.ts';
import type { DemoResolver } from './resolver.ts';

/** The result of one request, as the client saw it. */
export interface ClientResult {
  /** Scheduled time of the request, Unix ms of demand time. */
  readonly at: number;
  /** When the request was sent and when the last byte arrived, real Unix ms. */
  readonly sentAt: number;
  readonly doneAt: number;
  readonly region: number;
  readonly path: string;
  /** Address of the PoP that responded, or that failed last. */
  readonly pop: string;
  /** 0 if there was no complete response. */
  readonly status: number;
  readonly hit: boolean;
  readonly bytes: number;
  /** SHA-256 of the body in hex, and the version in its entity tag. */
  readonly hash: string;
  readonly version: number | undefined;
  /** Time until the response headers arrived, real ms. */
  readonly firstByteMs: number;
  /** Why the request failed, if `status` is 0. */
  readonly error?: string;
}

/** A request fails after this time without data, real ms. */
const TIMEOUT_MS = 30_000;
/** Time after which idle connections are closed, real ms. */
const IDLE_MS = 1_500;
/** Maximum concurrent requests per region. Further requests wait. */
const REGION_CONCURRENCY = 64;

/** Whether the last member of `Cache-Status` (RFC 9211), which the responding PoP added, reports a hit. */
export const isHit = (cacheStatus: string): boolean => parseList(cacheStatus).at(-1)?.[1].get('hit') === true;

export const hasFailed = ({ status }: Pick<ClientResult, 'status'>): boolean => status === 0 || status >= 500;

interface Region {
  readonly resolver: DemoResolver;
  inFlight: number;
  readonly waiting: (() => void)[];
}

/** The demo's HTTP clients. They use the resolver of their region and keep connections alive. */
export class DemoClients {
  readonly #regions: readonly Region[];
  readonly #ports: ReadonlyMap<string, number>;
  readonly #agent = new Agent({ keepAlive: true, timeout: IDLE_MS, maxFreeSockets: 4 });

  /** `ports` has the HTTP port for each address that DNS returns. `resolvers` has one resolver per region. */
  constructor(
    options: { readonly ports: ReadonlyMap<string, number> },
    dependencies: { readonly resolvers: readonly DemoResolver[] },
  ) {
    this.#ports = options.ports;
    this.#regions = dependencies.resolvers.map((resolver) => ({ resolver, inFlight: 0, waiting: [] }));
  }

  /** Sends a request to the PoP that DNS returns for the client. A failure is a result with status 0. */
  async send(request: LoadRequest): Promise<ClientResult> {
    const region = itemAt(this.#regions, request.region);
    if (region.inFlight < REGION_CONCURRENCY) region.inFlight += 1;
    else await new Promise<void>((resolve) => region.waiting.push(resolve));
    try {
      const address = clientAddress(request.region, request.client);
      const { resolver } = region;
      const first = await this.#try(request, address, resolver);
      if (first.status !== 0) return first;
      // Like a browser, resolve the name again and retry once.
      resolver.forget();
      return await this.#try(request, address, resolver);
    } finally {
      const next = region.waiting.shift();
      if (next === undefined) region.inFlight -= 1;
      else next();
    }
  }

  /** Sends a request to the PoP with the address `pop`, bypassing DNS. */
  sendTo(pop: string, request: LoadRequest): Promise<ClientResult> {
    return this.#fetch(pop, clientAddress(request.region, request.client), request);
  }

  close(): void {
    this.#agent.destroy();
  }

  async #try(request: LoadRequest, address: string, resolver: DemoResolver): Promise<ClientResult> {
    let pop: string | undefined;
    try {
      pop = (await resolver.resolve(DEMO_HOST, address))[0];
    } catch (error) {
      return this.#failure(request, '', Date.now(), codeOf(error));
    }
    return this.#fetch(pop ?? '', address, request);
  }

  #fetch(pop: string, client: string, request: LoadRequest, retried = false): Promise<ClientResult> {
    const sentAt = Date.now();
    const port = this.#ports.get(pop);
    if (port === undefined) return Promise.resolve(this.#failure(request, pop, sentAt, 'unknown address'));
    return new Promise((resolve) => {
      const outgoing = httpRequest(
        {
          host: LOOPBACK,
          port,
          path: request.path,
          headers: { host: DEMO_HOST, 'user-agent': 'presage-demo', 'x-forwarded-for': client },
          agent: this.#agent,
          timeout: TIMEOUT_MS,
        },
        (response) => this.#read(request, pop, sentAt, response).then(resolve),
      );
      outgoing.on('timeout', () => outgoing.destroy(new Error('timeout')));
      outgoing.on('error', (error: NodeJS.ErrnoException) => {
        // A healthy server may close an idle connection just as the client reuses it.
        if (outgoing.reusedSocket && error.code === 'ECONNRESET' && !retried) {
          resolve(this.#fetch(pop, client, request, true));
        } else resolve(this.#failure(request, pop, sentAt, error.code ?? error.message));
      });
      outgoing.end();
    });
  }

  async #read(
    request: LoadRequest,
    pop: string,
    sentAt: number,
    response: IncomingMessage,
  ): Promise<ClientResult> {
    const hash = createHash('sha256');
    const firstByteMs = Date.now() - sentAt;
    let bytes = 0;
    try {
      for await (const piece of response as AsyncIterable<Buffer>) {
        hash.update(piece);
        bytes += piece.length;
      }
    } catch (error) {
      return this.#failure(request, pop, sentAt, error instanceof Error ? error.message : 'broken');
    }
    return {
      at: request.at,
      sentAt,
      doneAt: Date.now(),
      region: request.region,
      path: request.path,
      pop,
      status: response.statusCode ?? 0,
      hit: isHit(String(response.headers['cache-status'] ?? '')),
      bytes,
      hash: hash.digest('hex'),
      version: versionOfEtag(response.headers.etag),
      firstByteMs,
    };
  }

  #failure(request: LoadRequest, pop: string, sentAt: number, error: string): ClientResult {
    return {
      at: request.at,
      sentAt,
      doneAt: Date.now(),
      region: request.region,
      path: request.path,
      pop,
      status: 0,
      hit: false,
      bytes: 0,
      hash: '',
      version: undefined,
      firstByteMs: 0,
      error,
    };
  }
}
