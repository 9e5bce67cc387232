import { buffer } from 'node:stream/consumers';
import { isDeepStrictEqual } from 'node:util';
import { type Key16, key16Of } from '../../../../protocol/core/ids.ts';
import { forEachOf } from '../../../../protocol/core/ports/waiting.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import {
  HEAD_BYTES,
  isSameVersion,
  type SlicedFile,
  sliceCount,
  sliceKey,
} from '../../../../protocol/core/slices.ts';
import { effectiveRulesOfKey } from '../../../../protocol/sites/effective-rules.ts';
import type { Resolved } from '../../admission/request.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { Fields } from '../../semantics/fields.ts';
import { statedHashOf } from '../../semantics/named-content.ts';
import type { Fill } from '../fill.ts';
import { type Downloads, idOf } from './downloads.ts';
import { contentOf, hasPart, type Proof, type Proofs } from './proofs.ts';
import { sliceFields } from './slice-fields.ts';

// Stored bytes do not leave the origin again under another name. Fifty services have one base image, and a new revision of a
// model has the old weights. If the origin names the hash of a new file, and this PoP has proven that hash for another one,
// that is its *twin*. The new file then gets the twin's slices, which takes no room and no transfer.
//
// - The head always comes from the origin, or through PoPs from it. So the new URL has its own status and headers.
// - Its size and its bytes must be the twin's. Whoever only knows the hash of another tenant's file gets nothing.
// - Both have the same site, host and settings, and no `authorize`.
// - All URLs that name one hash have the same parent (`placeOf`), so that is the PoP which has the twin.

/** Slices that are stored concurrently. */
const STORES_MAX = 32;

export class Twins {
  readonly #context: EdgeContext;
  readonly #proofs: Proofs;
  readonly #downloads: Downloads;
  readonly #adopting = new Map<string, Promise<void>>();

  constructor(context: EdgeContext, proofs: Proofs, downloads: Downloads) {
    this.#context = context;
    this.#proofs = proofs;
    this.#downloads = downloads;
  }

  /** Returns the proof of a twin, given the fields of the new file, if they are known. */
  find({ site, key, host, effectiveRules, signed }: Resolved, headers: Fields = []): Proof | undefined {
    const stated = statedHashOf(key, headers);
    const proof = stated && this.#proofs.of(site.id, stated.hex);
    if (!proof || proof.file.key === key || signed || !proof.file.key.startsWith(`${host}/`))
      return undefined;
    const [own, other] = [effectiveRules, effectiveRulesOfKey(site, proof.file.key)];
    const isAlike = isDeepStrictEqual([own.settings, own.responders], [other.settings, other.responders]);
    return isAlike && !own.settings.authorize ? proof : undefined;
  }

  /** Returns a promise while a file gets the slices of its twin. */
  adopting(file: SlicedFile): Promise<void> | undefined {
    return this.#adopting.size > 0 ? this.#adopting.get(idOf(file)) : undefined;
  }

  /** Call it when a fill has the head of a file, before any slice is read. */
  consider(resolved: Resolved, file: SlicedFile, headers: Fields, fill: Fill): void {
    const twin = this.find(resolved, headers);
    if (twin?.file.size !== file.size || twin.file.coding !== file.coding || this.adopting(file)) return;
    const adopted = fill.done.then((head) => head && this.#adopt(resolved, file, head, twin, fill));
    // Without its twin, a file is fetched as usual.
    const end = (): void => void this.#adopting.delete(idOf(file));
    this.#adopting.set(idOf(file), adopted.then(end, end));
  }

  /** Proves a file whose fields name its hash, if all of it is stored, so that it can be a twin. Never rejects. */
  async learn(
    resolved: Resolved,
    file: SlicedFile,
    headers: Fields,
    fills: { settled(key16: Key16): Promise<void> },
  ): Promise<void> {
    const { site, key16 } = resolved;
    const stated = statedHashOf(file.key, headers);
    if (!stated || this.#proofs.of(site.id, stated.hex)) return;
    const check = this.#proofs.begin(site.id, stated, file);
    try {
      const heads = await this.#context.deps.index.load(key16);
      const head = heads.find((one) =>
        isSameVersion(this.#context.stored(one).file ?? { ...file, size: 0 }, file),
      );
      if (!head) return;
      await check(await this.#startOf(head));
      for (let index = 0; index < sliceCount(file); index++) {
        await fills.settled(key16Of(sliceKey({ file, index }), site.secret));
        const slice = await this.#load(resolved, file, index);
        if (!slice) return;
        await check(slice);
      }
    } catch {
      // A slice has been evicted, so the file would be a poor twin.
    }
  }

  async #adopt(
    resolved: Resolved,
    file: SlicedFile,
    head: Replica,
    twin: Proof,
    { ticket }: Fill,
  ): Promise<void> {
    const { index, metrics } = this.#context.deps;
    const { site } = resolved;
    if (!hasPart(twin, 0, contentOf(await this.#startOf(head)))) return;
    const { requestedAt, receivedAt, tags, source, provenance } = head;
    const fields = {
      variant: '',
      status: 200,
      headers: sliceFields(head.headers),
      requestedAt,
      receivedAt,
      tags,
      source,
      provenance,
    };
    let lacking = 0;
    await forEachOf(
      Array.from({ length: sliceCount(file) }, (_, at) => at),
      STORES_MAX,
      async (at) => {
        const key = sliceKey({ file, index: at });
        const key16 = key16Of(key, site.secret);
        if (index.has(key16)) return;
        const old = await this.#load(resolved, twin.file, at);
        if (!old || !hasPart(twin, at + 1, old.content)) return void lacking++;
        const { content, size, body } = old;
        // Use the head's purge fence, as for a slice that is cut from its response.
        const begun = { ...index.begin(key, key16, site.id, ticket.configHash), ordinal: ticket.ordinal };
        if (await index.store(begun, { ...fields, content, size, ...(body && { body }) }))
          metrics.count('twin_bytes_total', {}, size);
        else lacking++;
      },
    );
    if (lacking === 0) for (const download of this.#downloads.of(file)) void download.giveWay();
  }

  #startOf(head: Replica): Promise<Buffer> {
    return buffer(this.#context.read(head, 0, HEAD_BYTES));
  }

  async #load({ site }: Resolved, file: SlicedFile, at: number): Promise<Replica | undefined> {
    const { index } = this.#context.deps;
    await this.#context.deps.yieldTurn();
    const held = await index.load(key16Of(sliceKey({ file, index: at }), site.secret));
    return held.find((one) => index.validity(one) !== 'gone' && !index.isSetAside(one));
  }
}
