import { isWithin, type NameKey, nameBytes, nameKey } from '../records/name.ts';
import { refuse, seconds } from '../records/presentation.ts';
import { canonicalRdata, rdataBytes, TYPE, type TypeName, typeNumber } from '../records/rdata.ts';

const DEFAULT_TTL_SECONDS = 300;
/** Maximum size of a record set, bytes. It leaves room for the question and a signature in the largest message. */
const MAX_SET_BYTES = 64_000;
/** Size of a record without its data, bytes. */
const RECORD_BYTES = 12;
/** A name can have only one record of each of these types. */
const SINGLETONS = new Set([TYPE.SOA, TYPE.CNAME, TYPE.DNAME]);

/** A static record; `value` is its data in presentation format, as in a zone file. */
export interface RecordConfig {
  /** Relative to the zone, `@` for its apex, or absolute with a final dot; `*` as the first label is a wildcard. */
  readonly name: string;
  readonly type: TypeName;
  readonly ttl?: number | undefined;
  readonly value: string;
  /** Completes the relative names in `value`. Defaults to the zone. */
  readonly origin?: string;
}

interface GrowingSet {
  ttl: number;
  bytes: number;
  readonly rdata: Uint8Array[];
}

/** Encodes the records of one zone and groups them by name and type. Each is checked against the earlier ones. */
export class ZoneRecords {
  readonly sets = new Map<NameKey, Map<number, GrowingSet>>();
  readonly #origin: Uint8Array;
  readonly #apex: NameKey;
  /** Name, type and canonical data of every record. */
  readonly #known = new Set<string>();

  constructor(zone: string) {
    this.#origin = nameBytes(zone);
    this.#apex = nameKey(this.#origin);
  }

  /** Whether a name belongs to the zone. Throws `CONFIG_INVALID` if it is invalid. */
  covers(name: string): boolean {
    return isWithin(nameKey(nameBytes(name, this.#origin)), this.#apex);
  }

  /** Adds a record, unless it is a duplicate. Throws `CONFIG_INVALID`. */
  add(record: RecordConfig, warn?: (warning: string) => void): void {
    const { name, origin } = record;
    const key = nameKey(nameBytes(name, this.#origin));
    const type = typeNumber(record.type);
    const ttl = seconds(String(record.ttl ?? DEFAULT_TTL_SECONDS));
    const data = rdataBytes(
      record.type,
      record.value,
      origin === undefined ? this.#origin : nameBytes(origin),
    );
    if (!this.#isAllowed(key, type))
      refuse(`${name} cannot have a record of type ${record.type} in this zone`);
    const types = this.sets.get(key) ?? new Map<number, GrowingSet>();
    const set = types.get(type) ?? { ttl, bytes: 0, rdata: [] };
    this.sets.set(key, types.set(type, set));
    // RFC 2181 §5.2.
    if (set.ttl !== ttl)
      warn?.(`the ${record.type} records of ${name} have different TTLs, so all get the lowest`);
    set.ttl = Math.min(set.ttl, ttl);
    const identity = `${key}${type} ${canonicalRdata(type, data).toString('latin1')}`;
    if (this.#known.has(identity)) return;
    this.#known.add(identity);
    set.rdata.push(data);
    set.bytes += RECORD_BYTES + data.length;
    if (types.has(TYPE.CNAME) && types.size > 1) refuse(`${name} has both a CNAME and other records`);
    if (SINGLETONS.has(type) && set.rdata.length > 1)
      refuse(`${name} has more than one ${record.type} record`);
    if (set.bytes > MAX_SET_BYTES)
      refuse(`the ${record.type} records of ${name} do not fit into one response`);
  }

  #isAllowed(key: NameKey, type: number): boolean {
    if (key === this.#apex) return type !== TYPE.CNAME && type !== TYPE.DS;
    // These wildcards have no defined meaning (RFC 4592 §4.2 and §4.4).
    if (key.startsWith('\u0001*') && (type === TYPE.NS || type === TYPE.DNAME)) return false;
    return type !== TYPE.SOA && isWithin(key, this.#apex);
  }
}
