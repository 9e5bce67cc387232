import * as v from 'valibot';
import {
  DIFFERENCES_MAX,
  HISTORY_MAX,
  type HistoryReport,
  type Revision,
  revision,
  TEXT_MAX,
} from '../../../protocol/admin/operator/history.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Database, Table, TableWrite } from '../../../protocol/core/ports/database.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { OPERATOR_DOCUMENTS } from '../../cluster/charter.ts';
import { recordTable } from '../../storage/record-table.ts';
import { type Difference, differencesOf } from './difference.ts';

/** Maximum size of all kept documents, bytes. Older revisions lose theirs, but are still listed. */
const DOCUMENTS_BYTES = 32 << 20;
/** Number of charter keys whose last `apply` is remembered. */
const KEYS_MAX = 256;
const RECORD = 'history';

const stateSchema = v.object({
  /** The cluster to which it belongs. A data directory can move to another one. */
  scope: v.string(),
  revisions: v.array(v.object({ revision, bytes: v.number() })),
  applied: v.array(v.tuple([v.string(), v.number()])),
});
type State = v.InferOutput<typeof stateSchema>;
const STATE = recordTable('operatorDocuments', stateSchema);

const keyOf = (hash: string): string => `${RECORD} ${hash}`;

/** A signed charter, or the configuration file of a standalone PoP. */
export interface Enacted extends Pick<Revision, 'hash' | 'signer' | 'key'> {
  /** With version 0, the history numbers it. */
  readonly charter: Charter;
  readonly document: Uint8Array;
}

/** The last charters that this PoP has obeyed. They are on disk, so that one of them can be signed again. */
export class CharterHistory {
  readonly #scope: string;
  readonly #table: Table<Uint8Array>;
  readonly #world: Pick<World, 'clock' | 'log'>;
  /** Each change waits for the one before it. */
  #state: Promise<State>;

  constructor(scope: string, database: Database, world: Pick<World, 'clock' | 'log'>) {
    this.#scope = scope;
    this.#table = database.table(OPERATOR_DOCUMENTS);
    this.#world = world;
    const empty: State = { scope, revisions: [], applied: [] };
    this.#state = this.#table
      .get(RECORD)
      .then((stored) => (stored ? STATE.decode(stored) : empty))
      .catch(() => empty);
  }

  /** Resolves when all earlier changes are on disk. */
  async report(key?: PopId): Promise<HistoryReport> {
    const state = await this.#state;
    const revisions = state.scope === this.#scope ? state.revisions.map((one) => one.revision) : [];
    const signed = revisions.find((one) => one.key === key)?.version ?? 0;
    return { revisions, applied: Math.max(signed, state.applied.find(([one]) => one === key)?.[1] ?? 0) };
  }

  async documentOf(hash: string): Promise<Uint8Array | undefined> {
    await this.#state;
    return this.#table.get(keyOf(hash));
  }

  /** Adds what has taken effect, unless it is the newest revision. `read` opens an earlier document, and may throw. */
  record({ charter, document, ...fields }: Enacted, read: (document: Uint8Array) => Charter): void {
    const at = Math.floor(this.#world.clock.now());
    this.#change(async (state, writes) => {
      const earlier = state.scope === this.#scope ? state.revisions : [];
      const last = earlier[0]?.revision;
      if (last?.hash === fields.hash) return state;
      const before =
        last &&
        (await this.#table
          .get(keyOf(last.hash))
          .then((kept) => kept && read(kept))
          .catch(() => undefined));
      const differences = before ? differencesOf(before, charter) : [];
      const added: Revision = {
        ...fields,
        version: charter.version || (last?.version ?? 0) + 1,
        previous: last && before ? last.version : null,
        at,
        differences: differences.slice(0, DIFFERENCES_MAX).map(clipped),
        omitted: Math.max(0, differences.length - DIFFERENCES_MAX),
      };
      const older = earlier.filter((one) => one.revision.version < added.version);
      const revisions = [{ revision: added, bytes: document.length }, ...older].slice(0, HISTORY_MAX);
      const kept = keptDocuments(revisions);
      for (const hash of keptDocuments(state.revisions))
        if (!kept.has(hash)) writes.push({ type: 'del', key: keyOf(hash) });
      writes.push({ type: 'put', key: keyOf(added.hash), value: document });
      return { ...state, scope: this.#scope, revisions };
    });
  }

  /** Notes that the file of a charter key equals this version. */
  noteApplied(key: PopId, version: number): void {
    this.#change(async (state) => {
      const others = state.applied.filter(([one]) => one !== key).slice(0, KEYS_MAX - 1);
      return { ...state, applied: [[key, version], ...others] };
    });
  }

  #change(next: (state: State, writes: TableWrite<Uint8Array>[]) => Promise<State>): void {
    this.#state = this.#state.then(async (before) => {
      const writes: TableWrite<Uint8Array>[] = [];
      let state = before;
      try {
        state = await next(before, writes);
        if (state !== before)
          await this.#table.batch([...writes, { type: 'put', key: RECORD, value: STATE.encode(state) }], {
            sync: true,
          });
      } catch (error) {
        this.#world.log.warn('the history of charters could not be stored', { error });
      }
      return state;
    });
  }
}

function keptDocuments(revisions: State['revisions']): Set<string> {
  const kept = new Set<string>();
  let total = 0;
  for (const { revision, bytes } of revisions) {
    total += bytes;
    if (total <= DOCUMENTS_BYTES) kept.add(revision.hash);
  }
  return kept;
}

const clipped = (difference: Difference): Difference => ({
  ...difference,
  where: difference.where.slice(0, TEXT_MAX),
  key: difference.key.slice(0, TEXT_MAX),
});
