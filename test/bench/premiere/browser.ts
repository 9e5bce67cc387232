import { type Dispatcher, Pool } from 'undici';
import { clientAddress } from '../race/loads/load.ts';
import { siteOf } from '../race/network/ports.ts';
import type { Origin } from './origin.ts';
import { CLIP, PURGE_MS } from './program.ts';
import { type LookUp, nameOf } from './resolvers.ts';
import { bodyOf, CLIP_PATH, hostOf, PLAYLIST, RULE, type Site } from './site.ts';

/** A request fails after this time without progress. */
const TIMEOUT_MS = 5_000;

export interface Sample {
  readonly at: number;
  /** Time to the last byte, or until a clip can start. It includes DNS and the handshake. */
  readonly ms: number;
  /** The part of `ms` until the visitor had an address. */
  readonly dnsMs: number;
  readonly client: number;
  readonly region: number;
  readonly pop: number;
  readonly path: string;
  readonly status: string;
  readonly outcome: 'right' | 'wrong' | 'failed';
  readonly reason: string;
}

/** What all clients share. */
export interface Scene {
  readonly origin: Origin;
  readonly resolvers: readonly LookUp[];
  readonly samples: Sample[];
  /** From the request for a page to the last byte of its last part. Pages with a failed request are left out. */
  readonly pages: Pick<Sample, 'at' | 'ms'>[];
  now(): number;
  /** Time at which the command that changes the rule has returned. */
  ruleAt: number;
}

export interface Visitor {
  readonly region: number;
  readonly client: number;
  readonly hasCookies: boolean;
  readonly user: string | undefined;
}

/** One visit to a site, from the visitor's own address, on up to six new connections. It checks every response. */
export class Browser {
  readonly #scene: Scene;
  readonly #site: Site;
  readonly #visitor: Visitor;
  /** By the name that was looked up. */
  readonly #pools = new Map<string, Promise<Pool>>();
  #pop = -1;
  #resolvedAt = 0;

  constructor(scene: Scene, site: Site, visitor: Visitor) {
    this.#scene = scene;
    this.#site = site;
    this.#visitor = visitor;
  }

  /** Returns the body, unless the request fails. */
  async get(path: string): Promise<Buffer | undefined> {
    const { now, samples } = this.#scene;
    const at = now();
    let startedAt: number | undefined;
    const record = (outcome: Sample['outcome'], status: string, reason: string) =>
      samples.push({
        at,
        ms: (startedAt ?? now()) - at,
        dnsMs: Math.max(0, this.#resolvedAt - at),
        client: this.#visitor.client,
        region: this.#visitor.region,
        pop: this.#pop,
        path,
        status,
        outcome,
        reason,
      });
    try {
      const response = await this.#request(path);
      const chunks: Buffer[] = [];
      let bytes = 0;
      for await (const chunk of response.body) {
        chunks.push(chunk);
        bytes += chunk.length;
        if (path === CLIP_PATH && bytes >= CLIP.startBytes) startedAt ??= now();
      }
      if (response.statusCode >= 300) throw new Error(`status ${response.statusCode}`);
      const body = Buffer.concat(chunks);
      const fault = path === PLAYLIST ? '' : this.#faultOf(path, at, response.headers, body);
      record(fault ? 'wrong' : 'right', String(response.headers['cache-status']), fault);
      return body;
    } catch (error) {
      record('failed', '', (error as Error).message);
      return undefined;
    }
  }

  async close(): Promise<void> {
    await Promise.allSettled([...this.#pools.values()].map(async (pool) => (await pool).close()));
  }

  /** Follows one redirect, without the cookies of the first host. */
  async #request(path: string): Promise<Dispatcher.ResponseData> {
    const pool = await this.#poolOf(nameOf(this.#site, this.#visitor.client));
    const response = await pool.request({ method: 'GET', path, headers: this.#headersFor(path) });
    if (response.statusCode !== 307) return response;
    await response.body.dump();
    const { host, pathname } = new URL(String(response.headers.location));
    return (await this.#poolOf(host)).request({ method: 'GET', path: pathname, headers: { host } });
  }

  #poolOf(name: string): Promise<Pool> {
    const pool = this.#pools.get(name) ?? this.#connect(name);
    this.#pools.set(name, pool);
    pool.catch(() => this.#pools.delete(name));
    return pool;
  }

  async #connect(name: string): Promise<Pool> {
    const { region, client } = this.#visitor;
    const address = await this.#scene.resolvers[region]!(name);
    this.#resolvedAt = this.#scene.now();
    if (this.#pop < 0) this.#pop = siteOf(address);
    return new Pool(`http://${address}`, {
      connections: 6,
      localAddress: clientAddress(region, client),
      connectTimeout: TIMEOUT_MS,
      headersTimeout: TIMEOUT_MS,
      bodyTimeout: TIMEOUT_MS,
    });
  }

  #headersFor(path: string): Record<string, string> {
    const { client, hasCookies, user } = this.#visitor;
    return {
      host: hostOf(this.#site),
      'user-agent': 'Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0',
      ...(hasCookies && { cookie: `_ga=GA1.1.${client}${user ? `; session=${user}` : ''}` }),
      ...(path === CLIP_PATH && { range: 'bytes=0-' }),
    };
  }

  #faultOf(path: string, at: number, headers: Record<string, unknown>, body: Buffer): string {
    const { origin, ruleAt } = this.#scene;
    const version = Number(/\d+/.exec(String(headers.etag))?.[0]);
    if (!body.equals(bodyOf(path, version, this.#visitor.user))) return 'other bytes';
    if (version < origin.versionAt(path, at - PURGE_MS)) return 'a purged version';
    return at > ruleAt && path.startsWith(RULE.folder) && headers[RULE.name] !== RULE.value
      ? 'the old rule'
      : '';
  }
}
