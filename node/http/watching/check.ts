import { createHash, hash } from 'node:crypto';
import { IndexNames, idOf, remarkOf, UNREAD, withRemark } from '../../../actors/services/indexes/names.ts';
import type { IndexVersions } from '../../../actors/services/indexes/versions.ts';
import type { CheckOutcome } from '../../../actors/services/indexes/watcher.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { coded, codeOf, PresageError } from '../../../protocol/core/errors.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import type { Publication, PublishedFile } from '../../../protocol/demand/publication.ts';
import { type IndexVersion, VALIDATOR_MAX, type Watch } from '../../../protocol/demand/watch.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { isNamedInWatch, watchIntervalOf } from '../../../protocol/sites/watching.ts';
import { readIndex } from '../formats/indexes.ts';
import { isLacking, type Listed, type Probe } from '../formats/listing.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { keyOf } from '../prefetch/reader.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { isRegistryManifest } from '../semantics/named-content.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import { chosenOf, type IsStored } from './choices.ts';
import {
  ALL_FOREIGN,
  Comparison,
  type File,
  INNER_MAX,
  isPackageList,
  NEW_MAX,
  stablePathOf,
  TOO_MANY_INDEXES,
} from './comparison.ts';
import { type ImageDeps, Images } from './images.ts';
import { IndexRequests, type RequestDeps } from './requests.ts';
import type { UnreadableIndexes, Validators } from './unreadable.ts';

/** Of a suite with more package lists, only those that clients use are read. Debian has ten architectures. */
const FEW_LISTS = 4;
/** Maximum number of sitemap indexes above a sitemap. */
const DEPTH_MAX = 4;
/** Maximum number of pages that are recognized when they move to another sitemap. */
const MOVED_MAX = 500_000;
/** Maximum number of sitemaps whose new pages wait for the other sitemaps. */
const WAITING_MAX = 32;
/** Time after which a check yields to the event loop, ms. */
const SLICE_MS = 2;
/** The `revision` of a sitemap index within another. Each check reads it, to learn which sitemaps it names. */
const NESTED = 'nested';

export interface CheckDeps extends RequestDeps, ImageDeps {
  readonly clock: Clock;
  readonly versions: IndexVersions;
  readonly unreadable: UnreadableIndexes;
  storeOf(site: Site): IsStored;
  /** Resolves when the names are on disk. */
  publish(publication: Publication): Promise<void>;
  /** Takes back files for which an index now states another hash. Resolves when that is on disk. */
  purge(site: Site, keys: readonly ResourceKey[]): Promise<void>;
}

/** One index to read. */
interface Reading {
  readonly key: ResourceKey;
  readonly inner: string;
  /** See `Publication.index`. */
  readonly family: ResourceKey;
  /** Whether the files are new if no earlier version is known. */
  readonly isNew: boolean;
  /** The number of indexes above it, and its entry in the nearest one. */
  readonly depth: number;
  readonly listed?: Listed;
}

/** The form of an index that the origin has. */
type Fetched = Pick<Reading, 'key' | 'listed'> & { readonly response: OriginResponse };

/** One comparison of a watched index, and of those that it names, with their last versions. */
export class Check {
  #newFiles = 0;
  #readingMs = 0;
  #isChanged = false;
  readonly #deps: CheckDeps;
  readonly #site: Site;
  readonly #watch: Watch;
  readonly #signal: AbortSignal;
  readonly #isUrgent: boolean;
  readonly #scheme: string;
  readonly #host: string;
  readonly #readAt: number;
  readonly #requests: IndexRequests;
  #pauseAt = 0;
  /** The inner indexes that had a version before this check, and those that it has come across. */
  readonly #stored: ReadonlySet<string>;
  readonly #named = new Set(['']);
  /** The first failure of an inner index, which must not hide the changes of the others. */
  #failure: PresageError | undefined;
  /** The first reason why some files are not prefetched. */
  #remark: string | undefined;
  /** Whether an inner index may change while the watched one stays the same. */
  #hidesChanges = false;
  /** Ids of the pages that a sitemap has had. They are not new in another one. */
  readonly #moved = new Set<number>();
  #hasLoadedKnown = false;
  /** The changed sitemaps, until it is known which of their pages have only moved. */
  readonly #waiting: (Publication & { readonly version: IndexVersion })[] = [];

  constructor(deps: CheckDeps, site: Site, watch: Watch, signal: AbortSignal, isUrgent: boolean) {
    this.#isUrgent = isUrgent;
    this.#deps = deps;
    this.#site = site;
    this.#watch = watch;
    this.#signal = signal;
    this.#scheme = watch.isHttps || site.httpsRedirect ? 'https' : 'http';
    this.#host = watch.key.slice(0, watch.key.indexOf('/'));
    this.#readAt = Math.max(Math.floor(deps.clock.now()), deps.versions.readAt(watch.key) + 1);
    this.#requests = new IndexRequests(deps, site, this.#scheme, signal);
    this.#stored = new Set(deps.versions.inners(watch.key));
  }

  async run(): Promise<CheckOutcome> {
    const failure = await this.#readWatched().then(
      () => this.#failure ?? (this.#remark ? failureOf(this.#remark) : undefined),
      coded,
    );
    return {
      requests: this.#requests.count,
      published: this.#newFiles,
      readingMs: this.#readingMs,
      isChanged: this.#isChanged,
      failure,
    };
  }

  async #readWatched(): Promise<void> {
    const { key, uploadedAt, lists } = this.#watch;
    // Treat all tags of an image as one family, because they have the same clients.
    const family = key.replace(/\/manifests\/[^/]+$/, '/tags/list') as ResourceKey;
    const reading = { key, inner: '', family, isNew: uploadedAt > 0, depth: 0 };
    const last = await this.#deps.versions.get(key, '');
    const digest =
      isRegistryManifest({ effectiveRules: effectiveRulesOfKey(this.#site, key), path: key }) &&
      (await this.#requests.digestOf(key));
    if (digest) return this.#followTag(digest, family, last);
    const revision = hash('sha256', lists.join());
    const found = await this.#read(reading, last, revision);
    if (!found) return;
    await this.#publish({ index: family, files: found.files });
    await this.#readNamed(reading, found.indexes, found.wasKnown || reading.isNew);
    await this.#finishSitemaps();
    await this.#prune();
    const validators = this.#failure || this.#hidesChanges ? [] : found.headers;
    const version = this.#versionOf('', revision, withRemark(found.names, this.#remark), validators);
    if (this.#isChanged || !isSame(last, version)) await this.#put(version);
  }

  /** The version of a tag is only its digest, because reading a manifest from the registry costs a pull. */
  async #followTag(digest: string, family: ResourceKey, last: IndexVersion | undefined): Promise<void> {
    const { key, uploadedAt } = this.#watch;
    const [before] = /sha\d+:[0-9a-f]+/.exec(last?.etag ?? '') ?? [];
    if (digest === before) return;
    const images = new Images(this.#deps, this.#site, this.#scheme, uploadedAt > (last?.readAt ?? 0));
    await this.#publish({ index: family, files: await images.newFiles(key, digest, before) });
    await this.#prune();
    await this.#put(this.#versionOf('', '', UNREAD, [['etag', `"${digest}"`]]));
  }

  /** Reads the indexes that an `outer` one names. */
  async #readNamed(outer: Reading, indexes: readonly File[], isNew: boolean): Promise<void> {
    const unmirrored: { listed: File; failure: PresageError }[] = [];
    for (const listed of indexes.filter((index) => this.#isFirstMention(index))) {
      const inner = innerOf(listed);
      // Make each package list a family, because each architecture has its own clients.
      // Its packages do not count as new when it is first read.
      const isList = isPackageList(listed);
      const family = isList
        ? ((this.#host + stablePathOf(listed, `http://${outer.key}`)) as ResourceKey)
        : outer.family;
      const last = await this.#deps.versions.get(this.#watch.key, inner);
      const reading = {
        key: listed.key,
        inner,
        family,
        isNew: isNew && !last && !isList,
        depth: outer.depth + 1,
        listed,
      };
      const failure = await this.#readInner(reading, last).then(() => undefined, coded);
      this.#signal.throwIfAborted();
      if (!failure) continue;
      if (failure.data.retryAfterMs !== undefined) throw failure;
      if (isLacking(failure.data.status) && listed.isOptional && !wasRead(last) && !this.#isUsed(listed)) {
        unmirrored.push({ listed, failure });
        continue;
      }
      const {
        code,
        message,
        data: { status },
      } = failure;
      this.#failure ??= new PresageError(code, status ? message : about(listed.key, message), {
        status,
        isInner: true,
      });
      // Record the index as unread, so that its files do not count as new once it can be read.
      if (!last && !isNew) await this.#put(this.#versionOf(inner, '', UNREAD));
    }
    if (unmirrored.length === indexes.length) this.#failure ??= unmirrored[0]?.failure;
    // Record the missing indexes as unread. They are tried again when they change, or when a client uses them.
    else
      for (const { listed } of unmirrored)
        await this.#put(this.#versionOf(innerOf(listed), revisionOf(listed) ?? '', UNREAD));
  }

  #isFirstMention(index: File): boolean {
    if (this.#named.has(innerOf(index))) return false;
    if (this.#named.size > INNER_MAX) this.#remark ??= TOO_MANY_INDEXES;
    else this.#named.add(innerOf(index));
    return this.#named.has(innerOf(index));
  }

  async #readInner(reading: Required<Reading>, last: IndexVersion | undefined): Promise<void> {
    const { key, inner, family, isNew, depth, listed } = reading;
    const stated = revisionOf(listed);
    this.#hidesChanges ||= !stated;
    if (stated && stated === last?.revision && (wasRead(last) || !this.#isUsed(listed))) {
      this.#remark ??= remarkOf(last.names);
      return;
    }
    const isSitemap = listed.series === undefined;
    if (isSitemap && isNew) await this.#loadKnown();
    const found = await this.#read(reading, last, stated ?? '');
    if (!found) return;
    const { files, indexes, headers } = found;
    const names = withRemark(found.names, found.remark);
    const isNested = isSitemap && indexes.length > 0;
    this.#hidesChanges ||= isNested;
    if (isNested && depth >= DEPTH_MAX)
      this.#remark ??= about(key, `it lies within ${DEPTH_MAX} other sitemap indexes`);
    else if (isNested) await this.#readNamed(reading, indexes, isNew || last?.revision === NESTED);
    const version = isNested
      ? this.#versionOf(inner, NESTED, names)
      : this.#versionOf(inner, stated ?? '', names, headers);
    if (isSitemap && files.length > 0) {
      this.#waiting.push({ index: family, files, version });
      const pages = this.#waiting.reduce((sum, one) => sum + one.files.length, 0);
      if (this.#waiting.length >= WAITING_MAX || pages >= NEW_MAX) await this.#finishSitemaps();
      return;
    }
    await this.#publish({ index: family, files });
    if (!isSame(last, version)) await this.#put(version);
  }

  /** Returns undefined if the index has not changed. */
  async #read(reading: Reading, last: IndexVersion | undefined, revision: string) {
    const downloaded = await this.#download(reading, last, revision);
    if (!downloaded) {
      this.#remark ??= last && remarkOf(last.names);
      return undefined;
    }
    const { earlier, comparison, headers } = downloaded;
    const { names, added, replaced, indexes } = comparison;
    const remark =
      reading.listed && comparison.remark ? about(reading.key, comparison.remark) : comparison.remark;
    this.#remark ??= remark;
    if (replaced.length > 0) await this.#deps.purge(this.#site, replaced);
    // Of an uploaded package, only the last version is new.
    const isLast = ({ key, series }: File) => !series || names.lastOf(series) === key;
    const chosen = await this.#inSteps(
      chosenOf(earlier ? added : added.filter(isLast), comparison, earlier, this.#deps.storeOf(this.#site)),
    );
    const files = chosen.map((file) => this.#published(file, comparison));
    const isSitemap = reading.listed !== undefined && reading.listed.series === undefined;
    const gone = earlier ? await this.#inSteps(names.follow(earlier, isSitemap)) : [];
    if (reading.listed?.series === undefined) this.#noteMoved(gone);
    return { files, indexes, headers, remark, names: names.pack(), wasKnown: earlier !== undefined };
  }

  /** Fetches and compares an index, unless it is unchanged or known to fail. */
  async #download(reading: Reading, last: IndexVersion | undefined, revision: string) {
    const { clock, unreadable } = this.#deps;
    const name = `${this.#watch.key} ${reading.inner}`;
    const known = this.#isUrgent
      ? undefined
      : unreadable.get(name, watchIntervalOf(this.#site, this.#watch.key));
    const failed = known?.version?.revision === revision ? known.version : undefined;
    // Repeat the known failure without a request if the outer index lists the same revision.
    if (known && (known.isResting || (failed && reading.listed && revision !== ''))) throw known.error;
    const fetched = await this.#fetch(reading, failed ?? (revision === last?.revision ? last : undefined));
    if (!fetched && known && failed) throw known.error;
    const { body, headers = [] } = fetched?.response ?? {};
    const startedAt = clock.monotonic();
    try {
      const compared = fetched && (await this.#compare(fetched, last, reading.isNew));
      unreadable.delete(name);
      return compared && { ...compared, headers };
    } catch (error) {
      const failure = coded(error);
      // Remember neither a Retry-After, which the watcher would wait for twice, nor a stop, which is not a fault.
      if (failure.data.retryAfterMs === undefined && codeOf(this.#signal.reason) !== 'CANCELLED')
        unreadable.add(name, failure, validatorsOf(revision, headers));
      throw error;
    } finally {
      body?.destroy();
      this.#readingMs += clock.monotonic() - startedAt;
    }
  }

  /** Tries the forms of an index as its clients do. */
  async #fetch(first: Reading, last: Validators | undefined): Promise<Fetched | undefined> {
    const fallbacks = (first.listed?.fallbacks ?? []).map((listed) => ({
      key: this.#keyOf(listed.url),
      listed,
    }));
    let failure: unknown;
    for (const { key, ...form } of [first, ...fallbacks])
      try {
        if (!key) continue;
        const response = await this.#requests.fetchIfChanged(key, last);
        return response && { ...form, key, response };
      } catch (error) {
        if (!isLacking(coded(error).data.status)) throw error;
        failure ??= error;
      }
    throw failure;
  }

  async #compare({ key, listed, response }: Fetched, last: IndexVersion | undefined, isNew: boolean) {
    const earlier = last && (await this.#inSteps(IndexNames.unpack(last.names)));
    const url = `${this.#scheme}://${key}`;
    const comparison = new Comparison(this.#site, url, { names: earlier, isNew, moved: this.#moved });
    for await (const files of readIndex(
      url,
      response.headers,
      verified(response, listed),
      this.#probe,
      listed?.parser,
    )) {
      for (const file of this.#withoutUnusedLists(files)) comparison.add(file);
      await this.#pause();
    }
    return { earlier, comparison };
  }

  readonly #probe: Probe = async (url) => {
    const key = this.#keyOf(url);
    return key ? this.#requests.statusOf(key) : 404;
  };

  #keyOf(url: string): ResourceKey | undefined {
    return keyOf(new URL(url), { host: this.#host, site: this.#site });
  }

  /** An apt `Release` file yields all its package lists in one batch. */
  #withoutUnusedLists(files: readonly Listed[]): readonly Listed[] {
    if (
      files.length <= FEW_LISTS ||
      !files.every(isPackageList) ||
      isNamedInWatch(this.#site, this.#watch.key)
    )
      return files;
    return files.filter((list) => this.#isUsed(list));
  }

  /** Every client of a flat repository uses its list. */
  #isUsed({ series }: Listed): boolean {
    return ['', ...this.#watch.lists].some((folder) => series === `./${folder}Packages`);
  }

  /**
   * Loads the pages that the sitemaps have, or had lately. A page may leave one in another check than it enters the next.
   * Those that no index has named so far come first, because shops rename a sitemap with each new product.
   */
  async #loadKnown(): Promise<void> {
    if (this.#hasLoadedKnown) return;
    this.#hasLoadedKnown = true;
    for (const inner of new Set([...this.#stored.difference(this.#named), ...this.#stored])) {
      if (this.#moved.size >= MOVED_MAX) return;
      const version = await this.#deps.versions.get(this.#watch.key, inner);
      const names = version && (await this.#inSteps(IndexNames.unpack(version.names)));
      this.#noteMoved(names?.ids() ?? []);
    }
  }

  #noteMoved(ids: Iterable<number>): void {
    for (const id of ids) {
      if (this.#moved.size >= MOVED_MAX) return;
      this.#moved.add(id);
    }
  }

  async #finishSitemaps(): Promise<void> {
    for (const { index, files, version } of this.#waiting.splice(0)) {
      await this.#loadKnown();
      await this.#publish({ index, files: files.filter(({ key }) => !this.#moved.has(idOf(key))) });
      await this.#put(version);
    }
  }

  /** Forgets the indexes that are no longer named. One that has failed may name them, or have their pages. */
  async #prune(): Promise<void> {
    if (!this.#failure || this.#stored.size > INNER_MAX)
      await this.#deps.versions.prune(this.#watch.key, this.#named);
  }

  async #publish(publication: Publication): Promise<void> {
    if (publication.files.length > 0) await this.#deps.publish(publication);
    this.#newFiles += publication.files.length;
  }

  #versionOf(inner: string, revision: string, names: Uint8Array, headers: Fields = []): IndexVersion {
    return { inner, readAt: this.#readAt, ...validatorsOf(revision, headers), names };
  }

  async #put(version: IndexVersion): Promise<void> {
    await this.#deps.versions.put(this.#watch.key, version);
    this.#isChanged = true;
  }

  #published(file: File, comparison: Comparison): PublishedFile {
    const { key, size, fields = [] } = file;
    return {
      key,
      size,
      hash: file.hash?.hex,
      predecessor: comparison.predecessorOf(file),
      fields: [[SCHEME_FIELD, this.#scheme], ...fields],
    };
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

const failureOf = (remark: string): PresageError =>
  new PresageError('CONTENT_UNCACHEABLE', remark, { isForeign: remark.startsWith(ALL_FOREIGN) });

/** A date without a time would hide the second change of a day. */
const revisionOf = ({ hash: stated, revision, modified }: Listed): string | undefined =>
  stated?.hex ?? revision ?? (modified?.includes('T') ? modified : undefined);

const wasRead = (version: IndexVersion | undefined): boolean =>
  !!version && Buffer.compare(version.names, UNREAD) !== 0;

/** See `IndexVersion.inner`. */
const innerOf = ({ series, key }: File): string => series ?? key;

/** Queries may contain secrets. */
const about = (index: ResourceKey, text: string): string =>
  `${index.replace(/\?.*/, '').slice(0, 150)}: ${text}`;

const validatorsOf = (revision: string, headers: Fields): Validators => ({
  etag: validatorOf(headers, 'etag'),
  lastModified: validatorOf(headers, 'last-modified'),
  revision,
});

function validatorOf(headers: Fields, name: string): string {
  const value = firstOf(headers, name) ?? '';
  return value.length <= VALIDATOR_MAX && /^[ -~]*$/.test(value) ? value : '';
}

const isSame = (a: IndexVersion | undefined, b: IndexVersion): boolean =>
  a?.etag === b.etag &&
  a.lastModified === b.lastModified &&
  a.revision === b.revision &&
  Buffer.compare(a.names, b.names) === 0;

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
