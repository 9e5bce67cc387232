import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, SiteId } from '../../../protocol/core/ids.ts';
import { key16OfLabel } from '../../../protocol/sites/label.ts';
import { keyText, type NameKey, parentAt } from '../records/name.ts';
import { TYPE } from '../records/rdata.ts';
import type { RecordSet } from '../records/record-set.ts';
import type { ZoneTextRecords } from '../zones/text-records.ts';
import type { Zone, ZoneNode, Zones } from '../zones/zone.ts';

/** Maximum number of names whose site is cached. */
const REMEMBERED_SITES = 8192;

/** The result of a name lookup, valid until the next lookup. */
export interface FoundRecords {
  readonly kind: 'name' | 'absent' | 'referral' | 'outside';
  /** Undefined only for a name outside our zones. */
  readonly zone: Zone | undefined;
  readonly sets: ReadonlyMap<number, RecordSet> | undefined;
  /** The zone cut. Set only for a referral. */
  readonly cut: ZoneNode | undefined;
  /** The ancestor whose DNAME record redirects this name, if any. */
  readonly redirect: ZoneNode | undefined;
  /** Set if address queries are routed to a PoP of this site. */
  readonly site: SiteId | undefined;
  readonly key16: Key16 | undefined;
  readonly rank: number;
  readonly text: RecordSet | undefined;
}

/** Returns the site of a host name (lower case, no final dot). With `listed`, a catch-all does not count. */
export type SiteOfName = (name: string, listed: boolean) => SiteId | undefined;

type Fields = { -readonly [K in keyof FoundRecords]: FoundRecords[K] };

/** Resolves names to records, sites, resources (`<label>.r.<site zone>`), wildcards or delegations. */
export class Resolution {
  readonly #zones: Zones;
  readonly #texts: ZoneTextRecords;
  readonly #siteOfName: SiteOfName;
  readonly #sites = new BoundedMap<NameKey, SiteId | null>(REMEMBERED_SITES);
  readonly #found: Fields = {
    kind: 'outside',
    zone: undefined,
    sets: undefined,
    cut: undefined,
    redirect: undefined,
    site: undefined,
    key16: undefined,
    rank: 0,
    text: undefined,
  };

  constructor(zones: Zones, texts: ZoneTextRecords, siteOfName: SiteOfName) {
    this.#zones = zones;
    this.#texts = texts;
    this.#siteOfName = siteOfName;
  }

  /** Clears the cached sites. Call it when the charter may have changed. */
  forget(): void {
    this.#sites.clear();
  }

  /** Looks up a name. `nowMs` expires short-lived records. The next call overwrites the result. */
  find(key: NameKey, nowMs: number): FoundRecords {
    const found = this.#found;
    found.site = found.key16 = found.text = found.sets = found.cut = found.redirect = undefined;
    found.rank = 0;
    if (this.#resource(key, nowMs)) return found;
    const node = this.#zones.node(key);
    if (node) {
      found.zone = node.zone;
      if (node.cut) return this.#referral(node.cut);
      found.kind = 'name';
      found.sets = node.sets;
      if (node.routed) {
        found.site = node.routed.site;
        found.rank = node.routed.rank;
      } else found.site = this.#siteAt(node);
    } else this.#search(key);
    if (this.#texts.size > 0 && (found.kind === 'name' || found.kind === 'absent')) {
      found.text = this.#texts.get(key, nowMs);
      if (found.text || this.#texts.isAbove(key, nowMs)) {
        found.kind = 'name';
        // A wildcard does not match a name that exists (RFC 4592 §2.2.1).
        if (!node) found.sets = undefined;
      }
    }
    return found;
  }

  /** Fast path for resource names, which start with a label of 26 characters and the label `r`. */
  #resource(key: NameKey, nowMs: number): boolean {
    if (key.charCodeAt(0) !== 26 || key.charCodeAt(28) !== LETTER_R || key.charCodeAt(27) !== 1) return false;
    const above = this.#zones.node(key.slice(27));
    if (!above?.resources || (this.#texts.size > 0 && this.#texts.get(key, nowMs))) return false;
    const key16 = key16OfLabel(key, 1);
    if (!key16) return false;
    const found = this.#found;
    found.kind = 'name';
    found.zone = above.zone;
    found.site = above.zone.site;
    found.key16 = key16;
    return true;
  }

  /** Resolves a name that has no node, starting from its closest existing ancestor. */
  #search(key: NameKey): void {
    const found = this.#found;
    let at = 0;
    let above: ZoneNode | undefined;
    while (!above && key.charCodeAt(at) !== 0) {
      at = parentAt(key, at);
      above = this.#zones.node(key.slice(at));
    }
    if (!above) {
      found.kind = 'outside';
      found.zone = undefined;
      return;
    }
    const { zone } = above;
    found.zone = zone;
    if (above.cut) {
      this.#referral(above.cut);
      return;
    }
    if (above.sets.has(TYPE.DNAME)) {
      found.kind = 'name';
      found.redirect = above;
      return;
    }
    if (zone.site !== undefined && at === 27 && above.key.length === zone.key.length + 2) {
      const key16 = above.key.charCodeAt(1) === LETTER_R ? key16OfLabel(key, 1) : undefined;
      if (key16) {
        found.kind = 'name';
        found.site = zone.site;
        found.key16 = key16;
        return;
      }
    }
    const wildcard = this.#zones.node(`\u0001*${above.key}`);
    // A wildcard is less specific than a site's host name, but more specific than a catch-all site.
    found.site = this.#siteOf(key, wildcard !== undefined);
    if (found.site === undefined && wildcard) {
      found.sets = wildcard.sets;
      found.site = this.#siteAt(wildcard);
    }
    found.kind = found.site !== undefined || wildcard ? 'name' : 'absent';
  }

  #referral(cut: ZoneNode): FoundRecords {
    this.#found.kind = 'referral';
    this.#found.cut = cut;
    this.#found.sets = cut.sets;
    return this.#found;
  }

  /** Returns the site of a name, unless its static records answer address queries. */
  #siteAt({ key, sets }: ZoneNode): SiteId | undefined {
    return sets.has(TYPE.A) || sets.has(TYPE.AAAA) || sets.has(TYPE.CNAME)
      ? undefined
      : this.#siteOf(key, false);
  }

  #siteOf(key: NameKey, listed: boolean): SiteId | undefined {
    const known = this.#sites.get(key);
    if (known !== undefined) return known ?? undefined;
    const site = this.#siteOfName(keyText(key), listed);
    this.#sites.set(key, site ?? null);
    return site;
  }
}

const LETTER_R = 0x72;
