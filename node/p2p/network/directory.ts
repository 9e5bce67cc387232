import { hash, type KeyObject } from 'node:crypto';
import {
  type Certificate,
  CLOCK_TOLERANCE_MS,
  inspectCertificate,
  renews,
  verifyCertificate,
} from '../../../protocol/cluster/membership/certificate.ts';
import type { Founder } from '../../../protocol/cluster/membership/founders.ts';
import type { TrustAnchor } from '../../../protocol/cluster/membership/genesis.ts';
import {
  PEER_RECORD_BYTES,
  type PeerRecord,
  signPeerRecord,
  verifyPeerRecord,
} from '../../../protocol/cluster/membership/peer-record.ts';
import { REVOCATION_BYTES } from '../../../protocol/cluster/membership/revocation.ts';
import { RevocationSet } from '../../../protocol/cluster/membership/revocation-set.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { streamProtocol } from '../../../protocol/core/ports/streams.ts';
import { messageCodec } from '../../../protocol/core/wire/codec.ts';
import { orUndefined, record } from '../../../protocol/core/wire/fields.ts';
import { within } from '../../../protocol/core/wire/limits.ts';
import { bytes, rows } from '../../../protocol/core/wire/schemas.ts';

/** Maximum number of known PoPs, well above the largest supported cluster. */
const KNOWN_POPS = 1024;
/** Maximum size of a reply and of its peer records, bytes. The difference is for the revocation list. */
const REPLY_BYTES = 1 << 20;
const RECORDS_BYTES = REPLY_BYTES - REVOCATION_BYTES - 1024;

/** Message of `PEERS_PROTOCOL`. */
export interface PeerExchange {
  readonly records: readonly Uint8Array[];
  /** The newest revocation list. */
  readonly revocations: Uint8Array | undefined;
}

const exchangeOf = (name: string, records: number) =>
  messageCodec(
    name,
    within(
      REPLY_BYTES,
      record({
        records: rows(bytes(PEER_RECORD_BYTES), records),
        revocations: orUndefined(bytes(REVOCATION_BYTES)),
      }),
    ),
  );

/** Exchanges signed peer records. The request has the caller's record, the reply all that the peer knows. */
export const PEERS_PROTOCOL = streamProtocol({
  name: 'peers',
  id: '/presage/peers/1',
  concurrency: 2,
  request: exchangeOf('peer record', 1),
  reply: exchangeOf('peer records', KNOWN_POPS),
});

interface Entry {
  certificate: Certificate;
  /** Whether `expire` has reported the certificate. */
  hasExpired: boolean;
  record?: {
    readonly bytes: Uint8Array;
    readonly sequence: number;
    readonly digest: string;
    readonly version: string;
  };
}

type OwnFields = Pick<PeerRecord, 'addresses' | 'transfer' | 'version'>;

export interface DirectoryOptions extends TrustAnchor {
  readonly self: PopId;
  /** The PoP's Ed25519 private key. */
  readonly privateKey: KeyObject;
  readonly certificate: Uint8Array;
}
export interface DirectoryDeps {
  readonly now: () => number;
  /** Called with each new or updated peer record, even if its certificate has expired. */
  readonly learned: (record: PeerRecord, bytes: Uint8Array) => void;
  /** Called with each new revocation list and the PoPs that it adds. */
  readonly revoked: (pops: readonly PopId[], list: Uint8Array) => void;
}

const digestOf = (record: Uint8Array): string => hash('sha256', record);

/**
 * Certificates, addresses and revocations of all known PoPs, connected or not. A PoP whose certificate has expired is
 * kept, because it may still serve clients.
 */
export class Directory {
  readonly #options: DirectoryOptions;
  readonly #deps: DirectoryDeps;
  readonly #entries = new Map<PopId, Entry>();
  /** Digests of verified records. Every peer sends all records, and each would cost two signature checks. */
  readonly #seen = new Set<string>();
  #own: Founder;
  readonly #revocations: RevocationSet;
  #retired: ReadonlySet<PopId> = new Set();
  #ownRecord: { bytes: Uint8Array; fields: OwnFields; sequence: number } | undefined;

  constructor(options: DirectoryOptions, deps: DirectoryDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#revocations = new RevocationSet(options);
    this.#own = this.#inspectOwn(options.certificate);
  }

  /** This PoP's certificate. Only peers check its validity period, because a wrong clock may be corrected later. */
  get own(): Founder {
    return this.#own;
  }

  /** Replaces this PoP's certificate, also in its peer record. Throws `ADMIT_*`. */
  renew(signed: Uint8Array): void {
    this.#own = this.#inspectOwn(signed);
    const record = this.#ownRecord;
    if (record) this.setOwn(record.fields, Math.max(record.sequence + 1, Math.floor(this.#deps.now())));
  }

  /** Returns the newest certificate of a peer, even if it has expired. */
  lastCertificateOf(pop: PopId): Certificate | undefined {
    return this.#entries.get(pop)?.certificate;
  }

  /** Returns all other PoPs that are neither revoked nor retired, including expired ones. */
  everKnown(): PopId[] {
    return [...this.#entries.keys()];
  }

  /** Returns the certificate of a peer, unless it has expired, or was revoked or retired. */
  certificateOf(pop: PopId): Certificate | undefined {
    const certificate = this.#entries.get(pop)?.certificate;
    if (!certificate || certificate.expiry <= this.#deps.now() || this.isRevoked(pop)) return undefined;
    return certificate;
  }

  versionOf(pop: PopId): string | undefined {
    return this.#entries.get(pop)?.record?.version;
  }

  /** Returns all other PoPs with a valid certificate. */
  known(): readonly PopId[] {
    return [...this.#entries.keys()].filter((pop) => this.certificateOf(pop));
  }

  /** Verifies and stores the certificate that `remote` presented. Throws `ADMIT_*`. */
  check(presented: Uint8Array, remote: PopId): Certificate {
    const { operatorKey, genesis } = this.#options;
    const certificate = verifyCertificate(presented, operatorKey, genesis, this.#deps.now());
    if (certificate.pop !== remote) throw new PresageError('ADMIT_IDENTITY');
    if (this.isRetired(this.#options.self))
      throw new PresageError('ADMIT_RETIRED', 'this PoP has been retired');
    // A retired PoP gets as far as the news of its retirement.
    if (this.isRevoked(remote) || !this.isRetired(remote)) this.#remember(certificate);
    return certificate;
  }

  isRevoked(pop: PopId): boolean {
    return this.#revocations.has(pop);
  }

  isRetired(pop: PopId): boolean {
    return this.#retired.has(pop);
  }

  /** Sets the retired PoPs, and returns those that were not retired before. */
  retire(pops: readonly PopId[]): PopId[] {
    const added = pops.filter((pop) => !this.isRetired(pop));
    this.#retired = new Set(pops);
    for (const pop of added) this.#forget(pop);
    return added;
  }

  /** Adds a revocation list. Throws `ADMIT_CERTIFICATE`. */
  revoke(list: Uint8Array): void {
    const before = new Set(this.#revocations.revoked.map(({ pop }) => pop));
    if (!this.#revocations.add(list)) return;
    const added = this.#revocations.revoked.map(({ pop }) => pop).filter((pop) => !before.has(pop));
    for (const pop of added) this.#forget(pop);
    this.#deps.revoked(added, list);
  }

  /** Verifies a signed peer record and stores it if it is newer. Throws `ADMIT_*`. */
  learn(signed: Uint8Array): void {
    const digest = digestOf(signed);
    if (this.#seen.has(digest)) return;
    const { operatorKey, genesis } = this.#options;
    const record = verifyPeerRecord(signed, operatorKey, genesis);
    const { certificate, sequence, version } = record;
    if (certificate.pop === this.#options.self) {
      this.#seen.add(digest);
      // If the clock was ahead in an earlier run, peers would prefer that run's record to the current one.
      const own = this.#ownRecord;
      if (own && sequence >= own.sequence) this.setOwn(own.fields, sequence + 1);
      return;
    }
    if (this.isRetired(certificate.pop)) return;
    if (this.#deps.now() + CLOCK_TOLERANCE_MS < certificate.notBefore)
      throw new PresageError('ADMIT_CERTIFICATE', 'the certificate is not valid yet');
    const entry = this.#remember(certificate);
    if (entry.record && entry.record.sequence >= sequence) return;
    if (entry.record) this.#seen.delete(entry.record.digest);
    this.#seen.add(digest);
    entry.record = { bytes: signed, sequence, digest, version };
    this.#deps.learned(record, signed);
  }

  /** Signs this PoP's peer record. */
  setOwn(fields: OwnFields, sequence = Math.floor(this.#deps.now())): void {
    const signed = signPeerRecord(this.#own.signed, sequence, fields, this.#options.privateKey);
    this.#ownRecord = { bytes: signed, fields, sequence };
    this.#seen.add(digestOf(signed));
  }

  /** Returns a message with this PoP's record, or with all records that fit. */
  exchange(all: boolean): PeerExchange {
    const records = this.#ownRecord ? [this.#ownRecord.bytes] : [];
    let size = this.#ownRecord?.bytes.length ?? 0;
    for (const { record } of all ? this.#entries.values() : []) {
      if (!record || records.length >= KNOWN_POPS) continue;
      size += record.bytes.length + 3;
      if (size > RECORDS_BYTES) break;
      records.push(record.bytes);
    }
    return { records, revocations: this.#revocations.lists[0] };
  }

  /** Returns a message for each further revocation list, because a message has room for only one. */
  forks(): PeerExchange[] {
    return this.#revocations.lists.slice(1).map((revocations) => ({ records: [], revocations }));
  }

  /** Applies a peer's message. Returns one error per rejected document. */
  receive({ records, revocations }: PeerExchange): readonly PresageError[] {
    const errors: PresageError[] = [];
    const attempt = (apply: () => void) => {
      try {
        apply();
      } catch (error) {
        if (!(error instanceof PresageError)) throw error;
        errors.push(error);
      }
    };
    if (revocations) attempt(() => this.revoke(revocations));
    for (const record of records) attempt(() => this.learn(record));
    return errors;
  }

  /** Returns the PoPs whose certificates have expired since the last call. */
  expire(): readonly PopId[] {
    const expired: PopId[] = [];
    for (const [pop, entry] of this.#entries) {
      const hasExpired = entry.certificate.expiry <= this.#deps.now();
      if (hasExpired && !entry.hasExpired) expired.push(pop);
      // The PoP is valid again, for example because this PoP's clock has been corrected.
      if (!hasExpired && entry.hasExpired && entry.record) {
        const { bytes: signed } = entry.record;
        this.#deps.learned(
          verifyPeerRecord(signed, this.#options.operatorKey, this.#options.genesis),
          signed,
        );
      }
      entry.hasExpired = hasExpired;
    }
    return expired;
  }

  #inspectOwn(signed: Uint8Array): Founder {
    const { operatorKey, genesis, self } = this.#options;
    const certificate = inspectCertificate(signed, operatorKey, genesis);
    if (certificate.pop !== self) throw new PresageError('ADMIT_IDENTITY');
    return { certificate, signed };
  }

  #remember(certificate: Certificate): Entry {
    if (this.isRevoked(certificate.pop)) throw new PresageError('ADMIT_REVOKED');
    const present = this.#entries.get(certificate.pop);
    if (present) {
      // After a renewal, the old certificate may still circulate.
      const now = this.#deps.now();
      const isBetter =
        Math.min(certificate.expiry, present.certificate.expiry) > now
          ? renews(certificate, present.certificate)
          : certificate.expiry > present.certificate.expiry;
      if (isBetter) present.certificate = certificate;
      return present;
    }
    if (this.#entries.size >= KNOWN_POPS) {
      const expired = this.everKnown().find((pop) => !this.certificateOf(pop));
      if (!expired || certificate.expiry <= this.#deps.now())
        throw new PresageError('ADMIT_CROWDED', 'too many PoPs are known');
      this.#forget(expired);
    }
    const entry: Entry = { certificate, hasExpired: false };
    this.#entries.set(certificate.pop, entry);
    return entry;
  }

  #forget(pop: PopId): void {
    const record = this.#entries.get(pop)?.record;
    if (record) this.#seen.delete(record.digest);
    this.#entries.delete(pop);
  }
}
