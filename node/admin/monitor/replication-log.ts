import {
  AMOUNT_MAX,
  COPY_DETAIL_MAX,
  EXPIRED,
  PARTLY,
  PLAYABLE,
  type PopReport,
  type ReplicationReport,
  ROWS_MAX,
} from '../../../protocol/admin/monitoring/messages.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { isSlice, type Key16 } from '../../../protocol/core/ids.ts';
import type { PopEvent } from '../../../protocol/core/ports/events.ts';
import { type Announcement, schemesOf } from '../../../protocol/demand/announcement.ts';
import { bytes } from '../../platform/terminal.ts';
import { replicatorStatus } from '../rpc/methods/actor-queries.ts';
import type { MonitorParts } from './parts.ts';

const COPIES_MAX = 10_000;
/** Time for which a burst is listed after it was last seen, ms. */
const BURST_MS = 15 * 60_000;

const FAILURES = {
  failed: 'replication failed',
  'name-unknown': 'URL unknown',
  'not-storable': 'not storable',
};

type Needs = Pick<MonitorParts, 'actors' | 'clock' | 'edge' | 'puller' | 'store'>;

/** Remembers recent bursts and replications at this PoP, and describes the state of a resource here. */
export class ReplicationLog {
  readonly #parts: Needs;
  readonly #copies = new BoundedMap<Key16, Pick<ReplicationReport, 'copied' | 'used'>>(COPIES_MAX);
  readonly #bursts = new BoundedMap<Key16, { first: PopReport['bursts'][number]; lastAt: number }>(ROWS_MAX);

  constructor(parts: Needs) {
    this.#parts = parts;
  }

  record({ type, data }: PopEvent): void {
    const { clock, store } = this.#parts;
    const at = Math.floor(clock.now());
    if (type === 'rising' && !isSlice(data.key16)) {
      const { key16, count } = data;
      const first = this.bursts().find((burst) => burst.key16 === key16) ?? { key16, at, count };
      this.#bursts.set(key16, { first, lastAt: at });
    } else if (type === 'mirror') {
      // The order is closed already if a client requested the resource while it was arriving.
      const order = store.replicas.explainUtility(data.key16)?.copy;
      const copied = order ? { at, kind: order.kind, chance: order.chance } : null;
      this.#copies.set(data.key16, { copied, used: null });
    } else if (type === 'mirror-used') {
      const copy = this.#copies.get(data.key16);
      if (copy) copy.used ??= { at, waitMs: data.waitMs, missMs: data.missMs };
    }
  }

  bursts(): PopReport['bursts'] {
    const oldest = this.#parts.clock.now() - BURST_MS;
    return [...this.#bursts.values()].filter(({ lastAt }) => lastAt > oldest).map(({ first }) => first);
  }

  /** `announced` are its announcements, if it has any. */
  async describe(key16: Key16, announced: readonly Announcement[] | undefined): Promise<ReplicationReport> {
    const { replicas } = this.#parts.store;
    const stored = (await replicas.load(key16)).filter((replica) => replicas.validity(replica) !== 'gone');
    const { copied = null, used = null } = this.#copies.get(key16) ?? {};
    const isUnused = this.#parts.store.utility.isUnusedReplica(key16);
    const isAhead =
      isUnused ||
      ((used !== null || announced !== undefined) && stored.some(({ source }) => source !== 'client'));
    const utility = replicas.explainUtility(key16);
    return {
      ...(stored.length > 0 ? await this.#presence(key16, announced, isAhead) : await this.#absence(key16)),
      responses: stored.length,
      size: stored.length > 0 ? (replicas.catalogue.metadataOf(key16).size ?? 0) : 0,
      copied,
      used,
      worth: utility
        ? {
            requestsPerHour: utility.requestsPerHour,
            savedMs: utility.savedMs,
            value: perMiBHour(utility.utility),
            lastEvicted: utility.lastEvicted === undefined ? null : perMiBHour(utility.lastEvicted),
          }
        : null,
    };
  }

  async #presence(
    key16: Key16,
    announced: readonly Announcement[] | undefined,
    isAhead: boolean,
  ): Promise<Pick<ReplicationReport, 'state' | 'detail' | 'needsCors'>> {
    const { premieres } = this.#parts.edge;
    const held = (isFresh: boolean, detail = '') =>
      isFresh
        ? ({ state: isAhead ? 'ahead' : 'held', detail } as const)
        : ({ state: 'held', detail: EXPIRED } as const);
    if (!announced) {
      const { catalogue } = this.#parts.store.replicas;
      const [file] = catalogue
        .get(key16)
        .flatMap((head) => catalogue.storedPartOf(head) ?? [])
        .sort((a, b) => b.storedBytes - a.storedBytes);
      if (!file || file.storedBytes === file.size) return held(await premieres.isFresh(key16));
      return { state: 'held', detail: `${bytes(file.storedBytes)} of ${bytes(file.size)}${PARTLY}` };
    }
    const { files, stored, fresh, isFilm, obstacle, needsCors } = await premieres.readiness(
      key16,
      schemesOf(announced),
    );
    const caveat = needsCors && ({ needsCors } as const);
    if (obstacle) return { ...caveat, state: 'missing', detail: obstacle.slice(0, COPY_DETAIL_MAX) };
    if (stored < files)
      return {
        ...caveat,
        state: 'pulling',
        detail: isFilm ? `${stored} of ${files} files` : 'being replicated',
      };
    return { ...caveat, ...held(fresh === files, isFilm ? PLAYABLE : '') };
  }

  async #absence(key16: Key16): Promise<Pick<ReplicationReport, 'state' | 'detail'>> {
    const { actors, edge, puller, store } = this.#parts;
    const transfer = puller.progress().find((one) => one.key16 === key16);
    if (transfer)
      return {
        state: 'pulling',
        detail: `${Math.floor(100 * (1 - transfer.missingBytes / transfer.size))} % replicated`,
      };
    const failure = edge.replication.failureOf(key16);
    if (failure) return { state: 'missing', detail: failure.slice(0, COPY_DETAIL_MAX) };
    if (store.utility.isOrdered(key16)) return { state: 'pulling', detail: 'being replicated' };
    const { result } = await replicatorStatus(actors, key16);
    if (result === 'mirrored') return { state: 'unneeded', detail: 'evicted or purged' };
    if (result && result !== 'left-to-client') return { state: 'missing', detail: FAILURES[result] };
    const { refusal, chance = 0 } = store.replicas.explainUtility(key16)?.copy ?? {};
    if (refusal === 'too-large') return { state: 'missing', detail: 'no room' };
    if (refusal === 'not-worth-its-bytes') return { state: 'unneeded', detail: 'saves too little' };
    const isUnlikely = refusal === 'unlikely' && chance >= 0.01;
    return {
      state: 'unneeded',
      detail: isUnlikely ? `chance only ${Math.round(100 * chance)} %` : 'not needed yet',
    };
  }
}

/** Converts ms per byte and second. */
const perMiBHour = (utility: number): number => Math.min(AMOUNT_MAX, utility * 3_600 * 2 ** 20 || 0);
