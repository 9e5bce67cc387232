import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { ZoneKey } from '../records/key.ts';
import { type NameKey, nameBytes, nameKey, parentAt } from '../records/name.ts';
import { TYPE } from '../records/rdata.ts';
import { type RecordSet, recordSet } from '../records/record-set.ts';
import { ZoneSigner } from '../records/signer.ts';
import { addressRecords, type NameServer } from './name-servers.ts';
import { type RecordConfig, ZoneRecords } from './records.ts';

/** Maximum number of static records in all zones together. */
export const MAX_RECORDS = 1_000_000;

/**
 * A zone for which this server is authoritative. The NS records default to the listed `servers`, or else to `ns1`
 * and `ns2`, which resolve to the nearest and second nearest PoP.
 * The default SOA record has a negative TTL of one minute.
 */
export interface ZoneConfig {
  /** Apex, such as `cdn.example.`. The zone `.` covers every name, for a standalone PoP or the demo. */
  readonly name: string;
  /** The site to whose PoPs the apex and `<label>.r.<apex>` resolve. */
  readonly site?: SiteId | undefined;
  readonly records?: readonly RecordConfig[] | undefined;
  readonly servers?: readonly NameServer[];
  /** Private keys in PEM, ECDSA on P-256. The first one signs; the others are only published, for a key rollover. */
  readonly keys?: readonly string[] | undefined;
  /** Whether the zone's file was refused. Its names then get SERVFAIL, so that resolvers try another server. */
  readonly refused?: boolean;
}

const ROUTED_SERVERS = ['ns1', 'ns2'];
/** Maximum length of an apex below which the name of any PoP fits, bytes. */
const SERVED_APEX_MAX = 188;

/** A name that exists in a zone. */
export interface ZoneNode {
  readonly zone: Zone;
  readonly key: NameKey;
  readonly sets: Map<number, RecordSet>;
  /** The zone cut at or above this name, if any: the node with the NS records of the child zone. */
  cut: ZoneNode | undefined;
  /** Whether this is `r.<site zone>` and has no static names below it, which enables the fast path for resources. */
  resources: boolean;
  /** Set if the name resolves to a PoP of the site: the nearest (rank 0) or the second nearest (rank 1). */
  routed: { readonly site: SiteId; readonly rank: number } | undefined;
}

export interface Zone {
  readonly key: NameKey;
  readonly site: SiteId | undefined;
  /** The SOA record for negative responses. Its TTL is capped by its minimum field (RFC 2308 §3). */
  readonly negative: RecordSet;
  /** The same with a TTL of 0, for negative responses that resolvers must not keep. */
  readonly uncachedNegative: RecordSet;
  /** Undefined for an unsigned zone. */
  readonly signer: ZoneSigner | undefined;
  readonly refused: boolean;
}

/** The compiled zones of a server. Immutable: a configuration change creates a new instance. */
export class Zones {
  readonly #nodes = new Map<NameKey, ZoneNode>();
  readonly #zones = new Map<NameKey, Zone>();

  /** Throws `CONFIG_INVALID` with the name of the invalid zone or record. */
  constructor(configs: readonly ZoneConfig[]) {
    let records = 0;
    for (const config of configs) {
      records += config.records?.length ?? 0;
      if (records > MAX_RECORDS) {
        throw new PresageError('CONFIG_INVALID', `dns.zones: more than ${MAX_RECORDS} records`);
      }
      this.#add(config);
    }
    for (const [key, node] of this.#nodes) {
      // If we serve both a zone and its child, ignore the parent's records within the child.
      if (this.zoneOf(key) !== node.zone || this.#isRedirected(node)) this.#nodes.delete(key);
      else node.cut = this.#cutAbove(node);
    }
    for (const zone of this.#zones.values()) {
      const node = this.#nodes.get(`\u0001r${zone.key}`);
      if (node?.zone === zone && zone.site !== undefined)
        node.resources = !node.cut && !node.sets.has(TYPE.DNAME);
    }
    for (const { key } of this.#nodes.values()) {
      const above = this.#nodes.get(key.slice(parentAt(key)));
      if (above && above.key !== key) above.resources = false;
    }
  }

  /** Whether a DNAME record above a name hides it (RFC 6672 §2.4). */
  #isRedirected(node: ZoneNode): boolean {
    for (let { key } = node; key !== node.zone.key;) {
      key = key.slice(parentAt(key));
      if (this.#nodes.get(key)?.sets.has(TYPE.DNAME)) return true;
    }
    return false;
  }

  /** Returns the highest delegation between a name and its apex. */
  #cutAbove(node: ZoneNode): ZoneNode | undefined {
    let cut: ZoneNode | undefined;
    for (let key = node.key; key !== node.zone.key; key = key.slice(parentAt(key))) {
      const above = this.#nodes.get(key);
      if (above?.sets.has(TYPE.NS)) cut = above;
    }
    return cut;
  }

  /** Returns the node of exactly this name, which may be an empty non-terminal. */
  node(key: NameKey): ZoneNode | undefined {
    return this.#nodes.get(key);
  }

  /** The zone with exactly this apex. */
  zone(key: NameKey): Zone | undefined {
    return this.#zones.get(key);
  }

  /** The closest zone that holds a name. */
  zoneOf(key: NameKey): Zone | undefined {
    for (let at = 0; ; at = parentAt(key, at)) {
      const zone = this.#zones.get(at === 0 ? key : key.slice(at));
      if (zone || key.charCodeAt(at) === 0) return zone;
    }
  }

  #add(config: ZoneConfig): void {
    const origin = nameBytes(config.name);
    const apex = nameKey(origin);
    const fail = (why: string) => new PresageError('CONFIG_INVALID', `dns.zones: ${config.name} ${why}`);
    if (this.#zones.has(apex)) throw fail('is defined twice');
    const records = new ZoneRecords(config.name);
    for (const record of config.records ?? []) records.add(record);
    const { sets } = records;
    const ownServers = sets.get(apex)?.has(TYPE.NS);
    const isFree = ({ name }: NameServer) => !sets.has(nameKey(nameBytes(name, origin)));
    const servers = ownServers || origin.length > SERVED_APEX_MAX ? [] : (config.servers ?? []);
    for (const record of servers.filter(isFree).flatMap(addressRecords)) records.add(record);
    const listed = servers.flatMap(({ name, isListed }) => (isListed ? [name] : []));
    const names = listed.length > 0 ? listed : ROUTED_SERVERS;
    if (!ownServers) for (const value of names) records.add({ name: '@', type: 'NS', ttl: 3600, value });
    if (!sets.get(apex)?.has(TYPE.SOA))
      records.add({
        name: '@',
        type: 'SOA',
        ttl: 3600,
        value: `${names[0]} hostmaster 1 3600 600 604800 60`,
      });
    const soa = sets.get(apex)?.get(TYPE.SOA);
    const data = soa?.rdata[0];
    if (!data) throw fail('has no SOA record');
    const minimum = Buffer.from(data).readUInt32BE(data.length - 4);
    const negative = recordSet(TYPE.SOA, Math.min(soa.ttl, minimum), soa.rdata);
    const [first, ...others] = (config.keys ?? []).map((pem) => new ZoneKey(pem, `key of ${config.name}`));
    const signer = first && new ZoneSigner(apex, [first, ...others], negative.ttl);
    const zone: Zone = {
      key: apex,
      site: config.site,
      negative,
      uncachedNegative: recordSet(TYPE.SOA, 0, soa.rdata),
      signer,
      refused: config.refused ?? false,
    };
    this.#zones.set(apex, zone);
    for (const [key, types] of sets) {
      const node = this.#make(key, zone);
      for (const [type, { ttl, rdata }] of types) node.sets.set(type, recordSet(type, ttl, rdata));
    }
    if (config.site !== undefined) this.#route(zone, config.site, !ownServers);
  }

  /** Routes a zone's apex to the site's PoPs. If `servers` is true, also routes the default name servers. */
  #route(zone: Zone, site: SiteId, servers: boolean): void {
    const apex = this.#make(zone.key, zone);
    if (!apex.sets.has(TYPE.A) && !apex.sets.has(TYPE.AAAA)) apex.routed = { site, rank: 0 };
    this.#make(`\u0001r${zone.key}`, zone);
    if (!servers) return;
    ROUTED_SERVERS.forEach((value, rank) => {
      const node = this.#make(`\u0003${value}${zone.key}`, zone);
      if (node.sets.size === 0) node.routed = { site, rank };
    });
  }

  /** Returns the node of a name. Creates it and its ancestors up to the apex if necessary. */
  #make(key: NameKey, zone: Zone): ZoneNode {
    const known = this.#nodes.get(key);
    if (known && known.zone === zone) return known;
    // If two zones have a node for the name, the more specific zone wins.
    const node: ZoneNode = {
      zone,
      key,
      sets: new Map(),
      cut: undefined,
      resources: false,
      routed: undefined,
    };
    if (!known || known.zone.key.length < zone.key.length) this.#nodes.set(key, node);
    if (key !== zone.key) this.#make(key.slice(parentAt(key)), zone);
    return node;
  }
}

/**
 * Returns the configured zones plus those that the charter's sites name. A configured zone without a site gets the site
 * with that zone or host name, or else the catch-all site. If there are no zones, as on a standalone PoP, the catch-all
 * site gets the root zone.
 */
export function zonesOfCharter(
  charter: Pick<Charter, 'sites'>,
  configured: readonly ZoneConfig[] = [],
): ZoneConfig[] {
  const bare = (name: string) => name.replace(/\.$/, '').toLowerCase();
  const { sites } = charter;
  const everywhere = sites.find(({ hosts }) => hosts.includes('*'));
  const zones = new Map<string, ZoneConfig>();
  for (const zone of configured) {
    const name = bare(zone.name);
    const owner =
      sites.find((site) => site.zone !== undefined && bare(site.zone) === name) ??
      sites.find(({ hosts }) => hosts.includes(name)) ??
      everywhere;
    const site = zone.site ?? owner?.id;
    zones.set(name, { ...zone, name: `${name}.`, ...(site !== undefined && { site }) });
  }
  for (const { id, zone } of sites) {
    if (zone !== undefined && !zones.has(bare(zone)))
      zones.set(bare(zone), { name: `${bare(zone)}.`, site: id });
  }
  if (zones.size === 0 && everywhere) return [{ name: '.', site: everywhere.id }];
  return [...zones.values()];
}
