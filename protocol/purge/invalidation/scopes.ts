import { PresageError } from '../../core/errors.ts';
import { hmacHex } from '../../core/hmac.ts';
import { type Key16, key16Of, type PopId, type ResourceKey, type SiteId } from '../../core/ids.ts';
import { fetchersOf, type Replica } from '../../core/replica.ts';
import { sliceOf } from '../../core/slices.ts';
import { TAGS_LENGTH_MAX } from '../../core/wire/http-metadata.ts';
import { withoutShadow } from '../../sites/shadow-rules.ts';
import { purgedPrefixes, purgedSpellings } from '../../sites/spellings.ts';
import { MAX_PREFIX_LENGTH, type PurgeKind, type PurgeTarget, purgedLength } from './purge.ts';

/** The scope of a purge, not hashed: a canonical key, a surrogate key, or a prefix of canonical keys. */
export type PurgeScope =
  | { readonly kind: 'url'; readonly key: ResourceKey }
  | { readonly kind: 'tag'; readonly tag: string }
  | { readonly kind: 'prefix'; readonly prefix: string };

/** The properties of a resource that purges can match. */
export interface Purgeable extends Pick<Replica, 'provenance'>, Partial<Pick<Replica, 'requestedAt'>> {
  readonly key: ResourceKey;
  readonly key16: Key16;
  readonly site: SiteId;
  readonly tags: readonly string[];
}

/** A resource with its hashed scopes. Hashing takes some microseconds, so each replica keeps its handle. */
export interface PurgeHandle {
  readonly key: ResourceKey;
  /** The `purgedSpellings` that differ from the key, if there are any. */
  readonly spellings?: readonly string[] | undefined;
  /** Undefined if the site is not in the charter. Only purges of the URL can then be matched. */
  readonly site: SiteScopes | undefined;
  /** The key16, also of these spellings, and the hash of each tag and of each PoP that fetched the response. */
  readonly scopes: readonly string[];
  /** The same resource under the keys of `SitePeriods.aliasesOf`. */
  readonly aliases?: readonly PurgeHandle[];
  /** Set for a slice. Hard purges of its file match it. Soft purges never do: revalidating the head is enough. */
  readonly slice?: { readonly file: Key16; readonly index: number };
}

/** The implicit surrogate key of all responses that a PoP fetched. No header can contain it, because of the NUL. */
export const fetcherTag = (pop: PopId): string => `\0fetched by ${pop}`;

/** Hashes the scopes of one site with its secret. */
export class SiteScopes {
  readonly secret: Uint8Array;
  readonly site: string;
  /** The target that matches the whole site. */
  readonly all: PurgeTarget;
  readonly #fetchers = new Map<PopId, string>();

  constructor(secret: Uint8Array) {
    this.secret = secret;
    this.site = this.#hash('site', '').slice(0, 16);
    this.all = this.#target('prefix', this.prefix(''));
  }

  /** Tags are compared byte for byte, because surrogate keys have no rule for upper and lower case. */
  tag(tag: string): string {
    return this.#hash('tag', tag);
  }

  fetcher(pop: PopId): string {
    return this.#fetchers.getOrInsertComputed(pop, () => this.tag(fetcherTag(pop)));
  }

  prefix(prefix: string): string {
    return this.#hash('prefix', prefix);
  }

  url(key16: Key16): PurgeTarget {
    return this.#target('url', key16);
  }

  /** Returns `target`, followed by those that match the other spellings and readings of the path. */
  targets(scope: PurgeScope): PurgeTarget[] {
    const given = this.target(scope);
    if (scope.kind === 'tag') return [given];
    const others =
      scope.kind === 'url'
        ? purgedSpellings(scope.key).map((key) => this.target({ kind: 'url', key }))
        : purgedPrefixes(scope.prefix).map((prefix) => this.target({ kind: 'prefix', prefix }));
    return [...new Map([given, ...others].map((target) => [target.scope, target])).values()];
  }

  /** Throws `RPC_PARAMS` if the scope is empty or too long. */
  target(scope: PurgeScope): PurgeTarget {
    switch (scope.kind) {
      case 'url':
        return this.url(key16Of(scope.key, this.secret));
      case 'tag':
        if (scope.tag.length === 0 || scope.tag.length > TAGS_LENGTH_MAX)
          throw new PresageError('RPC_PARAMS', `a tag has 1 to ${TAGS_LENGTH_MAX} characters`);
        return this.#target('tag', this.tag(scope.tag));
      case 'prefix': {
        if (scope.prefix.length > MAX_PREFIX_LENGTH)
          throw new PresageError('RPC_PARAMS', `a prefix has at most ${MAX_PREFIX_LENGTH} characters`);
        const length = purgedLength(scope.prefix.length);
        return this.#target('prefix', this.prefix(scope.prefix.slice(0, length)), length);
      }
    }
  }

  #target(kind: PurgeKind, scope: string, length = 0): PurgeTarget {
    return { kind, site: this.site, scope, length };
  }

  /** A NUL separates the hash domains from each other and from `key16Of`, whose keys contain no NUL. */
  #hash(kind: string, text: string): string {
    return hmacHex(this.secret, `\0${kind}\0${text}`, 16);
  }
}

/** Hashes the scopes of a resource that is stored on `self`. */
export function handleOf(resource: Purgeable, site: SiteScopes | undefined, self: PopId): PurgeHandle {
  const tags = site ? resource.tags.map((tag) => site.tag(tag)) : [];
  const fetchers = site ? fetchersOf(resource, self).map((pop) => site.fetcher(pop)) : [];
  const { key, key16 } = resource;
  if (!site) return { key, site, scopes: [key16] };
  const slice = sliceOf(key);
  const name = slice?.file.key ?? key;
  const differing = purgedSpellings(withoutShadow(name)).filter((one) => one !== name);
  const spellings = differing.length > 0 ? differing : undefined;
  const others = [...differing.map((one) => key16Of(one, site.secret)), ...tags, ...fetchers];
  if (!slice) return { key, spellings, site, scopes: [key16, ...others] };
  const file = key16Of(name, site.secret);
  return { key, spellings, site, scopes: [key16, file, ...others], slice: { file, index: slice.index } };
}

/** Returns the scopes of the purges with a prefix of this length that match a resource, in any spelling. */
export const prefixScopes = ({ key, spellings = [], site }: PurgeHandle, length: number): string[] =>
  [key, ...spellings].flatMap((text) =>
    site && length <= text.length ? site.prefix(text.slice(0, length)) : [],
  );

/** The changes after which a cached copy of a valid replica must no longer be served. */
export interface Invalidations {
  handleOf(replica: Replica): PurgeHandle;
  /**
   * Sets the listeners, which are called during each change. Without a target, all replicas are affected. `changed` gets at
   * least the tag of a resource that was stored, deleted or outdated.
   */
  watch(purged: (target?: PurgeTarget) => void, changed: (key: string) => void): void;
}
