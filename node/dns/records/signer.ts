import { LRUCache } from 'lru-cache';
import { typeBitmap } from './fields.ts';
import { ALGORITHM, type ZoneKey } from './key.ts';
import { MAX_NAME, type NameKey, parentAt } from './name.ts';
import { bigEndian } from './presentation.ts';
import { canonicalRdata, TYPE } from './rdata.ts';
import { type RecordSet, recordSet } from './record-set.ts';

/** Maximum number of cached signatures per zone, about 1 KB each. */
const MAX_CACHED_SIGNATURES = 16_384;
/** Maximum number of cached NSEC records per zone. */
const MAX_CACHED_DENIALS = 4_096;
/** Signatures are backdated because a validator's clock may be slow. */
const BACKDATED_SECONDS = 3 * 3_600;
/** Signatures are renewed days before they expire, so that they stay valid in resolver caches. */
const VALID_SECONDS = 4 * 86_400;
const RENEW_SECONDS = 86_400;
const KEY_TTL_SECONDS = 3_600;

interface Signature {
  readonly set: RecordSet;
  /** Unix seconds. */
  readonly madeAt: number;
}

/** A signature from before the clock was set back may not be valid yet, so it is made again. */
const isCurrent = ({ madeAt }: Signature, nowSeconds: number): boolean =>
  madeAt <= nowSeconds && nowSeconds < madeAt + RENEW_SECONDS;

/** Signs the responses of one zone on demand, with compact denial of existence (RFC 9824). */
export class ZoneSigner {
  readonly dnskey: RecordSet;
  /** The DS records that the parent zone should publish, for parents that poll for them (RFC 7344). */
  readonly cds: RecordSet;
  readonly cdnskey: RecordSet;
  readonly ds: RecordSet;
  /** Number of signatures computed so far. */
  made = 0;
  readonly #apex: NameKey;
  readonly #key: ZoneKey;
  readonly #negativeTtl: number;
  readonly #signatures = new LRUCache<string, Signature>({ max: MAX_CACHED_SIGNATURES });
  readonly #denials = new LRUCache<string, RecordSet>({ max: MAX_CACHED_DENIALS });

  /** The first key signs; the others are only published, for a key rollover. `negativeTtl` is in seconds. */
  constructor(apex: NameKey, keys: readonly [ZoneKey, ...ZoneKey[]], negativeTtl: number) {
    this.#apex = apex;
    [this.#key] = keys;
    this.#negativeTtl = negativeTtl;
    const rdata = keys.map(({ dnskey }) => dnskey);
    const ds = keys.map((key) => key.ds(apex));
    this.dnskey = recordSet(TYPE.DNSKEY, KEY_TTL_SECONDS, rdata);
    this.cdnskey = recordSet(TYPE.CDNSKEY, KEY_TTL_SECONDS, rdata);
    this.cds = recordSet(TYPE.CDS, KEY_TTL_SECONDS, ds);
    this.ds = recordSet(TYPE.DS, KEY_TTL_SECONDS, ds);
  }

  /** Returns the RRSIG record of a set, cached if possible. For a wildcard match, `owner` is the expanded name. */
  rrsig(set: RecordSet, owner: NameKey, nowSeconds: number): RecordSet {
    const cacheKey = `${set.number} ${owner}`;
    const known = this.#signatures.get(cacheKey);
    if (known && isCurrent(known, nowSeconds)) return known.set;
    this.made += 1;
    const head = Buffer.alloc(18);
    head.writeUInt16BE(set.type, 0);
    head[2] = ALGORITHM;
    head[3] = labelsOf(owner);
    head.writeUInt32BE(set.ttl, 4);
    // Timestamps have 32 bits and wrap around (RFC 4034 §3.1.5).
    head.writeUInt32BE((nowSeconds + VALID_SECONDS) >>> 0, 8);
    head.writeUInt32BE((nowSeconds - BACKDATED_SECONDS) >>> 0, 12);
    head.writeUInt16BE(this.#key.tag, 16);
    const unsigned = Buffer.concat([head, Buffer.from(this.#apex, 'latin1')]);
    const signature = this.#key.sign(Buffer.concat([unsigned, canonicalRecords(set, owner)]));
    const made = recordSet(TYPE.RRSIG, set.ttl, [Buffer.concat([unsigned, signature])]);
    this.#signatures.set(cacheKey, { set: made, madeAt: nowSeconds });
    return made;
  }

  /** Whether `rrsig` would return a cached signature. */
  isCached(set: RecordSet, owner: NameKey, nowSeconds: number): boolean {
    const known = this.#signatures.peek(`${set.number} ${owner}`);
    return known !== undefined && isCurrent(known, nowSeconds);
  }

  /** The NSEC record at a name that has records of these types and no others. */
  nsec(owner: NameKey, types: readonly number[]): RecordSet {
    const cacheKey = `${types.join(' ')} ${owner}`;
    const known = this.#denials.get(cacheKey);
    if (known) return known;
    const denial = recordSet(TYPE.NSEC, this.#negativeTtl, [nsecRdata(owner, types)]);
    this.#denials.set(cacheKey, denial);
    return denial;
  }
}

/** Encodes a set for signing: uncompressed records in canonical form and order (RFC 4034 §6.3). */
function canonicalRecords(set: RecordSet, owner: NameKey): Uint8Array {
  const head = [Buffer.from(owner, 'latin1'), bigEndian(set.type, 2), bigEndian(1, 2), bigEndian(set.ttl, 4)];
  const sorted = set.rdata.map((data) => canonicalRdata(set.type, data)).sort(Buffer.compare);
  return Buffer.concat(sorted.flatMap((data) => [...head, bigEndian(data.length, 2), data]));
}

/** Counts the labels of a name, except the root and a wildcard's asterisk (RFC 4034 §3.1.3). */
function labelsOf(owner: NameKey): number {
  let labels = 0;
  for (let at = 0; owner.charCodeAt(at) !== 0; at = parentAt(owner, at)) labels += 1;
  return owner.startsWith('\u0001*') ? labels - 1 : labels;
}

/**
 * Returns the successor of a name in canonical order (RFC 4034 §6.1), so that its NSEC record covers no other name (RFC
 * 9824 §3.1). This is `\000.<name>`, unless that would be too long.
 */
export function nameAfter(owner: NameKey): NameKey {
  return owner.length + 2 <= MAX_NAME ? `\u0001\u0000${owner}` : incremented(owner);
}

/**
 * Increments the first label. The result sorts after the name and all its descendants, and is not longer than the name.
 */
function incremented(owner: NameKey): NameKey {
  const length = owner.charCodeAt(0);
  if (length === 0) return owner;
  for (let at = length; at > 0; at -= 1) {
    const code = owner.charCodeAt(at);
    if (code === 255) continue;
    // Skip the capital letters, because names are compared in lower case.
    const next = code === 0x40 ? 0x5b : code + 1;
    return String.fromCharCode(at) + owner.slice(1, at) + String.fromCharCode(next) + owner.slice(length + 1);
  }
  return incremented(owner.slice(parentAt(owner)));
}

/** Data of an NSEC record at a name which has records of these types (RFC 4034 §4.1). */
export function nsecRdata(owner: NameKey, types: Iterable<number>): Uint8Array {
  return Buffer.concat([
    Buffer.from(nameAfter(owner), 'latin1'),
    typeBitmap([...types, TYPE.RRSIG, TYPE.NSEC]),
  ]);
}
