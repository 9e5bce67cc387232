import { BoundedMap } from '../core/bounded-map.ts';

/** Time within which a client's requests belong to the same visit, s: a page, its images, the next page. */
export const VISIT_S = 60;
/** Number of recent resources that are kept per client. */
const RECENT_MAX = 8;
/** Maximum number of client networks. */
const CLIENTS_MAX = 8_192;

interface Step<Resource> {
  readonly resource: Resource;
  readonly at: number;
}

/** The resources that each client network requested within the last minute. Times are in seconds. */
export class Visits<Resource> {
  readonly #clients = new BoundedMap<number, readonly Step<Resource>[]>(CLIENTS_MAX);

  /** Adds a request. Returns the earlier resources of the visit; undefined if `resource` is one of them. */
  add(client: number, resource: Resource, now: number): readonly Resource[] | undefined {
    const recent = (this.#clients.get(client) ?? []).filter(({ at }) => Math.abs(now - at) <= VISIT_S);
    if (recent.some((step) => step.resource === resource)) return undefined;
    this.#clients.set(client, [...recent.slice(1 - RECENT_MAX), { resource, at: now }]);
    return recent.map((step) => step.resource);
  }
}
