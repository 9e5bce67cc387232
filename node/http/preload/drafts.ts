import type { FileOfSite } from '../../../actors/services/preload/parts.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { FILES_MAX } from '../../../protocol/replication/preload/messages.ts';
import { type ListedFile, urlOf } from '../../../protocol/replication/preload/preload.ts';
import type { OwnAudience } from '../../../protocol/sites/audience.ts';
import { canonicalTarget, STORED_KEY_MAX } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import type { PreloadParts } from './parts.ts';

/** Time after its last use at which a draft is dropped, real ms. */
const DRAFT_MS = 5 * 60_000;
const DRAFTS_MAX = 16;

export interface DraftDeps extends Pick<PreloadParts, 'clock' | 'random' | 'self' | 'files'> {
  readonly audience: OwnAudience;
  readonly filesMax: number;
}

/** A URL with the site of its host. */
export interface LocatedFile {
  readonly site: Site;
  readonly host: string;
  readonly target: string;
  /** Undefined if the operator has left it out. */
  readonly scheme: string | undefined;
}

/** What a list or an index states about a file. */
export type Stated = { readonly [Name in 'hash' | 'accept' | 'acceptEncoding']?: ListedFile[Name] } & {
  readonly size?: number | undefined;
};

export interface DraftedFile extends FileOfSite {
  readonly size: number | undefined;
}

/** The list of a preload that has not started yet. */
export class PreloadDraft {
  readonly #deps: DraftDeps;
  readonly #files = new Map<string, DraftedFile>();

  constructor(deps: DraftDeps) {
    this.#deps = deps;
  }

  get size(): number {
    return this.#files.size;
  }

  /** Returns the files in the order in which they were first named. */
  files(): DraftedFile[] {
    return [...this.#files.values()];
  }

  /** Returns the file that clients get for a URL. Throws `CONTENT_FORBIDDEN`, `RPC_PARAMS` or `HTTP_BAD_REQUEST`. */
  describe({ site, host, target, scheme }: LocatedFile, stated: Stated): DraftedFile {
    const { self, audience, files } = this.#deps;
    if (!audience.allowsSelf(site))
      throw new PresageError('CONTENT_FORBIDDEN', `the site ${site.id} does not allow ${self.name}`, {
        remedy: `Run the command on a PoP that the site allows: ${site.allow.join(', ')}.`,
      });
    const { key } = canonicalTarget(host, target, keyingOf(site));
    if (key.length > STORED_KEY_MAX)
      throw new PresageError('RPC_PARAMS', `URLs of more than ${STORED_KEY_MAX} characters are not stored`);
    const { hash, size, accept, acceptEncoding } = stated;
    return {
      site,
      key,
      // The certificates of the other PoPs do not say whether they have TLS, so this one stands for all.
      isHttps: files.isHttps(site, scheme),
      hash,
      size,
      accept,
      acceptEncoding,
    };
  }

  /** Adds a file, unless it is there already. Throws `RPC_PARAMS` if it is there with another hash. */
  add(file: DraftedFile): void {
    this.#add(urlOf(file), file);
  }

  /** Adds the variant of a file for clients that accept no content coding. */
  addUncoded(file: DraftedFile): void {
    this.#add(`${urlOf(file)} identity`, { ...file, acceptEncoding: 'identity' });
  }

  #add(url: string, file: DraftedFile): void {
    const known = this.#files.get(url);
    if (known?.hash && file.hash && known.hash !== file.hash)
      throw new PresageError('RPC_PARAMS', 'the list names it twice, with different hashes');
    const filesMax = Math.min(FILES_MAX, this.#deps.filesMax);
    if (!known && this.#files.size >= filesMax)
      throw new PresageError('STORE_FULL', `this PoP can store only ${filesMax} files`, {
        remedy: 'Raise `storage.objects`.',
      });
    if (!known || (file.hash && !known.hash)) this.#files.set(url, file);
  }
}

/** The lists that arrive in several calls. They are only in memory. */
export class Drafts {
  readonly #deps: DraftDeps;
  readonly #open = new Map<string, { readonly draft: PreloadDraft; readonly cancelTimer: () => void }>();

  constructor(deps: DraftDeps) {
    this.#deps = deps;
  }

  /** Removes and returns a draft, or an empty one if there is no id. Throws `RPC_PARAMS`. */
  take(id: string | undefined): PreloadDraft {
    if (id === undefined) return new PreloadDraft(this.#deps);
    const open = this.#open.get(id);
    if (!open)
      throw new PresageError('RPC_PARAMS', `draft ${id}: unknown, or dropped; upload the list again`);
    open.cancelTimer();
    this.#open.delete(id);
    return open.draft;
  }

  /** Keeps a draft for the next call, and returns its id. Throws `MAILBOX_FULL`. */
  put(draft: PreloadDraft, id = this.#deps.random.uint32().toString(36)): string {
    if (this.#open.size >= DRAFTS_MAX)
      throw new PresageError('MAILBOX_FULL', `${DRAFTS_MAX} lists are being uploaded already`);
    this.#open.set(id, { draft, cancelTimer: this.#deps.clock.after(DRAFT_MS, () => this.#open.delete(id)) });
    return id;
  }
}
