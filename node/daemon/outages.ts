import type { Site } from '../../protocol/cluster/charter/charter.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import { mainOriginsOf, originsOf, routesOf } from '../../protocol/sites/origins.ts';
import { OUTAGE_ADVICE } from '../../protocol/sites/outages.ts';
import type { Sites } from '../../protocol/sites/sites.ts';
import type { FinishedRequest, RequestRecorder } from '../http/cache/observation.ts';
import type { Failing, OriginHealth } from '../http/origins/health.ts';
import type { Blame } from './proxy-faults.ts';

/** What the clients of a site have got since its origins began to fail. */
export interface Outage extends Failing {
  readonly site: SiteId;
  requests: number;
  /** Requests that got no server error. */
  answered: number;
  /** Requests that got an expired response. */
  stale: number;
}

/** Expired responses, and time, from which an outage is a problem although the origin responds, real ms. */
const STALE_MIN = 3;
const LASTING_MS = 5_000;

/** Names the outages that expired responses hide from clients. Those of `downSites` are a problem already. */
export const hiddenOutages = (
  outages: readonly Outage[],
  downSites: readonly string[],
  now: number,
): Problem[] =>
  outages
    .filter(
      ({ site, stale, since }) =>
        stale >= STALE_MIN && now - since >= LASTING_MS && !downSites.includes(site),
    )
    .map(({ site, reason }) =>
      problem(
        'ORIGIN_DOWN',
        `the origin of ${site} fails with ${reason}, so clients get expired responses`,
        `Check the origin, and do not purge the site meanwhile. ${OUTAGE_ADVICE}`,
        site,
      ),
    );

/** Names the folders whose origins fail. Their site does not count as down while another of its origins works. */
export const folderOutages = (
  sites: readonly Site[],
  health: Pick<OriginHealth, 'failing'>,
  now: number,
): Blame[] =>
  sites.flatMap((site) =>
    (site.folders ? routesOf(site) : []).flatMap((route) => {
      const failing = route.folder && health.failing(originsOf(site, route), 'certainly');
      if (!failing || now - failing.since < LASTING_MS) return [];
      const down = problem(
        'ORIGIN_DOWN',
        `the origin of the folder ${route.folder} of ${site.id} fails with ${failing.reason}`,
        'Check it with `presage doctor`, and do not purge the folder meanwhile.',
        site.id,
      );
      return { ...down, servers: originsOf(site, route) };
    }),
  );

/** Counts the requests of each site while its origins fail. */
export class Outages {
  readonly #health: OriginHealth;
  readonly #sites: Pick<Sites, 'all' | 'ofId'>;
  readonly #outages = new Map<SiteId, Outage>();

  constructor(health: OriginHealth, sites: Pick<Sites, 'all' | 'ofId'>) {
    this.#health = health;
    this.#sites = sites;
  }

  /** Returns a recorder that also counts here. */
  beside(recorder: RequestRecorder): RequestRecorder {
    return {
      around: recorder.around,
      finished: (request) => {
        recorder.finished(request);
        if (this.#health.hasFailing) this.#count(request);
      },
    };
  }

  /** Returns the outages that last, the longest first. */
  list(): Outage[] {
    if (!this.#health.hasFailing) return [];
    return this.#sites.all
      .flatMap((site) => {
        const failing = this.#health.failing(mainOriginsOf(site), 'certainly');
        return failing ? { ...this.#of(site, failing), ...failing } : [];
      })
      .sort((a, b) => a.since - b.since);
  }

  #count({ site: id, status, cache, count = 1 }: FinishedRequest): void {
    const site = id && this.#sites.ofId(id);
    const failing = site && this.#health.failing(mainOriginsOf(site), 'possibly');
    if (!site || !failing) return;
    const outage = this.#of(site, failing);
    outage.requests += count;
    if (status < 500) outage.answered += count;
    if (cache === 'stale') outage.stale += count;
  }

  #of({ id }: Site, failing: Failing): Outage {
    const known = this.#outages.get(id);
    if (known?.since === failing.since) return known;
    const outage = { site: id, ...failing, requests: 0, answered: 0, stale: 0 };
    this.#outages.set(id, outage);
    return outage;
  }
}
