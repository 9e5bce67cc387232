import { createHash, hash } from 'node:crypto';
import { Names } from '../../../actors/indexes/names.ts';
import type { IndexVersions } from '../../../actors/indexes/versions.ts';
import type { CheckOutcome } from '../../../actors/indexes/watcher.ts';
import type { Site } from '../../../protocol/charter/charter.ts';
import type { Publication, PublishedFile } from '../../../protocol/demand/publication.ts';
import { type IndexVersion, VALIDATOR_MAX, type Watch } from '../../../protocol/demand/watch.ts';
import { coded, PresageError } from '../../../protocol/errors.ts';
import { key16Of, type ResourceKey } from '../../../protocol/ids.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { sleep } from '../../../protocol/ports/waiting.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { isExcepted, isNamedInWatch, pathOf } from '../../../protocol/sites/watching.ts';
import { keyOf } from '../ahead/reader.ts';
import { backgroundRequest } from '../fills/requests.ts';
import { acceptOfIndex, readIndex } from '../formats/indexes.ts';
import { hashOf, type Listed, MANIFEST_TYPES } from '../formats/listing.ts';
import { discard } from '../origins/bodies.ts';
import type { OriginClient, OriginResponse } from '../origins/origin.ts';
import { underRules } from '../proxy/origin-request.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { isManifest, namedHashOf } from '../semantics/named-content.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';

/** Maximum number of indexes that are read for one that names them. */
const INNER_MAX = 1_024;
/** Of a suite with more package lists, only those that clients use are read. Debian has ten architectures. */
const FEW_LISTS = 4;
/** Maximum number of new files in one version of an index. The first ones count, because feeds begin with the newest. */
const NEW_MAX = 20_000;
/** Time after which a check yields to the event loop, ms. */
const SLICE_MS = 2;

export interface CheckDeps {
  readonly clock: Clock;
  readonly origin: OriginClient;
  /** This PoP's entry in Via. */
  readonly via: string;
  readonly versions: IndexVersions;
  /** Resolves when the names are on disk. */
  publish(publication: Publication): Promise<void>;
}

/** A file of the site that an index lists. */
type File = Listed & { readonly key: ResourceKey };

/** One index to read. */
interface Reading {
  readonly key: ResourceKey;
  readonly inner: string;
  /** See `Publication.index`. */
  readonly family: ResourceKey;
  /** Whether the files are new if no earlier version is known. */
  readonly isNew: boolean;
  /** The entry in the outer index. */
  readonly listed?: Listed;
}

/**
 * One comparison of a watched index with its last version. It asks the origin itself: an index that cannot be stored
 * can still be watched, and no client gets a response that was fetched for a check.
 */
export class Check {
  #requests = 0;
  #newFiles = 0;
  #isChanged = false;
  readonly #deps: CheckDeps;
  readonly #site: Site;
  readonly #watch: Watch;
  readonly #signal: AbortSignal;
  readonly #scheme: string;
  readonly #readAt: number;
  #pauseAt = 0;

  constructor(deps: CheckDeps, site: Site, watch: Watch, signal: AbortSignal) {
    this.#deps = deps;
    this.#site = site;
    this.#watch = watch;
    this.#signal = signal;
    this.#scheme = watch.isHttps || site.httpsRedirect ? 'https' : 'http';
    this.#readAt = Math.max(Math.floor(deps.clock.now()), deps.versions.readAt(watch.key) + 1);
  }

  async run(): Promise<CheckOutcome> {
    const { key, uploadedAt } = this.#watch;
    // All tags of an image have the same clients.
    const family = key.replace(/\/manifests\/[^/]+$/, '/tags/list') as ResourceKey;
    const reading = this.#read({ key, inner: '', family, isNew: uploadedAt > 0 });
    const failure = await reading.then(() => undefined, coded);
    return { requests: this.#requests, published: this.#newFiles, isChanged: this.#isChanged, failure };
  }

  async #read(reading: Reading): Promise<void> {
    const { versions, publish } = this.#deps;
    const { key, inner, family, listed } = reading;
    const last = await versions.get(this.#watch.key, inner);
    const stated = listed && revisionOf(listed);
    if (stated && stated === last?.revision) return;
    const revision = listed ? (stated ?? '') : hash('sha256', this.#watch.lists.join());
    const response = await this.#fetchIfChanged(key, revision === last?.revision ? last : undefined);
    if (!response) return;
    const { earlier, names, added, indexes } = await this.#compare(reading, response, last).finally(() =>
      response.body.destroy(),
    );
    // Of an uploaded package, only the last version is new.
    const isLast = ({ key, series }: File) => !series || names.lastOf(series) === key;
    const files = (earlier ? added : added.filter(isLast)).map((file) => this.#published(file, earlier));
    if (files.length > 0) await publish({ index: family, files });
    this.#newFiles += files.length;
    // An index that is being rebuilt may be nearly empty for a while. Its files are not new when they return.
    if (earlier && names.size < earlier.size / 2) names.keep(earlier);
    const failure = await this.#readInner(reading, indexes, earlier !== undefined || reading.isNew);
    const isSettled = !failure && indexes.every(revisionOf);
    const validator = (name: string) => (isSettled ? validatorOf(response.headers, name) : '');
    const version = {
      inner,
      readAt: this.#readAt,
      etag: validator('etag'),
      lastModified: validator('last-modified'),
      revision,
      names: names.pack(),
    };
    if (!last || !isSame(last, version) || (inner === '' && this.#isChanged)) {
      await versions.put(this.#watch.key, version);
      this.#isChanged = true;
    }
    if (failure) throw failure;
  }

  async #compare({ key, isNew, listed }: Reading, response: OriginResponse, last: IndexVersion | undefined) {
    const earlier = last && (await this.#inSteps(Names.unpack(last.names)));
    const host = key.slice(0, key.indexOf('/'));
    const url = `${this.#scheme}://${key}`;
    const names = new Names();
    const added: File[] = [];
    const indexes: File[] = [];
    const add = (file: Listed) => {
      const own = keyOf(new URL(file.url), { host, site: this.#site });
      if (!own || names.has(own) || isNeverCached(this.#site, own)) return;
      if (file.isIndex) {
        const path = stablePathOf(file, url);
        // Manifests are excepted by their digests only so that they are not watched on their own.
        if (listed || indexes.length >= INNER_MAX || (!isManifest(path) && isExcepted(this.#site, path)))
          return;
        indexes.push({ ...file, key: own });
        // A copy of any other index would soon be outdated.
        if (!namedHashOf(own)) return;
      }
      names.add(own, file.series?.replace(/\s/g, ' ').slice(0, 256));
      if ((earlier ? !earlier.has(own) : isNew) && added.length < NEW_MAX) added.push({ ...file, key: own });
    };
    if (!listed) for (const file of manifestItself(url, response)) add(file);
    for await (const files of readIndex(url, response.headers, verified(response, listed))) {
      for (const file of this.#withoutUnusedLists(files)) add(file);
      await this.#pause();
    }
    return { earlier, names, added, indexes };
  }

  /** An apt `Release` file yields all its package lists in one batch. */
  #withoutUnusedLists(files: readonly Listed[]): readonly Listed[] {
    const { key, lists } = this.#watch;
    if (files.length <= FEW_LISTS || !files.every(isPackageList) || isNamedInWatch(this.#site, key))
      return files;
    return files.filter(({ series }) => lists.some((folder) => series === `./${folder}Packages`));
  }

  /** Returns the first failure. One index that is missing must not hide the changes of the others. */
  async #readInner(outer: Reading, indexes: readonly File[], isNew: boolean): Promise<unknown> {
    if (outer.listed) return undefined;
    const { key: root } = this.#watch;
    const stored = new Set(this.#deps.versions.since(root, 0));
    const known = new Set(['']);
    let failure: unknown;
    for (const listed of indexes) {
      const { key, series } = listed;
      const inner = series ?? key;
      const host = root.slice(0, root.indexOf('/'));
      // Each architecture has clients of its own, and its packages are not new when the first one comes.
      const isList = isPackageList(listed);
      const family = isList ? ((host + stablePathOf(listed, `http://${root}`)) as ResourceKey) : outer.family;
      known.add(inner);
      const isAbsent = !stored.has(inner);
      await this.#read({ key, inner, family, isNew: isNew && isAbsent && !isList, listed }).catch(
        (error: unknown) => {
          failure ??= error;
          return isAbsent && !isNew ? this.#markUnread(inner) : undefined;
        },
      );
      this.#signal.throwIfAborted();
    }
    await this.#deps.versions.prune(root, known);
    return failure;
  }

  /** Stores a version without names for an index that could not be read, so that its files are not new when it can. */
  async #markUnread(inner: string): Promise<void> {
    const unread = { inner, readAt: this.#readAt, etag: '', lastModified: '', revision: '', names: UNREAD };
    await this.#deps.versions.put(this.#watch.key, unread);
  }

  #published({ key, size, series, fields = [] }: File, earlier: Names | undefined): PublishedFile {
    return {
      key,
      size,
      predecessor: earlier?.lastOf(series),
      fields: [[SCHEME_FIELD, this.#scheme], ...fields],
    };
  }

  async #fetchIfChanged(
    key: ResourceKey,
    last: IndexVersion | undefined,
  ): Promise<OriginResponse | undefined> {
    const { etag = '', lastModified = '' } = last ?? {};
    const conditions = (
      [
        ['if-none-match', etag],
        ['if-modified-since', lastModified],
      ] as const
    ).filter(([, value]) => value !== '');
    // Registries count each GET of a manifest against their limit of pulls.
    if (etag && isManifest(key)) {
      const head = await this.#fetch('HEAD', key, []);
      discard(head);
      if (head.status === 200 && firstOf(head.headers, 'etag') === etag) return undefined;
    }
    const response = await this.#fetch('GET', key, conditions);
    const { status } = response;
    if (status === 200) return response;
    discard(response);
    if (status === 304 && conditions.length > 0) return undefined;
    const code = status >= 500 || status === 429 ? 'ORIGIN_UNREACHABLE' : 'CONTENT_UNCACHEABLE';
    throw new PresageError(code, `the origin responded to ${key} with status ${status}`);
  }

  #fetch(method: string, key: ResourceKey, conditions: Fields): PromiseLike<OriginResponse> {
    const { origin, via } = this.#deps;
    const site = this.#site;
    const { resolved, path, headers } = backgroundRequest(
      via,
      site,
      { key, key16: key16Of(key, site.secret) },
      [
        [SCHEME_FIELD, this.#scheme],
        ['accept', acceptOfIndex(pathOf(key))],
        ['accept-encoding', namedHashOf(key) || /\/Packages[.\w]*$/.test(key) ? 'identity' : 'gzip'],
        // The origin may have a cache of its own.
        ['cache-control', 'max-age=0'],
      ],
    );
    this.#requests += 1;
    const request = underRules(resolved, path, [...headers, ...conditions]);
    // As for a fill, the origin gets the credentials of this PoP.
    return origin.fetch({ ...request, method, fills: 'resource', isDispensable: true, signal: this.#signal });
  }

  async #inSteps<T>(steps: Generator<void, T>): Promise<T> {
    for (let step = steps.next(); ; step = steps.next()) {
      if (step.done) return step.value;
      await this.#pause();
    }
  }

  /** Leaves at least half of the time to clients. */
  async #pause(): Promise<void> {
    const { clock } = this.#deps;
    if (clock.monotonic() < this.#pauseAt) return;
    await sleep(clock, SLICE_MS);
    this.#signal.throwIfAborted();
    this.#pauseAt = clock.monotonic() + SLICE_MS;
  }
}

/** Names that cannot be unpacked. */
const UNREAD = Uint8Array.of(0, 0, 0, 0);

/** A date without a time would hide the second change of a day. */
const revisionOf = ({ hash: stated, modified }: Listed): string | undefined =>
  stated?.hex ?? (modified?.includes('T') ? modified : undefined);

const isPackageList = ({ isIndex, series }: Listed): boolean => !!isIndex && !!series?.endsWith('/Packages');

/** Returns the path of an inner index that does not change with its content. */
const stablePathOf = (file: Listed, outer: string): string =>
  new URL(isPackageList(file) ? (file.series ?? '') : file.url, outer).pathname;

function validatorOf(headers: Fields, name: string): string {
  const value = firstOf(headers, name) ?? '';
  return value.length <= VALIDATOR_MAX && /^[ -~]*$/.test(value) ? value : '';
}

const isSame = (a: IndexVersion, b: IndexVersion): boolean =>
  a.etag === b.etag &&
  a.lastModified === b.lastModified &&
  a.revision === b.revision &&
  Buffer.compare(a.names, b.names) === 0;

/** Docker resolves a tag, and then requests the manifest by its digest. */
function manifestItself(url: string, { headers }: OriginResponse): Listed[] {
  const [algorithm = '', hex] = firstOf(headers, 'docker-content-digest')?.split(':') ?? [];
  const digest = isManifest(url) && hashOf(algorithm, hex);
  if (!digest) return [];
  const fields: Fields = [
    ['accept', MANIFEST_TYPES],
    ['accept-encoding', 'gzip'],
  ];
  return [{ url: url.replace(/[^/]+$/, `${algorithm}:${digest.hex}`), series: 'manifest', fields }];
}

/** While a mirror is being updated, an index may differ from the one that the outer index names. */
async function* verified({ body }: OriginResponse, listed: Listed | undefined): AsyncGenerator<Uint8Array> {
  const digest = listed?.hash && createHash(listed.hash.algorithm);
  // The last piece is held back, because a decoder may finish without asking for more.
  let last: Uint8Array = new Uint8Array();
  for await (const piece of body as AsyncIterable<Buffer>) {
    digest?.update(piece);
    if (last.length > 0) yield last;
    last = piece;
  }
  if (digest && digest.digest('hex') !== listed.hash?.hex)
    throw new PresageError('ORIGIN_PROTOCOL', `${listed.url} does not have the hash that its index states`);
  yield last;
}
