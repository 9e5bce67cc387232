import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { bytes, popId, rows } from '../../core/wire/schemas.ts';
import type { Bodies } from './bodies.ts';
import {
  chainRoot,
  commitStatement,
  decodeHeader,
  digestOf,
  type Header,
  heightKey,
  inSlotOrder,
  validSignatures,
} from './header.ts';
import type { BuiltHeader } from './height.ts';
import {
  type Cert,
  type Certified,
  certSchema,
  type DecisionMessage,
  type Digest,
  MAX_HEADERS,
  MAX_ROSTER,
  MAX_SNAPSHOT_BYTES,
} from './messages.ts';
import { quorumOf } from './quorum.ts';
import type {
  ConsensusOptions,
  ConsensusRecords,
  ConsensusWrite,
  Decided,
  HeightContext,
  Included,
} from './steps.ts';

/** Number of recent headers that are kept with their certificates. Headers that change the roster are kept forever. */
const KEPT_HEADERS = 1_024;
const KEPT_SNAPSHOTS = 2;
/**
 * Maximum size of the headers in one DECISION, bytes. A longer history is sent in parts. Otherwise a large, old cluster
 * could not admit new PoPs.
 */
const PART_BYTES = 2 << 20;
/** Size of an encoded signature with its slot. */
const SIGNATURE_BYTES = 70;

const HEADER_ROW = {
  name: 'header row',
  maxBytes: 256 * 1024,
  depth: 3,
  elements: 4 + 3 * MAX_ROSTER,
  schema: v.strictTuple([bytes(128 * 1024), certSchema]),
};
const SNAPSHOT_ROW = {
  name: 'snapshot row',
  maxBytes: MAX_SNAPSHOT_BYTES + 128 * 1024,
  depth: 2,
  elements: 4 + MAX_ROSTER,
  schema: v.strictTuple([rows(popId, MAX_ROSTER), bytes(MAX_SNAPSHOT_BYTES)]),
};

export type ChainOptions = Pick<ConsensusOptions, 'genesis' | 'founders' | 'genesisState' | 'verify'>;

/** A header with a verified certificate, and the roster that decided it. */
export interface Verified {
  readonly built: BuiltHeader;
  /** Valid signatures. */
  readonly cert: Cert;
  readonly roster: readonly PopId[];
  /** Earlier headers that change the roster. */
  readonly changes: readonly { readonly header: Header; readonly bytes: Uint8Array; readonly cert: Cert }[];
  /** Whether a quorum signed it. */
  readonly final: boolean;
}

interface StoredHeader {
  readonly bytes: Uint8Array;
  readonly cert: Cert;
  readonly changes: boolean;
}

/** State of a catch-up whose headers arrive in parts. */
interface CatchUpProgress {
  readonly roster: readonly PopId[];
  readonly changes: Verified['changes'];
  readonly last: number;
}

/** The decided heights: the last one (the tip) with its state, and the headers from which a new PoP can verify it. */
export class DecidedChain {
  readonly #options: ChainOptions;
  readonly #headers = new Map<number, StoredHeader>();
  readonly #snapshots: number[] = [];
  #tip: { readonly built: BuiltHeader; readonly stored: StoredHeader } | undefined;
  /** Members that decided the tip. */
  #tipRoster: readonly PopId[];
  /** Members from the next height on. */
  #roster: readonly PopId[];
  #progress: CatchUpProgress | undefined;

  constructor(options: ChainOptions) {
    this.#options = options;
    this.#tipRoster = [];
    this.#roster = inSlotOrder(options.founders);
  }

  get height(): number {
    return this.#tip?.built.header.height ?? 0;
  }

  get roster(): readonly PopId[] {
    return this.#roster;
  }

  /** The first height whose header is missing. During a catch-up in parts, it is above the next height. */
  get nextMissing(): number {
    return (this.#progress?.last ?? this.height) + 1;
  }

  get hash(): Digest {
    return this.#tip?.built.hash ?? chainRoot(this.#options.genesis);
  }

  nextContext(): HeightContext {
    const state = this.#tip?.built.state ?? this.#options.genesisState;
    return { height: this.height + 1, chain: this.hash, roster: this.#roster, state };
  }

  /** For each slot of the next height, whether its PoP was included at the tip or is new. */
  favored(): boolean[] {
    const included = new Set(this.#tip?.built.header.included.map(([slot]) => this.#tipRoster[slot]));
    return this.#roster.map((pop) => included.has(pop) || !this.#tipRoster.includes(pop));
  }

  /** The last decision before a restart; undefined if there is none. */
  restored(bodies: Pick<Bodies, 'get'>): Decided | undefined {
    return this.#tip && this.decisionOf(this.#tip.built, bodies, { jumped: false, again: true });
  }

  /** The decision that made `tip` the tip. */
  decisionOf(tip: BuiltHeader, bodies: Pick<Bodies, 'get'>, how: Pick<Decided, 'jumped' | 'again'>): Decided {
    const { header, hash, state } = tip;
    const included = header.included.flatMap(([slot, id]): Included[] => {
      const body = how.jumped ? undefined : bodies.get(id);
      const proposer = this.#tipRoster[slot];
      return body && proposer ? [{ slot, proposer, body }] : [];
    });
    return { header, hash, state, roster: this.#roster, included, ...how };
  }

  /** Makes a header the tip. Returns the writes that store it. */
  append(
    built: BuiltHeader,
    cert: Cert,
    roster: readonly PopId[],
    changes: Verified['changes'],
  ): ConsensusWrite[] {
    const writes: ConsensusWrite[] = [];
    this.#progress = undefined;
    for (const { header, bytes: raw, cert: signatures } of changes) {
      writes.push(this.#keep(header.height, { bytes: raw, cert: signatures, changes: true }));
    }
    const { header } = built;
    const stored = { bytes: built.bytes, cert, changes: header.roster !== undefined };
    writes.push(this.#keep(header.height, stored));
    const value = encode([roster, built.state]);
    writes.push({ table: 'snapshot', key: heightKey(header.height), value });
    this.#snapshots.push(header.height);
    this.#tip = { built, stored };
    this.#tipRoster = roster;
    this.#roster = header.roster ?? roster;
    for (const height of this.#snapshots.splice(0, this.#snapshots.length - KEPT_SNAPSHOTS)) {
      writes.push({ table: 'snapshot', key: heightKey(height), value: undefined });
    }
    for (const [height, kept] of this.#headers) {
      if (height > header.height - KEPT_HEADERS) break;
      if (kept.changes) continue;
      this.#headers.delete(height);
      writes.push({ table: 'header', key: heightKey(height), value: undefined });
    }
    return writes;
  }

  /** The decisions from `height` on, or their first part, which has no tip. Undefined if there are none. */
  answer(height: number): Omit<DecisionMessage, 'kind' | 'held'> | undefined {
    const tip = this.#tip;
    if (!tip || height > this.height) return undefined;
    const headers: Certified[] = [];
    let length = 0;
    for (const [at, kept] of this.#headers) {
      if (at < height || at >= this.height || !kept.changes) continue;
      length += kept.bytes.length + SIGNATURE_BYTES * kept.cert.length;
      if (headers.length > 0 && (length > PART_BYTES || headers.length >= MAX_HEADERS)) {
        return { headers, snapshot: new Uint8Array(0), tip: undefined };
      }
      headers.push([kept.bytes, kept.cert]);
    }
    return { headers, snapshot: tip.built.state, tip: [tip.stored.bytes, tip.stored.cert] };
  }

  /**
   * Verifies a DECISION from this PoP's roster up to its tip. Returns undefined for an old decision, and for a part of
   * a longer history, which raises `nextMissing`. Throws `WIRE_*` if signatures are missing, the state does not match
   * the header's hash, or the chain is another.
   */
  verify(message: DecisionMessage): Verified | undefined {
    if (!message.tip) {
      if (message.headers.length > 0) this.#progress = this.#follow(message.headers, this.#progress);
      return undefined;
    }
    const [raw, cert] = message.tip;
    const header = decodeHeader(raw);
    const next = this.height + 1;
    if (header.height < next) return undefined;
    const progress = this.#progress && this.#progress.last < header.height ? this.#progress : undefined;
    const { roster, changes } = this.#follow(message.headers, progress, header.height);
    if (header.height === next) this.#checkPrevious(header);
    const valid = this.#verifyCert(header, raw, cert, roster, header.height > next);
    if (digestOf(message.snapshot) !== header.stateHash) {
      throw new PresageError('WIRE_SCHEMA', 'DECISION: the state does not match its hash');
    }
    const built = { header, bytes: raw, hash: digestOf(raw), state: message.snapshot, operations: [] };
    return { built, cert: valid, roster, changes, final: valid.length >= quorumOf(roster.length).quorum };
  }

  /** Verifies headers that change the roster, all below `end`. Continues from `progress`, or else from the tip. */
  #follow(
    headers: readonly Certified[],
    progress: CatchUpProgress | undefined,
    end = Number.POSITIVE_INFINITY,
  ): CatchUpProgress {
    let { roster, last } = progress ?? { roster: this.#roster, last: this.height };
    const start = last;
    const changes = [...(progress?.changes ?? [])];
    for (const [raw, signatures] of headers) {
      const header = decodeHeader(raw);
      if (header.height <= start) continue;
      if (header.height <= last || header.height >= end || !header.roster) {
        throw new PresageError('WIRE_SCHEMA', 'DECISION: headers out of order');
      }
      if (header.height === this.height + 1) this.#checkPrevious(header);
      const cert = this.#verifyCert(header, raw, signatures, roster, false);
      changes.push({ header, bytes: raw, cert });
      roster = header.roster;
      last = header.height;
    }
    return { roster, changes, last };
  }

  #checkPrevious(header: Header): void {
    if (header.previous !== this.hash) throw new PresageError('WIRE_ORIGIN', 'DECISION: another chain');
  }

  /**
   * Returns the valid signatures. Throws if they are fewer than a quorum or, unless `final`, than one correct PoP's.
   */
  #verifyCert(header: Header, raw: Uint8Array, cert: Cert, roster: readonly PopId[], final: boolean): Cert {
    const quorum = quorumOf(roster.length);
    const { genesis, verify } = this.#options;
    const statement = commitStatement(genesis, header.height, digestOf(raw));
    const valid = validSignatures(cert, statement, roster, quorum, verify);
    if (valid.length < (final ? quorum.quorum : quorum.maxFaulty + 1)) {
      throw new PresageError('WIRE_SIGNATURE', 'DECISION: too few valid signatures');
    }
    return valid;
  }

  #keep(height: number, kept: StoredHeader): ConsensusWrite {
    this.#headers.set(height, kept);
    return { table: 'header', key: heightKey(height), value: encode([kept.bytes, kept.cert]) };
  }

  /** Restores the headers and makes the newest intact snapshot the tip. Returns the number of damaged records. */
  restore(records: ConsensusRecords): number {
    let damaged = 0;
    const headers = new Map<number, Header>();
    for (const [, value] of sorted(records.header)) {
      try {
        const [raw, cert] = decode(value, HEADER_ROW);
        const header = decodeHeader(raw);
        headers.set(header.height, header);
        this.#headers.set(header.height, { bytes: raw, cert, changes: header.roster !== undefined });
      } catch {
        damaged += 1;
      }
    }
    for (const [key, value] of sorted(records.snapshot)) {
      try {
        const [roster, state] = decode(value, SNAPSHOT_ROW);
        const height = Number(key);
        const stored = this.#headers.get(height);
        const header = headers.get(height);
        if (!stored || !header || digestOf(state) !== header.stateHash)
          throw new PresageError('STORE_CORRUPT');
        const built = { header, bytes: stored.bytes, hash: digestOf(stored.bytes), state, operations: [] };
        this.#tip = { built, stored };
        this.#tipRoster = roster;
        this.#roster = header.roster ?? roster;
        this.#snapshots.push(height);
      } catch {
        damaged += 1;
      }
    }
    for (const height of this.#headers.keys()) if (height > this.height) this.#headers.delete(height);
    return damaged;
  }
}

/** Records in the order of their keys, hence of their heights. */
const sorted = (records: ReadonlyMap<string, Uint8Array>): [string, Uint8Array][] =>
  [...records].sort(([a], [b]) => (a < b ? -1 : 1));
