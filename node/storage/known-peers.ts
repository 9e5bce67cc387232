import * as v from 'valibot';
import { inspectCertificate } from '../../protocol/cluster/membership/certificate.ts';
import type { TrustAnchor } from '../../protocol/cluster/membership/genesis.ts';
import {
  certificateIn,
  type PeerRecord,
  verifyPeerRecord,
} from '../../protocol/cluster/membership/peer-record.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Database, Table } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { popId } from '../../protocol/core/wire/schemas.ts';
import { recordTable } from './record-table.ts';

const PEER_RECORDS = recordTable('pops', v.instance(Uint8Array));
const REVOCATIONS = '~revocations';
const CLONES = '~clones';
const isPeer = (key: string): boolean => !key.startsWith('~');

const machine = v.object({ run: v.string(), addresses: v.pipe(v.array(v.string()), v.readonly()) });
/** The value of `CLONES`: the machines of each PoP that runs on several. */
const CLONE_LIST = recordTable('pops', v.map(popId, v.array(machine)));
type Clones = ReturnType<typeof CLONE_LIST.decode>;

/** Stores signed peer records and clones, so that a restarted PoP finds its peers without the bootstrap list. */
export class KnownPeers {
  readonly #table: Table<Uint8Array>;
  readonly #log: Log;
  readonly cards: readonly Uint8Array[];
  /** The list that an earlier release has stored here. */
  readonly revocations: Uint8Array | undefined;
  #clones: Clones = new Map();

  private constructor(
    table: Table<Uint8Array>,
    log: Log,
    cards: readonly Uint8Array[],
    revocations: Uint8Array | undefined,
  ) {
    this.#table = table;
    this.#log = log;
    this.cards = cards;
    this.revocations = revocations;
  }

  static async open(database: Database, { log }: { log: Log }): Promise<KnownPeers> {
    const table = database.table(PEER_RECORDS);
    const cards: Uint8Array[] = [];
    let revocations: Uint8Array | undefined;
    for await (const [key, value] of table.entries()) {
      if (key === REVOCATIONS) revocations = value;
      else if (isPeer(key)) cards.push(value);
    }
    const known = new KnownPeers(table, log, cards, revocations);
    try {
      const clones = await table.get(CLONES);
      if (clones) known.#clones = CLONE_LIST.decode(clones);
    } catch (error) {
      log.warn('stored list of clones is invalid', { reason: String(error) });
    }
    return known;
  }

  get clones(): Clones {
    return this.#clones;
  }

  /** Returns all peers that ever had this name, including revoked and expired ones. */
  async named(name: string, { operatorKey, genesis }: TrustAnchor): Promise<PopId[]> {
    const pops: PopId[] = [];
    for await (const [key, card] of this.#table.entries()) {
      if (!isPeer(key) || !Buffer.from(card).includes(name)) continue;
      try {
        const certificate = inspectCertificate(certificateIn(card), operatorKey, genesis);
        if (certificate.name === name) pops.push(certificate.pop);
      } catch (error) {
        this.#log.warn('stored peer record is invalid', { pop: key, reason: String(error) });
      }
    }
    return pops;
  }

  /** Returns what is stored now, including the records of revoked and expired peers. Skips unreadable records. */
  async read({ operatorKey, genesis }: TrustAnchor) {
    const records: PeerRecord[] = [];
    for await (const [key, card] of this.#table.entries()) {
      if (!isPeer(key)) continue;
      try {
        records.push(verifyPeerRecord(card, operatorKey, genesis));
      } catch (error) {
        this.#log.debug('stored peer record is invalid', { pop: key, reason: String(error) });
      }
    }
    return records;
  }

  put(pop: PopId, card: Uint8Array): void {
    this.#write(pop, card);
  }

  /** Stores the machines that run with the key of a PoP. Without any, the PoP is no longer cloned. */
  putClones(pop: PopId, machines: readonly v.InferOutput<typeof machine>[]): void {
    if (machines.length > 0) this.#clones.set(pop, [...machines]);
    else this.#clones.delete(pop);
    this.#write(CLONES, CLONE_LIST.encode(this.#clones));
  }

  #write(key: string, value: Uint8Array): void {
    this.#table.put(key, new Uint8Array(value)).catch((error: unknown) => {
      this.#log.warn('peer record could not be saved', { reason: String(error) });
    });
  }
}
