import type { Located } from '../../../protocol/cluster/charter/geography.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { isPrivateAddress } from '../../../protocol/core/networks.ts';
import { ANSWER_TTL_SECONDS } from '../../../protocol/routing/drains.ts';
import type { RoutingTable } from '../../../protocol/routing/table.ts';
import { addressBytes } from '../../platform/address.ts';
import { isWithin, MAX_NAME, type NameKey, nameKey, parentAt } from '../records/name.ts';
import { TYPE } from '../records/rdata.ts';
import { type RecordSet, recordSet } from '../records/record-set.ts';
import type { Zone, ZoneNode, Zones } from '../zones/zone.ts';
import { FAMILY_NONE, FAMILY_V4, HEADER_BYTES, type Query, RCODE } from './query.ts';
import type { FoundRecords, Resolution } from './resolution.ts';
import { FLAG_AA, type ResponseWriter } from './response-writer.ts';

// Authoritative GeoDNS. Most records of a zone are static, but the address of a site depends on where the client is and
// which PoPs can serve it. The routing table makes that choice; this file turns it into records.
//
// A resolver queries A for www.example.net, with the client subnet 203.0.113.0/24 (ECS). The name belongs to a site,
// and the subnet to the region `us`. The table picks nyc1, so the answer has its addresses and a short TTL. The ECS
// scope states for which clients the resolver may reuse it. Without ECS, the resolver's own address selects the region.
//
// - Composing is synchronous: a query never waits for the disk or a peer.
// - A static record of the queried type takes precedence over routing.
// - If no PoP can be picked, the response is SERVFAIL, and not a denial that resolvers would cache.
// - DNSSEC signatures are made on demand and cached. Denials are compact (RFC 9824).

/** Maximum number of CNAME records to follow within our zones. */
const MAX_CHAIN = 8;
/** Maximum number of a PoP's addresses in one response. */
const MAX_ADDRESSES = 8;
/** Maximum number of address record sets that are cached across routing tables. */
const MAX_ADDRESS_SETS = 16_384;
/** Marks a nonexistent name in an NSEC record (RFC 9824 §2). */
const TYPE_NXNAME = 128;
const TYPE_IXFR = 251;
const TYPE_AXFR = 252;
const TYPE_ANY = 255;
const CLASS_IN = 1;
/** The minimal answer to an ANY query (RFC 8482 §4.2). */
const ANY_ANSWER = recordSet(TYPE.HINFO, 3600, [Buffer.from('\u0007RFC8482\u0000', 'latin1')]);

export interface ComposerDeps {
  readonly zones: Zones;
  readonly resolution: Resolution;
  readonly table: () => RoutingTable;
  /** Region of an address of 4 or 16 bytes, of which `prefixLength` bits are known. */
  readonly regionOf: (
    address: Uint8Array,
    prefixLength: number,
  ) => Pick<Located, 'region' | 'scope'> & Partial<Located>;
}

/** How to sign a response from a signed zone. With `cached`, a response that needs a new signature is truncated. */
export type Signing = 'no' | 'cached' | 'yes';

/** Writes the records of a response: static records, the addresses of the client's PoP, referrals and denials. */
export class Composer {
  /** Prefix length of the client subnet for which the last response is valid. */
  scope = 0;
  /** Whether the last response drew on a signed zone. */
  signable = false;
  /** Number of signatures computed for the last response. */
  signatures = 0;
  /** Site of the name in the last response. */
  site: SiteId | undefined;
  readonly #deps: ComposerDeps;
  readonly #response: ResponseWriter;
  #table: RoutingTable | undefined;
  /** Prepared address records of the table's PoPs, by second PoP, first PoP and family. */
  #addresses: (RecordSet | undefined)[] = [];
  /** Address records by content. Reusing them for a new routing table keeps their cached signatures valid. */
  readonly #addressSets = new BoundedMap<string, RecordSet>(MAX_ADDRESS_SETS);
  readonly #mergers = new WeakMap<RecordSet, { readonly own: RecordSet; readonly merged: RecordSet }>();
  #turn = 0;
  #query!: Query;
  #client: Uint8Array = new Uint8Array(4);
  #nowMs = 0;
  #signing: Signing = 'no';
  /** Names in the current CNAME chain. */
  readonly #chain: NameKey[] = [];

  constructor(response: ResponseWriter, deps: ComposerDeps) {
    this.#response = response;
    this.#deps = deps;
  }

  /** Clears the results of the last response. Needed for responses that skip `compose`. */
  reset(): void {
    this.scope = this.signatures = 0;
    this.signable = false;
    this.site = undefined;
  }

  /** Writes all records except OPT. Call `ResponseWriter.begin` first. */
  compose(query: Query, client: Uint8Array, nowMs: number, signing: Signing): void {
    this.#query = query;
    this.#client = client;
    this.#nowMs = nowMs;
    this.#signing = signing;
    this.reset();
    const response = this.#response;
    if (query.class !== CLASS_IN || query.type === TYPE_AXFR || query.type === TYPE_IXFR)
      response.rcode = RCODE.REFUSED;
    // OPT and NXNAME are not valid query types (RFC 9824 §3.5).
    else if (query.type === 41 || query.type === TYPE_NXNAME) response.rcode = RCODE.FORMERR;
    else if (query.type > TYPE_NXNAME && query.type < TYPE_ANY) response.rcode = RCODE.NOTIMP;
    else this.#follow();
  }

  #follow(): void {
    const { type } = this.#query;
    let { key } = this.#query;
    /** Offset of the name `key` in the response. */
    let owner = HEADER_BYTES;
    for (let link = 0; ; link += 1) {
      const found = this.#deps.resolution.find(key, this.#nowMs);
      const { zone, cut, redirect } = found;
      if (!zone || zone.refused) {
        if (link === 0) this.#response.rcode = zone ? RCODE.SERVFAIL : RCODE.REFUSED;
        return;
      }
      this.site = found.site ?? zone.site;
      if (zone.signer) this.signable = true;
      if (type === TYPE.DS && key === zone.key && this.#delegated(key, owner)) return;
      if (cut && !(cut.key === key && type === TYPE.DS)) {
        this.#refer(cut, zone, owner + key.length - cut.key.length);
        return;
      }
      this.#response.flags |= FLAG_AA;
      const isLast =
        type === TYPE.CNAME || type === TYPE_ANY || type === TYPE.NSEC || (type === TYPE.TXT && found.text);
      const own = isLast || found.kind !== 'name' ? undefined : found.sets?.get(TYPE.CNAME);
      const alias = redirect ? this.#redirect(redirect, key, owner, link) : own;
      if (!alias) {
        if (!redirect) this.#conclude(found, zone, key, owner);
        return;
      }
      // A synthesized CNAME has no signature (RFC 6672 §5.3.1).
      const dataAt = redirect ? this.#response.records(alias, owner) : this.#records(alias, zone, key, owner);
      if (dataAt < 0 || isLast || link >= MAX_CHAIN) return;
      this.#chain[link] = key;
      owner = dataAt;
      key = nameKey(alias.rdata[0]!);
      // Stop at a CNAME loop, because a record must not appear twice in a response.
      for (let at = 0; at <= link; at += 1) if (this.#chain[at] === key) return;
    }
  }

  /** Writes the DNAME record of `node`. Returns the CNAME that follows for `key`, if it fits (RFC 6672 §3.2). */
  #redirect(node: ZoneNode, key: NameKey, owner: number, link: number): RecordSet | undefined {
    const set = node.sets.get(TYPE.DNAME);
    if (!set) return undefined;
    const labels = key.slice(0, -node.key.length);
    const isWritten = this.#chain.slice(0, link).some((name) => isWithin(name, node.key));
    if (!isWritten) this.#records(set, node.zone, node.key, owner + labels.length);
    const target = Buffer.concat([Buffer.from(labels, 'latin1'), ...set.rdata]);
    if (target.length <= MAX_NAME) return recordSet(TYPE.CNAME, set.ttl, [target]);
    this.#response.rcode = RCODE.YXDOMAIN;
    return undefined;
  }

  /** Writes the records of the last name in a CNAME chain, or a denial if it has none of the queried type. */
  #conclude(found: FoundRecords, zone: Zone, key: NameKey, owner: number): void {
    const { type } = this.#query;
    const response = this.#response;
    if (found.kind === 'absent') {
      response.rcode = RCODE.NXDOMAIN;
      this.#deny(zone, key, owner, [TYPE_NXNAME]);
      return;
    }
    if (type === TYPE_ANY) {
      this.#records(ANY_ANSWER, zone, key, owner);
      return;
    }
    const set =
      found.kind === 'referral' && type !== TYPE.DS ? undefined : this.#setOf(found, zone, key, type);
    if (set) {
      this.#records(set, zone, key, owner);
      return;
    }
    let soa = zone.negative;
    if (found.site !== undefined && (type === TYPE.A || type === TYPE.AAAA)) {
      const verdict = this.#route(found, found.site, zone, key, owner);
      if (verdict === 'answered') return;
      if (verdict === 'failed') {
        response.empty();
        response.flags &= ~FLAG_AA;
        response.rcode = RCODE.SERVFAIL;
        return;
      }
      // Resolvers keep a negative response for all clients, whatever its scope (RFC 7871 §7.4).
      if (verdict === 'elsewhere') soa = zone.uncachedNegative;
    }
    this.#deny(zone, key, owner, this.#typesOf(found, zone, key, type), soa);
  }

  /** Returns a name's static, short-lived or DNSSEC records of one type. */
  #setOf(found: FoundRecords, zone: Zone, key: NameKey, type: number): RecordSet | undefined {
    const { signer } = zone;
    if (signer) {
      if (key === zone.key) {
        if (type === TYPE.DNSKEY) return signer.dnskey;
        if (type === TYPE.CDS) return signer.cds;
        if (type === TYPE.CDNSKEY) return signer.cdnskey;
      }
      if (type === TYPE.NSEC && this.#signing !== 'no')
        return signer.nsec(key, this.#typesOf(found, zone, key, TYPE_NXNAME));
    }
    const own = found.sets?.get(type);
    return type === TYPE.TXT && found.text ? this.#merged(found.text, own) : own;
  }

  /** Merges short-lived TXT records with static ones, because a name has only one record set per type. */
  #merged(text: RecordSet, own: RecordSet | undefined): RecordSet {
    if (!own) return text;
    const known = this.#mergers.get(text);
    if (known?.own === own) return known.merged;
    const merged = recordSet(TYPE.TXT, Math.min(text.ttl, own.ttl), [...text.rdata, ...own.rdata]);
    this.#mergers.set(text, { own, merged });
    return merged;
  }

  /** Returns the types to list in a name's NSEC record, except `asked`. */
  #typesOf(found: FoundRecords, zone: Zone, key: NameKey, asked: number): number[] {
    if (this.#signing === 'no' || !zone.signer) return [];
    const types = [...(found.sets?.keys() ?? [])];
    if (found.kind === 'referral') return types.filter((one) => one === TYPE.NS || one === TYPE.DS);
    if (found.site !== undefined) types.push(TYPE.A, TYPE.AAAA);
    if (found.text) types.push(TYPE.TXT);
    if (key === zone.key) types.push(TYPE.DNSKEY, TYPE.CDS, TYPE.CDNSKEY);
    return types.filter((one) => one !== asked).sort((a, b) => a - b);
  }

  /** Writes a negative response: the SOA record and, when signing, the NSEC proof (RFC 9824 §3). */
  #deny(zone: Zone, key: NameKey, owner: number, types: readonly number[], soa = zone.negative): void {
    this.#authority(soa, zone, zone.key, owner + key.length - zone.key.length);
    const { signer } = zone;
    if (this.#signing === 'no' || !signer) return;
    this.#authority(signer.nsec(key, types), zone, key, owner);
    // A compact denial claims that the name exists. Only clients that set the CO flag get NXDOMAIN (RFC 9824 §5).
    if (this.#response.rcode === RCODE.NXDOMAIN && !this.#query.compactOk)
      this.#response.rcode = RCODE.NOERROR;
  }

  /** Answers a DS query for an apex from the parent zone (RFC 4035 §3.1.4.1). Returns false if that is not ours. */
  #delegated(key: NameKey, owner: number): boolean {
    const parent = key.length > 1 ? this.#deps.zones.zoneOf(key.slice(parentAt(key))) : undefined;
    if (!parent) return false;
    if (parent.signer) this.signable = true;
    this.#response.flags |= FLAG_AA;
    const ds = this.#deps.zones.zone(key)?.signer?.ds;
    if (ds) this.#records(ds, parent, key, owner);
    else this.#deny(parent, key, owner, [TYPE.NS]);
    return true;
  }

  /**
   * Writes the addresses of the client's PoP. Returns `elsewhere` if only other clients get this address family,
   * `none` if no PoP has it, and `failed` if neither family has a PoP.
   */
  #route(
    found: FoundRecords,
    site: SiteId,
    zone: Zone,
    key: NameKey,
    owner: number,
  ): 'answered' | 'elsewhere' | 'none' | 'failed' {
    const { table: current, regionOf } = this.#deps;
    const query = this.#query;
    const table = current();
    if (table !== this.#table) {
      this.#table = table;
      this.#addresses = [];
      this.#deps.resolution.forget();
    }
    const subnet = query.hasSubnet && query.subnetSource > 0 && query.subnetFamily !== FAMILY_NONE;
    const address = !subnet
      ? this.#client
      : query.subnetFamily === FAMILY_V4
        ? query.subnetV4
        : query.subnetV6;
    const located = regionOf(address, subnet ? query.subnetSource : address.length * 8);
    // The resolver's place counts for a private subnet that the charter does not list. For a public one that no database
    // knows, only its position does: the charter's networks and countries mean their own clients.
    const isPrivate = subnet && located.by !== 'network' && isPrivateAddress(address);
    const resolver =
      isPrivate || (subnet && located.by === 'default')
        ? regionOf(this.#client, this.#client.length * 8)
        : located;
    const { region } = isPrivate || resolver.by === 'position' ? resolver : located;
    if (subnet) this.scope = Math.max(located.scope, region === located.region ? 0 : query.subnetSource);
    const family = query.type === TYPE.A ? 'v4' : 'v6';
    // A signed response is composed twice. Both passes must choose the same PoP, so only the first one advances.
    if (this.#signing === 'no') this.#turn = (this.#turn + 1) & 0x3fff_ffff;
    let pop = table.pick(region, site, found.key16, family, this.#turn);
    if (found.rank > 0) {
      const others = table.choose(region, { site }).filter(({ addresses }) => addresses[family].length > 0);
      const other = others[Math.min(found.rank, others.length - 1)];
      if (other) pop = table.pops.indexOf(other);
    }
    if (pop < 0) {
      const there = table.pick(region, site, found.key16, family === 'v4' ? 'v6' : 'v4', this.#turn) >= 0;
      if (!there) return 'failed';
      return table.pops.some(({ addresses }) => addresses[family].length > 0) ? 'elsewhere' : 'none';
    }
    const standby = found.key16 === undefined ? table.standby(region, site, family, pop) : -1;
    const slot = ((standby + 1) * table.pops.length + pop) * 2 + (family === 'v4' ? 0 : 1);
    this.#addresses[slot] ??= this.#addressSet(query.type, [
      ...new Set([pop, standby].flatMap((at) => table.pops[at]?.addresses[family] ?? [])),
    ]);
    this.#records(this.#addresses[slot], zone, key, owner);
    return 'answered';
  }

  #addressSet(type: number, addresses: readonly string[]): RecordSet {
    return this.#addressSets.getOrInsertComputed(addresses.join(' '), () => {
      const rdata = addresses.slice(0, MAX_ADDRESSES).flatMap((text) => {
        const bytes = addressBytes(text);
        return bytes?.length === (type === TYPE.A ? 4 : 16) ? [bytes] : [];
      });
      return recordSet(type, ANSWER_TTL_SECONDS, rdata);
    });
  }

  /**
   * Writes a referral: the name servers of the child zone and their glue records (RFC 1034 §4.3.2). When signing, adds
   * the DS records or the proof that there are none (RFC 4035 §3.1.4).
   */
  #refer(cut: ZoneNode, zone: Zone, owner: number): void {
    const response = this.#response;
    const servers = cut.sets.get(TYPE.NS)!;
    const dataAt = response.authority(servers, owner);
    if (dataAt < 0) return;
    if (this.#signing !== 'no' && zone.signer) {
      const keys = cut.sets.get(TYPE.DS) ?? zone.signer.nsec(cut.key, [TYPE.NS]);
      this.#authority(keys, zone, cut.key, owner);
    }
    // Servers within the child zone cannot be found without glue, so theirs comes first and must fit (RFC 9471 §3.1).
    for (const required of [true, false]) {
      let at = dataAt;
      for (const server of servers.rdata) {
        const node = this.#deps.zones.node(nameKey(server));
        if (node && isWithin(node.key, cut.key) === required) this.#glue(node, at, required);
        at += server.length + 12;
      }
    }
  }

  #glue(server: ZoneNode, owner: number, required: boolean): void {
    for (const type of [TYPE.A, TYPE.AAAA]) {
      const set = server.sets.get(type);
      if (set) this.#response.additional(set, owner, required);
    }
  }

  #records(set: RecordSet, zone: Zone, key: NameKey, owner: number): number {
    const at = this.#response.records(set, owner);
    if (at >= 0) {
      const signature = this.#signature(set, zone, key);
      if (signature) this.#response.records(signature, owner);
    }
    return at;
  }

  #authority(set: RecordSet, zone: Zone, key: NameKey, owner: number): void {
    const at = this.#response.authority(set, owner);
    if (at < 0) return;
    const signature = this.#signature(set, zone, key);
    if (signature) this.#response.authority(signature, owner);
  }

  #signature(set: RecordSet, zone: Zone, key: NameKey): RecordSet | undefined {
    const { signer } = zone;
    if (!signer || this.#signing === 'no') return undefined;
    const nowSeconds = Math.floor(this.#nowMs / 1000);
    if (this.#signing === 'cached' && !signer.isCached(set, key, nowSeconds)) {
      // A real client retries over TCP, where its address cannot be spoofed, and gets the signature then.
      this.#response.truncated = true;
      return undefined;
    }
    const before = signer.made;
    const signature = signer.rrsig(set, key, nowSeconds);
    this.signatures += signer.made - before;
    return signature;
  }
}
