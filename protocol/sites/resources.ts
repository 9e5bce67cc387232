import type { Charter } from '../cluster/charter/charter.ts';
import { BoundedMap } from '../core/bounded-map.ts';
import type { Key16, ResourceKey, SiteId } from '../core/ids.ts';
import { hostName, STORED_KEY_MAX } from './key.ts';
import { key16OfHost } from './label.ts';
import { isOverflowLabel, originalHost } from './overflow-names.ts';

/** Maximum number of names, some 200 bytes each, with the default of `memory.history`. */
const NAMES_MAX = 100_000;
/** Share of these numbers that remains with the smallest history. */
const SHARE_MIN = 1 / 8;
/** Long names have a smaller table, so that clients cannot fill the memory with them. */
const LONG_NAMES_MAX = 8_192;
const SHORT_LENGTH_MAX = 256;
/** Maximum number of names that were learned so recently that they need no renewal. */
const RECENT_MAX = 1_024;

export interface Name {
  readonly key: ResourceKey;
  readonly site: SiteId;
}

/**
 * Canonical keys by key16, from client requests and peers, to display resources and to fetch them from the origin.
 * Evicts the oldest.
 */
export class Names {
  readonly #names: BoundedMap<Key16, Name>;
  readonly #longNames: BoundedMap<Key16, Name>;
  readonly #recent = new Set<Key16>();

  /** @param share size of the demand history relative to its default. A smaller history needs fewer names. */
  constructor(share = 1) {
    const scaled = (max: number) => Math.ceil(max * Math.min(1, Math.max(SHARE_MIN, share)));
    this.#names = new BoundedMap(scaled(NAMES_MAX));
    this.#longNames = new BoundedMap(scaled(LONG_NAMES_MAX));
  }

  learn(key16: Key16, name: Name): void {
    // Each renewal of a key leaves a deleted entry in the map, which V8 must skip during the next renewal.
    const recent = this.#recent.has(key16) ? this.get(key16) : undefined;
    if (recent?.key === name.key && recent.site === name.site) return;
    if (this.#recent.size === RECENT_MAX) this.#recent.clear();
    this.#recent.add(key16);
    if (name.key.length <= SHORT_LENGTH_MAX) this.#names.set(key16, name);
    else if (name.key.length <= STORED_KEY_MAX) this.#longNames.set(key16, name);
  }

  get(key16: Key16): Name | undefined {
    return this.#names.get(key16) ?? this.#longNames.get(key16);
  }
}

/**
 * Returns a function that maps the DNS name of a resource, `<label>.r.<zone>` (see `presage link`), to the host name in
 * its key. For an unknown resource, it returns the first host name of the site. It also maps the names of redirects.
 */
export function resourceHosts(
  /** Returns the active charter. */
  charter: () => Pick<Charter, 'sites'>,
  names: Pick<Names, 'get'>,
): (host: string) => string | undefined {
  let sites: Charter['sites'] | undefined;
  let zones: readonly { readonly zone: string; readonly host: string | undefined }[] = [];
  return (host) => {
    if (!host.includes('.r.')) return undefined;
    const now = charter().sites;
    if (now !== sites) {
      sites = now;
      zones = zonesOf(now);
    }
    for (const { zone, host: fallback } of zones) {
      const key16 = key16OfHost(hostName(host), zone);
      if (key16 === undefined) continue;
      if (isOverflowLabel(key16)) return originalHost(host, now);
      const key = names.get(key16)?.key;
      return key === undefined ? fallback : key.slice(0, key.indexOf('/'));
    }
    return undefined;
  };
}

const zonesOf = (sites: Charter['sites']) =>
  sites.flatMap(({ zone, hosts }) =>
    zone === undefined ? [] : [{ zone: zone.replace(/\.$/, ''), host: hosts.find((name) => name !== '*') }],
  );
