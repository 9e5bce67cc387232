import { key16Of, type PopId, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import type { PurgeScope } from '../../../protocol/purge/invalidation/scopes.ts';
import type { Acknowledged } from '../../../protocol/purge/notices/acknowledgments.ts';
import type { VirtualClock } from '../world/clock.ts';
import type { OriginResource } from '../world/origin.ts';
import type { SimulatedPop } from '../world/pop.ts';
import type { SeededDraws } from '../world/random.ts';
import type { Draw } from './draw.ts';
import type { RequestedPurge } from './facts.ts';
import { addressIn, REGIONS, STRICT_HOST } from './operator.ts';
import type { Watch } from './watch.ts';

const WAIT_MS = 4_000;
/** Lifetime of a TXT record, ms. It exceeds the length of any scenario. */
const TEXT_LIFE_MS = 3_600_000;
/** Number of requests in a flash crowd, which lasts `CROWD_MS`. */
const CROWD = 25;
const CROWD_MS = 1_500;

export interface WorkloadDeps {
  readonly drawn: Draw;
  readonly draws: SeededDraws;
  readonly clock: VirtualClock;
  readonly watch: Watch;
  /** Returns the honest PoPs that are running. */
  readonly pops: () => readonly SimulatedPop[];
}

/** Generates client requests, changes at the origin, purges, announcements and TXT records. */
export class Workload {
  readonly #deps: WorkloadDeps;
  #begunAt = 0;
  #stopped = false;
  #ended = false;

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
  }

  start(): void {
    const { drawn, draws } = this.#deps;
    this.#begunAt = this.#deps.clock.now;
    this.#every(drawn.requestMs, () => this.#request());
    this.#every(drawn.purgeMs, () => this.#purge());
    this.#every(5_000, () => draws.chance(0.5) && this.#crowd());
    this.#every(4_000, () => this.#announce());
    this.#every(3_000, () => this.#setText());
  }

  /** Stops everything except client requests. */
  quieten(): void {
    this.#stopped = true;
  }

  /** Stops client requests too. */
  end(): void {
    this.#ended = true;
  }

  /** Sends one client request to a PoP, and reports a complete response to the checkers. */
  async ask(pop: SimulatedPop | undefined, resource: OriginResource): Promise<void> {
    if (!pop?.running) return;
    const { clock, draws, watch, drawn } = this.#deps;
    const startedAt = clock.now;
    const { reconciled } = pop.running.store.notices;
    const slash = resource.key.indexOf('/');
    // Half of the large files are opened as a player does, so they are stored in slices.
    const isPlayed = resource.size > 100_000 && resource.size % 2 === 0;
    const response = await pop.request({
      host: resource.key.slice(0, slash),
      path: resource.key.slice(slash),
      headers: isPlayed ? ['Range', 'bytes=0-'] : [],
      address: addressIn(draws.chance(0.8) ? pop.index : draws.between(0, drawn.pops), draws.between(0, 200)),
    });
    if (!response?.whole) return;
    const { body, headers } = response;
    const status = isPlayed && response.status === 206 ? 200 : response.status;
    watch.served({
      pop,
      resource,
      startedAt,
      status,
      headers,
      body,
      reconciled,
      cacheStatus: headers.get('cache-status'),
    });
  }

  #every(meanMs: number, act: () => unknown): void {
    const { clock, draws } = this.#deps;
    clock.after(-meanMs * Math.log(1 - draws.random.float()), () => {
      if (this.#ended) return;
      this.#every(meanMs, act);
      act();
    });
  }

  #randomPop(): SimulatedPop | undefined {
    const pops = this.#deps.pops();
    return pops.length > 0 ? this.#deps.draws.pick(pops) : undefined;
  }

  /** Requests a resource that is already in demand in the region of a random PoP. Popularity is skewed. */
  #request(): void {
    const { drawn, clock, draws } = this.#deps;
    const pop = this.#randomPop();
    if (!pop) return;
    const now = clock.now - this.#begunAt;
    const { region } = pop.certificate;
    const known = drawn.resources.filter(({ askedFrom }) => askedFrom[region]! <= now);
    const popular = known[Math.floor(draws.random.float() ** 2 * known.length)];
    if (popular) void this.ask(pop, popular);
  }

  #crowd(): void {
    const { draws, clock, drawn } = this.#deps;
    const pop = this.#randomPop();
    const resource = draws.pick(drawn.resources);
    for (let one = 0; one < CROWD; one += 1)
      clock.after(draws.between(0, CROWD_MS), () => this.ask(pop, resource));
  }

  /** Announces future demand for a resource, so that PoPs mirror it. */
  #announce(): void {
    const { draws, drawn, watch } = this.#deps;
    const pop = this.#randomPop();
    if (this.#stopped || !pop?.running) return;
    const resource = draws.pick(drawn.resources);
    const key = resource.key as ResourceKey;
    const site = pop.running.sites.ofKey(key);
    if (!site) return;
    const region = draws.chance(0.5) ? undefined : draws.pick(REGIONS);
    const announcement = {
      key16: key16Of(key, site.secret),
      expect: 0,
      region,
      at: pop.demandNow + draws.between(0, 4 * drawn.epochMs * drawn.speed),
    };
    watch.tell('announced');
    pop.running.actors.announcer
      .ask<void>(
        (reply) => ({ type: 'announce', own: { announcement, name: { key, site: site.id } }, reply }),
        WAIT_MS,
      )
      // The announcement may fail if the PoP stops or its disk is full.
      .catch(() => undefined);
  }

  /** Sets a TXT record, as an ACME client does. */
  #setText(): void {
    const { draws, watch } = this.#deps;
    const pop = this.#randomPop();
    if (this.#stopped || !pop?.running) return;
    const value = String(draws.between(0, 1_000));
    const record = {
      name: '_acme-challenge.files.example',
      value,
      expiresAt: Math.floor(pop.now) + TEXT_LIFE_MS,
    };
    const request = { kind: pop.running.store.texts.name, bodies: [record], wait: false };
    watch.tell('textSet');
    pop.running.actors.notices
      .ask<Acknowledged>((reply) => ({ type: 'issue', request, reply }), WAIT_MS)
      // A request that fails because of a full disk or a crash guarantees nothing.
      .catch(() => undefined);
  }

  #purge(): void {
    if (this.#stopped) return;
    const { draws, drawn, clock, watch } = this.#deps;
    const pop = this.#randomPop();
    const resource = draws.pick(drawn.resources);
    const strict = resource.key.startsWith(STRICT_HOST);
    const scope = this.#scopeOf(resource);
    const hit = drawn.resources.filter(
      (one) => one.key.startsWith(STRICT_HOST) === strict && matches(scope, one),
    );
    if (draws.chance(0.85)) for (const one of hit) if (draws.chance(0.8)) one.version += 1;
    if (!pop?.running || draws.chance(0.1)) return;
    const ordered: RequestedPurge = {
      scope,
      soft: draws.chance(0.15),
      at: clock.now,
      floors: new Map(hit.map(({ key, version }) => [key, version])),
    };
    const { notices, purges } = pop.running.store;
    watch.tell('ordered', ordered);
    const site = (strict ? 'strict' : 'files') as SiteId;
    const bodies = purges.purgesFor(site, scope, ordered.soft);
    const request = { kind: purges.name, bodies, wait: draws.chance(0.5), waitMs: WAIT_MS };
    pop.running.actors.notices
      .ask<Acknowledged>((reply) => ({ type: 'issue', request, reply }), 3 * WAIT_MS)
      .then(
        ({ issuer, seq }) => {
          const purge = [...notices.ledger.list()].find((one) => isThat(one, issuer, seq));
          if (!purge) return;
          watch.issued(purge.id, ordered);
          watch.settled(pop, purge.id);
        },
        // A purge that fails because of a full disk or a crash guarantees nothing.
        () => undefined,
      );
  }

  #scopeOf({ key, tags }: OriginResource): PurgeScope {
    const { draws } = this.#deps;
    const kind = draws.pick(['url', 'url', 'tag', 'prefix'] as const);
    if (kind === 'url') return { kind, key: key as ResourceKey };
    if (kind === 'tag') return { kind, tag: draws.pick(tags) };
    return { kind, prefix: key.slice(0, key.lastIndexOf('/') + 1) };
  }
}

const isThat = (one: { readonly issuer: PopId; readonly seq: number }, issuer: PopId, seq: number): boolean =>
  one.issuer === issuer && one.seq === seq;

const matches = (scope: PurgeScope, { key, tags }: OriginResource): boolean =>
  scope.kind === 'url'
    ? scope.key === key
    : scope.kind === 'tag'
      ? tags.includes(scope.tag)
      : key.startsWith(scope.prefix);
