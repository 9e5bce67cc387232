import type { Site } from '../cluster/charter/charter.ts';
import type { ResourceKey, SiteId } from '../core/ids.ts';

/** Finds the sites of the active charter by host name and by id. */
export class Sites<S extends Pick<Site, 'id' | 'hosts'> = Site> {
  #byHost = new Map<string, S>();
  #byId = new Map<SiteId, S>();
  #fallback: S | undefined;

  constructor(charter: { readonly sites: readonly S[] }) {
    this.replace(charter);
  }

  replace(charter: { readonly sites: readonly S[] }): void {
    this.#byHost = new Map();
    this.#byId = new Map();
    for (const site of charter.sites) {
      this.#byId.set(site.id, site);
      for (const host of site.hosts) if (host !== '*') this.#byHost.set(host, site);
    }
    this.#fallback = charter.sites.find((site) => site.hosts.includes('*'));
  }

  /** The site that serves a host name. Ignores the port. With `listed`, a catch-all does not count. */
  ofHost(host: string, listed = false): S | undefined {
    const end = host.startsWith('[') ? host.indexOf(']') + 1 : host.indexOf(':');
    const bare = end < 0 ? host : host.slice(0, end);
    return this.#byHost.get(bare.toLowerCase()) ?? (listed ? undefined : this.#fallback);
  }

  /** The site that a canonical key belongs to. */
  ofKey(key: ResourceKey): S | undefined {
    const slash = key.indexOf('/');
    return this.ofHost(slash < 0 ? key : key.slice(0, slash));
  }

  get all(): readonly S[] {
    return [...this.#byId.values()];
  }

  ofId(id: SiteId): S | undefined {
    return this.#byId.get(id);
  }
}
