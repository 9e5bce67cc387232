import { type Key16, key16Of } from '../../../../protocol/core/ids.ts';
import {
  coversFence,
  type FetchTicket,
  type PurgeFence,
  type Replica,
} from '../../../../protocol/core/replica.ts';
import { isSameVersion, type SlicedFile, sliceKey } from '../../../../protocol/core/slices.ts';
import { effectiveRulesOfKey, fitsConfig } from '../../../../protocol/sites/effective-rules.ts';
import type { Resolved } from '../../admission/request.ts';
import type { EdgeContext } from '../../cache/context.ts';
import type { Fields } from '../../semantics/fields.ts';
import { surrogateKeysOf } from '../../semantics/surrogate-keys.ts';
import { isOvertakenBy } from '../../semantics/validators.ts';

// Equal validators mean equal bytes, but not across a write, a hard purge or a change of origin. A reader that meets one of
// them has its first bytes from before, and must get the rest from before too:
//
// - After a change of origin or rules, it asks as it did at first, alone.
// - After a write or a hard purge, it reads the slices that are retained, and the responses that were already open.
// - If they lack a slice, its reply continues only after a comparison with the bytes sent (`origins/body-reader.ts`).

/** What a reader has got before its slices. */
export interface HeadOfReader {
  /** Set if another thread has begun the response at this time, demand ms. */
  readonly begunAt: number | undefined;
  /** The fields of the head, and its replica if that is stored. */
  readonly head: { readonly fields: Fields; readonly replica: Replica | undefined };
  /** The purge fence of the head, if that is stored. */
  readonly fence: PurgeFence | undefined;
}

/** Decides which slices belong to the bytes that one reader has got. */
export class HeldVersion {
  readonly #context: EdgeContext;
  readonly #file: SlicedFile;
  readonly #resolved: Resolved;
  readonly #reader: HeadOfReader | undefined;
  /** The ticket of a slice, which a soft purge does not touch. */
  readonly #start: FetchTicket;
  readonly #tags: readonly string[];
  #hasLostHead = false;

  constructor(context: EdgeContext, file: SlicedFile, resolved: Resolved, reader: HeadOfReader | undefined) {
    const key = sliceKey({ file, index: 0 });
    const ticket = context.deps.index.begin(key, key16Of(key, resolved.site.secret), resolved.site.id);
    this.#context = context;
    this.#file = file;
    this.#resolved = resolved;
    this.#reader = reader;
    this.#start = reader?.begunAt === undefined ? ticket : { ...ticket, requestedAt: reader.begunAt };
    this.#tags = surrogateKeysOf(reader?.head.fields ?? []);
  }

  /** Learns whether the head that a thread has sent has been purged since, or has got other rules. */
  async takeOver(configHash: string | undefined): Promise<void> {
    const { index } = this.#context.deps;
    const { key16, site, effectiveRules } = this.#resolved;
    const fence = this.#reader?.fence ?? new Map();
    const isSame = (held: Replica): boolean => {
      const { file } = this.#context.stored(held, site);
      return (
        !!file &&
        isSameVersion(file, this.#file) &&
        index.validity(held) !== 'gone' &&
        coversFence(fence, held.fence)
      );
    };
    this.#hasLostHead = !fitsConfig(effectiveRules, configHash) || !(await index.load(key16)).some(isSame);
  }

  /** Whether the site has moved, or the URL has got other rules. New slices may then belong to another file. */
  get isFormer(): boolean {
    const { site, name, key, effectiveRules } = this.#resolved;
    const present = this.#context.deps.site(name) ?? site;
    const hasNewRules =
      present !== site && !fitsConfig(effectiveRulesOfKey(present, key), effectiveRules.configHash);
    return hasNewRules || this.#isSetAside;
  }

  get #isSetAside(): boolean {
    return this.#context.deps.index.isSetAside(this.#start);
  }

  get isPurged(): boolean {
    return (
      this.#hasLostHead ||
      (!this.#isSetAside && this.#context.deps.index.purgedSince(this.#start, this.#tags))
    );
  }

  /** Whether the file may have been replaced and purged while this PoP was stopped, although it has kept its validator. */
  get isUnsure(): boolean {
    const head = this.#reader?.head.replica;
    return head !== undefined && this.#context.deps.index.hasUnsureBytes(head);
  }

  /** Whether new bytes may be of another file. A response that is taken over has only the present settings of its site. */
  get hasLostOrigin(): boolean {
    return this.isUnsure || this.isPurged || (this.#reader?.begunAt !== undefined && this.isFormer);
  }

  /** Whether a slice with the validator of the head also has the bytes that belong to it. */
  fits(slice: Replica): boolean {
    return this.#context.deps.index.hasUnsureBytes(slice) === this.isUnsure && this.fitsFields(slice.headers);
  }

  fitsFields(slice: Fields): boolean {
    return !isOvertakenBy(slice, this.#reader?.head.fields ?? []);
  }

  /** Returns a stored slice of any age. Its head decides whether the version is current. */
  async load(key16: Key16): Promise<Replica | undefined> {
    const { index } = this.#context.deps;
    const fence = this.#reader?.fence;
    // Let downloads in progress read purged slices. New ones cannot, because their head has a higher purge fence.
    const isRetained = (slice: Replica): boolean =>
      fence !== undefined &&
      coversFence(slice.fence, fence) &&
      index.isTrusted(slice) &&
      index.isRetained(slice);
    const isCurrent = ({ requestedAt }: Replica): boolean =>
      !this.isPurged || requestedAt < (this.#start.requestedAt ?? 0);
    return (await index.load(key16)).find(
      (slice) =>
        (index.validity(slice) === 'gone' ? isRetained(slice) : isCurrent(slice)) &&
        index.isSetAside(slice) === this.#isSetAside &&
        fitsConfig(this.#resolved.effectiveRules, slice.configHash) &&
        this.fits(slice),
    );
  }
}
