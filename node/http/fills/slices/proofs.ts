import { createHash, type Hash } from 'node:crypto';
import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import { type BlobHash, idBytes, type SiteId } from '../../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../../protocol/core/ports/blobs.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import { type SlicedFile, sliceCount } from '../../../../protocol/core/slices.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { NamedHash } from '../../semantics/named-content.ts';

// A hash in a URL proves a whole file, but no slice. So each PoP hashes such a file once, while its first readers get it, and
// holds back its last slice until then. What it keeps is a *proof*: the SHA-256 of each part, which are the head and the slices.
// The store names a slice by that hash, so a later reader only compares names, and notices a slice that has returned different.
//
// Proofs are only in memory. After a restart, the first reader of a file hashes it again.

/** Number of proofs, each of which has 32 bytes for a MiB, and of the files whose first readers share their hashing. */
const PROOFS_MAX = 8_192;
const RUNNING_MAX = 64;
const HASH_BYTES = 32;

/** The head's bytes, or a slice. */
export type Part = Replica | Uint8Array;

export interface Proof {
  /** The version that was last found to have the hash. */
  readonly file: SlicedFile;
  readonly parts: Buffer;
}

/** The state of the hash after a part. */
interface Step {
  readonly content: BlobHash;
  readonly state: Promise<Hash>;
}

/** Takes the parts of a file in order. Returns false as soon as they cannot have the hash. Throws if a slice is lost. */
export type Check = (part: Part) => Promise<boolean>;

export const contentOf = (part: Part): BlobHash =>
  part instanceof Uint8Array ? chunkHashOf(part) : part.content;

/** Whether a proof has this part. The head has the position 0. */
export const hasPart = ({ parts }: Proof, position: number, content: BlobHash): boolean =>
  parts.subarray(position * HASH_BYTES, (position + 1) * HASH_BYTES).equals(idBytes(content));

export class Proofs {
  readonly #context: Pick<EdgeContext, 'read'>;
  readonly #proofs = new BoundedMap<string, Proof>(PROOFS_MAX);
  readonly #running = new BoundedMap<string, Step[]>(RUNNING_MAX);

  constructor(context: Pick<EdgeContext, 'read'>) {
    this.#context = context;
  }

  of(site: SiteId, hex: string): Proof | undefined {
    return this.#proofs.get(site + hex);
  }

  /** Notes that this PoP has found a file with these parts to have a hash. */
  record(site: SiteId, hex: string, file: SlicedFile, parts: readonly BlobHash[]): void {
    this.#proofs.set(site + hex, { file, parts: Buffer.concat(parts.map(idBytes)) });
  }

  begin(site: SiteId, named: NamedHash, file: SlicedFile): Check {
    const proof = this.of(site, named.hex);
    if (!proof) return this.#hashing(site, named, file);
    let position = 0;
    return async (part) => {
      if (proof.file.size !== file.size || !hasPart(proof, position++, contentOf(part))) return false;
      if (position > sliceCount(file)) this.#proofs.set(site + named.hex, { ...proof, file });
      return true;
    };
  }

  /** Readers share each step for as long as they have had the same parts. */
  #hashing(site: SiteId, { algorithm, hex }: NamedHash, file: SlicedFile): Check {
    const name = site + hex;
    const shared = this.#running.get(name) ?? [];
    this.#running.set(name, shared);
    const own: Step[] = [];
    return async (part) => {
      const [at, content] = [own.length, contentOf(part)];
      const isAlike = shared[at - 1] === own[at - 1];
      const known = isAlike && shared[at]?.content === content ? shared[at] : undefined;
      const step = known ?? { content, state: this.#after(own[at - 1], algorithm, part) };
      if (isAlike && shared.length === at) shared.push(step);
      const state = await step.state.catch((error: unknown) => {
        if (shared[at] === step) shared.length = at;
        throw error;
      });
      if (own.push(step) <= sliceCount(file)) return true;
      this.#running.delete(name);
      if (state.copy().digest('hex') !== hex) return false;
      this.record(
        site,
        hex,
        file,
        own.map((one) => one.content),
      );
      return true;
    };
  }

  async #after(before: Step | undefined, algorithm: string, part: Part): Promise<Hash> {
    const state = (await before?.state)?.copy() ?? createHash(algorithm);
    for await (const piece of part instanceof Uint8Array ? [part] : this.#context.read(part))
      state.update(piece);
    return state;
  }
}
