import { setImmediate as nextTurn } from 'node:timers/promises';
import { parse } from 'smol-toml';
import { checkProblems, summarize } from '../../../../node/admin/monitor/checks.ts';
import { readSite } from '../../../../node/cluster/site-toml.ts';
import { WholeBody } from '../../../../node/http/messages/origin-body.ts';
import type { OriginClient } from '../../../../node/http/origins/origin.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { ask, type ClientResponse, type Connections } from '../../../sim/world/client.ts';
import { type EdgeUnderTest, realClock, startEdge } from '../../../support/edge-under-test.ts';

type Headers = Record<string, string>;

export interface Page {
  readonly body: string;
  readonly status?: number;
  readonly headers?: Headers;
}

export interface Asking {
  readonly path: string;
  readonly query: URLSearchParams;
  readonly headers: Headers;
  readonly cookies: Headers;
}

export type Application = (request: Asking, crowd: Crowd) => Page;

export interface Visitor {
  readonly address: string;
  /** Drawn from 0 to 1, to give some visitors a property. */
  readonly luck: number;
  cookies: Headers;
  readonly headers: Headers;
}

/** Cookies of analytics scripts, with the share of the tracked visitors that have each. */
const ANALYTICS = {
  _ga: 0.9,
  _ga_X7K2M9: 0.85,
  _gid: 0.5,
  _fbp: 0.4,
  _gcl_au: 0.3,
  OptanonConsent: 0.5,
  _hjSession_31: 0.2,
  _clck: 0.15,
  _uetsid: 0.1,
  _pk_id: 0.1,
  _ttp: 0.05,
  hubspotutk: 0.03,
};
const LANGUAGES = ['en-US', 'en-US', 'en-US', 'en-GB', 'de-DE', 'fr-FR', 'es-ES', 'ja-JP'];

/** Returns the keys of a site from TOML, for `startEdge`. */
export function siteOf(toml: string, origin = 'http://origin.test') {
  const {
    secret: _,
    accessKeys: __,
    ...site
  } = readSite({ id: 'test', hosts: ['*'], origin, prefetch: false, ...parse(toml) });
  return site;
}

export function resultsOf({ edge, site }: EdgeUnderTest) {
  const reports = edge.checks.ledger.report(edge.core.context.deps.clock.monotonic());
  return { ...summarize([site], reports), problems: checkProblems([site], reports) };
}

export function askingOf(target: string, headers: Headers): Asking {
  const [path = '', query] = target.split('?');
  const cookies = Object.fromEntries(headers.cookie?.split('; ').map((pair) => pair.split('=')) ?? []);
  return { path, query: new URLSearchParams(query), headers, cookies };
}

/** Returns an origin without sockets. */
function originOf(now: () => number, respond: (request: Asking) => Page): OriginClient {
  return {
    conditionOf: () => 'well',
    canDial: () => true,
    share: () => undefined,
    close: async () => undefined,
    async fetch({ path, headers: fields }) {
      const { body, status = 200, headers } = respond(askingOf(path, Object.fromEntries(fields)));
      const bytes = Buffer.from(body);
      const head = { status, headers: Object.entries({ 'content-type': 'text/html', ...headers }) };
      const times = { requestedAt: now(), receivedAt: now() };
      return {
        ...head,
        ...times,
        body: new WholeBody(bytes),
        length: bytes.length,
        framed: true,
        trailers: () => [],
      };
    },
  };
}

/** Thousands of visitors at a real edge, without sockets and on a clock that only the test moves. */
export class Crowd {
  readonly counts = { requests: 0, hits: 0, origin: 0, background: 0, checks: 0 };
  readonly random: () => number;
  /** Time since the start, ms. */
  now = 0;
  under!: EdgeUnderTest;
  readonly #visitors = new Map<unknown, Visitor>();
  readonly #connections: Connections = new Map();

  private constructor(seed: number) {
    const random = seededRandom(seed);
    this.random = () => random.float();
  }

  static async start(toml: string, application: Application, seed = 1): Promise<Crowd> {
    const crowd = new Crowd(seed);
    const now = () => 1_800_000_000_000 + crowd.now;
    const origin = originOf(now, (asking) => {
      crowd.counts.origin += 1;
      if (asking.headers['user-agent']?.includes('Presage')) crowd.counts.background += 1;
      return application(asking, crowd);
    });
    const deps = {
      origin,
      clock: { ...realClock, now, monotonic: () => crowd.now },
      demand: { speed: 1, now, at: (ms: number) => ms },
    };
    crowd.under = await startEdge({ origin: 'http://origin.test', site: siteOf(toml), deps });
    return crowd;
  }

  /** Returns one of `count` numbers, the first ones more often. */
  pick(count: number): number {
    return Math.floor(count ** this.random()) - 1;
  }

  /** Each visitor has a network of their own, and three of four have analytics cookies. */
  visitor(name: unknown): Visitor {
    const { random } = this;
    const known = this.#visitors.get(name);
    if (known) return known;
    const id = this.#visitors.size;
    const tracking = random() < 0.75 ? Object.entries(ANALYTICS).filter(([, share]) => random() < share) : [];
    const visitor = {
      address: `${10 + (id >> 16)}.${(id >> 8) & 255}.${id & 255}.1`,
      luck: random(),
      cookies: Object.fromEntries(tracking.map(([cookie]) => [cookie, `secret${id}`])),
      headers: {
        accept: random() < 0.05 ? '*/*' : 'text/html,*/*;q=0.8',
        'accept-language': LANGUAGES[Math.floor(random() * LANGUAGES.length)] ?? '',
        'user-agent': random() < 0.5 ? 'Mozilla/5.0 Mobile' : 'Mozilla/5.0',
      },
    };
    this.#visitors.set(name, visitor);
    return visitor;
  }

  async get({ address, cookies, headers }: Visitor, path: string): Promise<ClientResponse> {
    const cookie = Object.entries(cookies)
      .map((pair) => pair.join('='))
      .join('; ');
    const lines = Object.entries({ ...headers, ...(cookie && { cookie }) }).flat();
    const response = await ask(
      this.under.edge,
      { address, host: 'site.test', path, headers: lines },
      this.#connections,
    );
    const status = response.headers.get('cache-status') ?? '';
    this.counts.requests += 1;
    if (status.includes('; hit')) this.counts.hits += 1;
    if (status.includes('spot-check')) this.counts.checks += 1;
    await nextTurn();
    await this.under.edge.fills.written();
    await this.under.edge.checks.shadowMode.settled();
    return response;
  }
}
