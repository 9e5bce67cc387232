import type { ActorRef } from '../../../actors/kernel/actor.ts';
import { FileList } from '../../../actors/services/preload/list.ts';
import type { OwnPreload } from '../../../actors/services/preload/parts.ts';
import type { DraftedList, PreloadsMessage } from '../../../actors/services/preload/preloads.ts';
import { type PreloadFinding, type PreloadTables, pageKey } from '../../../actors/services/preload/tables.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { VariantId } from '../../../protocol/replication/catalogue/versions.ts';
import type { PreloadPopReport } from '../../../protocol/replication/preload/messages.ts';
import { type ListedFile, nameOf, type Preload } from '../../../protocol/replication/preload/preload.ts';
import type { PreloadParts } from './parts.ts';

/** Longest wait for the actor, real ms. It may be writing a list of a million files. */
const ASK_MS = 5 * 60_000;

/** The operator's access to preloads. Commands go to the actor, and lists are read from the disk. */
export class PreloadCommands {
  readonly parts: PreloadParts;
  /** Waits for nothing. */
  readonly own: () => OwnPreload[];
  readonly #actor: ActorRef<PreloadsMessage>;
  readonly #tables: PreloadTables;

  constructor(
    parts: PreloadParts,
    actor: ActorRef<PreloadsMessage>,
    tables: PreloadTables,
    own: () => OwnPreload[],
  ) {
    this.own = own;
    this.parts = parts;
    this.#actor = actor;
    this.#tables = tables;
  }

  all(): Promise<Preload[]> {
    return this.#actor.ask((reply) => ({ type: 'list', reply }), ASK_MS);
  }

  /** Returns the preloads that keep one of these replicas. */
  async keeping(ids: readonly VariantId[]): Promise<Preload[]> {
    const owners = ids.flatMap((id) => this.parts.store.replicas.catalogue.kept.ownersOf(id));
    return owners.length === 0 ? [] : (await this.all()).filter((one) => owners.includes(nameOf(one)));
  }

  /** Starts a preload, or changes the one with the same id. Resolves when it is on the disk of this PoP. */
  start(lists: readonly DraftedList[]): Promise<void> {
    return this.#actor.ask((reply) => ({ type: 'start', lists, reply }), ASK_MS);
  }

  cancel(id: string): Promise<void> {
    return this.#actor.ask((reply) => ({ type: 'cancel', id, reply }), ASK_MS);
  }

  /** Sends the preloads with this id to all connected PoPs. Returns their reports, and that of this PoP. */
  collect(id: string): Promise<ReadonlyMap<PopId, PreloadPopReport>> {
    return this.#actor.ask((reply) => ({ type: 'collect', id, reply }), ASK_MS);
  }

  file(preload: Preload, index: number): Promise<ListedFile | undefined> {
    return new FileList(this.parts, this.#tables, preload).file(index);
  }

  /** Returns the files of a page with what this PoP last found out about them. */
  async findings(
    preload: Preload,
    page: number,
  ): Promise<{ file: ListedFile; finding: PreloadFinding | undefined }[]> {
    const files = (await this.#tables.pages.get(pageKey(preload, page))) ?? [];
    const findings = await this.#tables.findings.get(pageKey(preload, page));
    return files.map((file, offset) => ({ file, finding: findings?.[offset] }));
  }
}
