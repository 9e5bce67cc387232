import { addressIn } from '../cluster/operator.ts';
import type { VirtualClock } from '../world/clock.ts';
import type { SimulatedPop } from '../world/pop.ts';
import type { SeededDraws } from '../world/random.ts';
import { purgeAt } from './cluster.ts';
import {
  type Change,
  changeTime,
  EXCHANGE_ID,
  type Exchange,
  type Headers,
  type History,
  loginOf,
  type Resource,
  TOKEN_PREFIX,
} from './history.ts';
import type { RecordingOrigin } from './origin.ts';
import { PLAIN_HOST, type Settings } from './settings.ts';

/** A part of a site, and what its visitors do. */
export interface Kind {
  /** Number of visits in a run. */
  readonly visits: number;
  /** Whether the kind must be in a run, because its settings have no effect otherwise. */
  readonly isNeeded?: (settings: Settings) => boolean;
  /** Adds the resources that all visitors share, and returns what one visitor does. */
  readonly open: (site: SiteBuilder) => (visitor: Visitor) => Promise<unknown>;
}

export interface SiteBuilder {
  readonly draws: SeededDraws;
  /** Returns a new random part for a URL. The oracle can trace it between PoPs. */
  token(): string;
  add(
    target: string,
    respond: Resource['respond'],
    more?: Partial<Omit<Resource, 'kind' | 'target' | 'respond'>>,
  ): Resource;
}

export interface Visitor {
  /** A name that no other visitor has, for sessions and keys. */
  readonly name: string;
  readonly address: string;
  /** Sends a request, and waits for the end of its response. */
  send(resource: Resource, options?: RequestOptions): Promise<Exchange>;
  /** Changes a resource at the origin, purges a prefix at the visitor's PoP, and waits until all PoPs have done so. */
  publish(resource: Resource, prefix: string, isSoft: boolean): Promise<void>;
  wait(ms: number): Promise<void>;
  /** Returns the time of the origin, virtual ms. */
  now(): number;
}

export interface RequestOptions {
  readonly method?: string;
  readonly target?: string;
  readonly headers?: Headers;
  readonly forged?: Headers;
  readonly body?: string;
  /** Time for which the client stops reading after the first MiB, ms. */
  readonly pauseMs?: number;
  /** Time after which the client closes its connection, ms. */
  readonly leavesMs?: number;
}

/** Time after which a client leaves an endless stream, virtual ms. */
const LISTEN_MS = 5_000;

/** Headers that a program sends with each request. */
const PROGRAMS: readonly Headers[] = [
  {
    'user-agent': 'Firefox',
    accept: '*/*',
    'accept-encoding': 'gzip, deflate, br, zstd',
    'accept-language': 'de',
  },
  { 'user-agent': 'Safari', accept: '*/*', 'accept-encoding': 'gzip, deflate, br', 'accept-language': 'en' },
  {
    'user-agent': 'Chrome',
    accept: '*/*',
    'accept-encoding': 'gzip, deflate, br, zstd',
    'accept-language': 'en',
  },
  { 'user-agent': 'curl', accept: '*/*' },
  { 'user-agent': 'Wget', 'accept-encoding': 'identity' },
  { 'user-agent': 'App', 'accept-encoding': 'gzip', 'x-app-version': '7' },
];

/** Each visitor keeps one connection to one PoP. */
interface Connection {
  readonly name: string;
  readonly pop: SimulatedPop;
  readonly address: string;
  login?: string | undefined;
}

interface Stage {
  readonly history: History;
  readonly clock: VirtualClock;
  readonly origin: RecordingOrigin;
  readonly pops: readonly SimulatedPop[];
}

/** Sends visitors to random PoPs at random times, and records their exchanges. */
export class Traffic {
  readonly #stage: Stage;
  #visitors = 0;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  /** Adds a kind to the origin. The result spreads its visits over the next `ms`, and resolves when all have ended. */
  open(name: string, kind: Kind, draws: SeededDraws): (ms: number) => Promise<unknown> {
    const visit = kind.open({
      draws,
      token: () =>
        TOKEN_PREFIX + String.fromCharCode(...Array.from({ length: 8 }, () => draws.between(97, 123))),
      add: (target, respond, more) => {
        const resource = { kind: name, host: PLAIN_HOST, target, respond, ...more };
        this.#stage.origin.add(resource);
        return resource;
      },
    });
    return (ms) => {
      const visits: Promise<unknown>[] = [];
      for (let at = 0; visits.length < kind.visits;) {
        // Some visitors arrive together, so that their requests collapse.
        at = visits.length > 0 && draws.chance(0.25) ? at + draws.between(0, 30) : draws.between(0, ms);
        visits.push(this.#wait(at).then(() => visit(this.#visitor(draws))));
      }
      return Promise.all(visits);
    };
  }

  #visitor(draws: SeededDraws): Visitor {
    const number = this.#visitors++;
    const pop = draws.pick(this.#stage.pops);
    const name = `visitor${number}`;
    const connection: Connection = { name, pop, address: addressIn(pop.index, number) };
    const program = draws.pick(PROGRAMS);
    return {
      name,
      address: connection.address,
      send: (resource, options) =>
        this.#send(connection, resource, { ...options, headers: { ...program, ...options?.headers } }),
      publish: (...what) => this.#publish(pop, ...what),
      wait: (ms) => this.#wait(ms),
      now: () => this.#stage.clock.now,
    };
  }

  async #send(connection: Connection, resource: Resource, options: RequestOptions): Promise<Exchange> {
    const { history, clock } = this.#stage;
    const { name, pop, address } = connection;
    const { host } = resource;
    const { method = 'GET', target = resource.target, forged = {}, body, pauseMs } = options;
    const leavesMs = resource.isEndless ? LISTEN_MS : options.leavesMs;
    const id = `e${history.exchanges.length}`;
    const headers = {
      ...options.headers,
      ...(body !== undefined && { 'content-length': String(Buffer.byteLength(body)) }),
      [EXCHANGE_ID]: id,
    };
    connection.login = loginOf(headers) ?? connection.login;
    const exchange: Exchange = {
      id,
      pop: pop.index,
      address,
      resource,
      request: { method, host, target, headers, body: body ?? '', login: connection.login },
      forged,
      startedAt: clock.now,
      endedAt: Number.POSITIVE_INFINITY,
    };
    history.exchanges.push(exchange);
    exchange.received = await pop.request({
      host,
      path: target,
      method,
      address,
      connection: name,
      headers: Object.entries({ ...headers, ...forged }).flat(),
      body,
      leaves: leavesMs ? this.#wait(leavesMs) : undefined,
      pause: pauseMs ? { afterBytes: 1 << 20, wait: () => this.#wait(pauseMs) } : undefined,
    });
    exchange.endedAt = clock.now;
    // Times are fractions, so their difference may be rounded down.
    exchange.hasLeft = leavesMs !== undefined && clock.now - exchange.startedAt > leavesMs - 1;
    return exchange;
  }

  async #publish(pop: SimulatedPop, resource: Resource, path: string, isSoft: boolean): Promise<void> {
    const { history, clock } = this.#stage;
    const change: Change = { resource, at: changeTime(clock.now) };
    history.changes.push(change);
    await purgeAt(pop, resource.host, { path }, isSoft);
    change.purgedAt = clock.now;
  }

  #wait(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#stage.clock.after(ms, resolve));
  }
}
