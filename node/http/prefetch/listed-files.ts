import { createHash } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { createBrotliDecompress, createUnzip } from 'node:zlib';
import type { FileOfSite } from '../../../actors/services/preload/parts.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { key16Of, type PopId } from '../../../protocol/core/ids.ts';
import { isDistress, isRefusal } from '../../../protocol/core/origin-statuses.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import {
  HEAD_BYTES,
  type Slice,
  type SlicedFile,
  sliceCount,
  sliceKey,
} from '../../../protocol/core/slices.ts';
import { isShareable } from '../../../protocol/replication/messages.ts';
import { algorithmOf } from '../../../protocol/replication/preload/preload.ts';
import { failure, type PreloadFailure } from '../../../protocol/replication/preload/progress.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import { presetOf } from '../../../protocol/sites/folders.ts';
import { needsClient } from '../../../protocol/sites/origins.ts';
import { mayBeLink } from '../../../protocol/sites/url-tokens.ts';
import type { Requester } from '../admission/quotas.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lookup, Selected } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { FillRequest, Pace, SharedRequest, Uncacheable } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import { backgroundRequest, commonFields } from '../fills/requests.ts';
import { contentOf } from '../fills/slices/proofs.ts';
import { SliceReader } from '../fills/slices/slice-reader.ts';
import { OWN_NETWORK } from '../origins/origin.ts';
import { underRules } from '../proxy/origin-request.ts';
import { codingOf, type Fields, firstOf } from '../semantics/fields.ts';
import { PROVEN_FIELD } from '../semantics/preset-limits.ts';
import { ADDRESS_FIELD } from '../semantics/request-fields.ts';
import { hasUnkeyedCoding, varyNames } from '../semantics/vary.ts';
import type { UsualScheme } from './usual-scheme.ts';
import { OF_BROWSERS, OF_CLIENTS } from './viewers.ts';
import { wholeBody } from './whole-body.ts';

/** The codings that `commonFields` accepts. */
const DECODERS = new Map([
  ['gzip', createUnzip],
  ['br', createBrotliDecompress],
]);

/** The types for which browsers send an Accept of their own. */
const NEGOTIATED_TYPES = /^(?:text\/(?:html|css)|image\/)/i;

/** The SHA-256 of a file, and its hash by the algorithm of the list. */
export interface Hashes {
  readonly sha256: string;
  readonly listed: string;
}

export interface Fetching {
  readonly pace: Pace;
  readonly askPeers: boolean;
  /** The same for a head and its slices; see `downloader`. */
  readonly requester: Requester;
  /** See `FillDetails.parent`. */
  readonly parent?: PopId;
}

/** Returns a requester that owns its response, as a client does: it stays open for the slices until `signal` aborts. */
export const downloader = (signal: AbortSignal): Requester => ({
  network: OWN_NETWORK,
  hasQuotas: false,
  signal,
});

export const slicesOf = ({ file }: StoredResponse): Slice[] =>
  file ? Array.from({ length: sliceCount(file) }, (_, index) => ({ file, index })) : [];

/** Finds, fetches and hashes the files that an operator has listed. */
export class ListedFiles {
  readonly #context: EdgeContext;
  readonly #lookup: Lookup;
  readonly #fills: Fills;
  readonly #scheme: UsualScheme;

  constructor(context: EdgeContext, deps: { lookup: Lookup; fills: Fills; scheme: UsualScheme }) {
    this.#context = context;
    this.#lookup = deps.lookup;
    this.#fills = deps.fills;
    this.#scheme = deps.scheme;
  }

  /** See `UsualScheme.isHttps`. */
  isHttps(site: FileOfSite['site'], stated: string | undefined): boolean {
    return this.#scheme.isHttps(site, stated);
  }

  /** Returns why the rules of its site keep a file out of the store, if they do. */
  forbids(file: FileOfSite): PreloadFailure | undefined {
    if (isNeverCached(file.site, file.key))
      return failure('uncacheable', 'a rule answers or passes on this URL');
    const { settings } = this.#requestFor(file).resolved.effectiveRules;
    return needsClient(settings)
      ? failure('uncacheable', "the origin needs a client's credentials")
      : undefined;
  }

  /** Returns why the clients of a file would not get the response with these `headers`, if they would not. */
  missedBy(file: FileOfSite, headers: Fields): PreloadFailure | undefined {
    const { resolved, lines } = this.#requestFor(file);
    if (hasUnkeyedCoding(headers, lines) && !DECODERS.has(codingOf(headers)))
      return failure(
        'uncacheable',
        `its Content-Encoding is "${codingOf(headers)}", which no client has asked for`,
      );
    const { requestHeaders = {} } = resolved.effectiveRules.settings;
    const isForBrowsers = file.accept === undefined && file.acceptEncoding === undefined;
    const isNegotiated = NEGOTIATED_TYPES.test(firstOf(headers, 'content-type') ?? '');
    const differs = (name: string) =>
      OF_CLIENTS.test(name) || (isForBrowsers && (name === 'accept' ? isNegotiated : OF_BROWSERS.test(name)));
    const name = [...varyNames(headers)].find(
      (name) => differs(name) && !Object.hasOwn(requestHeaders, name),
    );
    if (name === undefined) return undefined;
    return failure(
      'uncacheable',
      `clients would miss it, because it varies by ${name}; if it is the same for all, set that header in \`requestHeaders\` of a rule`,
    );
  }

  /** Returns the stored response, which is only the head if the file is sliced. One that only some clients may have is `foreign`. */
  async find(file: FileOfSite): Promise<Selected | undefined> {
    const { resolved, lines } = this.#requestFor(file);
    const { index } = this.#context.deps;
    const stored = this.#lookup.select(resolved, lines, await index.load(resolved.key16))?.stored;
    if (!stored) return undefined;
    const validity = index.validity(stored.replica);
    return { stored, validity: validity === 'valid' && stored.lagFor(lines) > 0 ? 'foreign' : validity };
  }

  /** Returns a slice that is stored and trusted. */
  async findSlice({ site }: Pick<FileOfSite, 'site'>, slice: Slice): Promise<Replica | undefined> {
    const { index } = this.#context.deps;
    const replicas = await index.load(key16Of(sliceKey(slice), site.secret));
    return replicas.find(
      (replica) =>
        index.validity(replica) !== 'gone' && index.isTrusted(replica) && !index.isSetAside(replica),
    );
  }

  /** Fetches a file or its head, or revalidates `held`. Returns why the response is useless. Throws if the origin fails. */
  async fetch(
    file: FileOfSite,
    held: StoredResponse | undefined,
    how: Fetching,
  ): Promise<PreloadFailure | undefined> {
    await this.#context.repeated.learn(file.site, file.key);
    const { fill, leader } = this.#fills.join(this.#fillFor(file, how, held));
    const outcome = await fill.outcome;
    if (outcome.kind === 'failed') throw outcome.error;
    if (outcome.kind === 'uncacheable') {
      if (!leader) return failure('unavailable', 'the response to a client could not be stored');
      outcome.response.body.destroy();
      return this.#refusalOf(file, outcome.response.status, outcome.why);
    }
    if (outcome.kind === 'streaming') outcome.body.hurry();
    return (await fill.done)
      ? undefined
      : failure('unavailable', 'the response broke off, or was not stored');
  }

  /** Yields the slices of a file, and fetches those that are missing. Throws if one cannot be stored. */
  fetchSlices(file: FileOfSite, sliced: SlicedFile, how: Fetching): AsyncIterable<Replica> {
    return new SliceReader(this.#context, this.#fills, sliced, this.#fillFor(file, how)).copy(sliced.size);
  }

  /**
   * Hashes a stored file as a client would save it: without its content coding, unless the coded bytes have the hash in
   * the list. Many servers label a `.tar.gz` as a coded `.tar`. Throws if the store fails.
   */
  async hash(
    file: Pick<FileOfSite, 'hash'>,
    stored: StoredResponse,
    slices: readonly Replica[],
  ): Promise<Hashes> {
    const { content, size } = stored.replica;
    const algorithm = file.hash === undefined ? 'sha256' : algorithmOf(file.hash);
    const read = () => this.#read(stored, slices);
    // Skip hashing a blob of one chunk, whose name in the store is its SHA-256.
    const isNamed = !stored.file && size <= CHUNK_BYTES && algorithm === 'sha256';
    const coded = isNamed ? { sha256: content, listed: content } : await hashesOf(read(), algorithm);
    const decoder = DECODERS.get(codingOf(stored.headers));
    if (!decoder || coded.listed === file.hash) return coded;
    return pipeline(read(), decoder(), (decoded) => hashesOf(decoded, algorithm)).catch((error: unknown) => {
      // Rethrow errors of the store. After one of the decoder, use the hashes of the coded bytes.
      if (error instanceof PresageError) throw error;
      return coded;
    });
  }

  /** Lets clients and twins rely on the hash that `hash` has returned for a sliced file. */
  async recordProof(
    site: FileOfSite['site'],
    { file, replica }: StoredResponse,
    slices: readonly Replica[],
    hex: string,
  ): Promise<void> {
    if (file?.coding !== 'identity') return;
    const start = await buffer(this.#context.read(replica, 0, HEAD_BYTES));
    this.#fills.slicer.proofs.record(site.id, hex, file, [start, ...slices].map(contentOf));
  }

  /** Gives a new file the whole lifetime of its preset, if it is stored completely and has the hash of its index. */
  async prove(site: FileOfSite['site'], hash: string, stored: StoredResponse): Promise<void> {
    if (!stored.isUnsettled) return;
    const wanted = slicesOf(stored);
    const found = await Promise.all(wanted.map((slice) => this.findSlice({ site }, slice)));
    const slices = found.filter((slice) => slice !== undefined);
    if (slices.length === wanted.length && (await this.hash({ hash }, stored, slices)).listed === hash)
      await this.proven(site, stored);
  }

  /** Notes that a response has had the hash of its list, if its lifetime depends on that. Returns it as it is stored then. */
  async proven(site: FileOfSite['site'], stored: StoredResponse): Promise<StoredResponse> {
    const { index } = this.#context.deps;
    const { replica } = stored;
    const { key, key16, configHash, requestedAt, receivedAt } = replica;
    // An update also advances the purge fence, so it needs a replica that no purge has touched.
    if (!stored.isUnsettled || index.validity(replica) !== 'valid') return stored;
    const ticket = index.begin(key, key16, site.id, configHash);
    const noted = await index.refresh(ticket, replica, [[PROVEN_FIELD, '?1']], requestedAt, receivedAt);
    return noted ? this.#context.stored(noted, site) : stored;
  }

  async *#read({ replica, file }: StoredResponse, slices: readonly Replica[]): AsyncGenerator<Uint8Array> {
    yield* this.#context.read(replica, 0, file ? HEAD_BYTES : replica.size);
    for (const slice of slices) yield* this.#context.read(slice);
  }

  /** Asks the origin for the size of a file, and whether it can be stored. Throws if the origin fails. */
  async probe(
    file: FileOfSite,
    signal: AbortSignal,
  ): Promise<{
    status: number;
    size?: number | undefined;
    headers?: Fields;
    failure?: PreloadFailure | undefined;
  }> {
    const request = this.#requestFor(file);
    const send = () =>
      this.#context.deps.origin.fetch({
        ...underRules(request.resolved, request.path, request.headers),
        method: 'HEAD',
        network: OWN_NETWORK,
        isDispensable: true,
        signal,
      });
    const response = await this.#context.background
      .of(request.resolved)
      .fetch({ priority: 'soon', signal }, send);
    response.body.resume();
    const { status, length, receivedAt } = response;
    // Take only 404 and 410 for a missing file, because many servers refuse only HEAD, or leave out fields.
    if (status === 404 || status === 410)
      return { status, size: 0, failure: this.#refusalOf(file, status, 'status') };
    if (status !== 200) return { status };
    const why = this.#context.cachePolicyOf(request.resolved, response, receivedAt).refusal;
    return {
      status,
      size: length,
      headers: response.headers,
      failure: why ? this.#refusalOf(file, status, why) : this.missedBy(file, response.headers),
    };
  }

  /** Yields the first `bytes` of a file from the origin, without storing them. Throws if the origin fails. */
  async *sample(file: FileOfSite, bytes: number, signal: AbortSignal): AsyncGenerator<Buffer> {
    const { resolved, path, headers } = this.#requestFor(file);
    const { status, body } = await this.#context.deps.origin.fetch({
      ...underRules(resolved, path, [...headers, ['range', `bytes=0-${bytes - 1}`]]),
      method: 'GET',
      network: OWN_NETWORK,
      isDispensable: true,
      signal,
    });
    try {
      if (status === 200 || status === 206) yield* body;
    } finally {
      body.destroy();
    }
  }

  /** Returns the current content of an index from the origin, and stores it if it can. Throws unless that is a success. */
  async open(
    file: FileOfSite,
  ): Promise<{ headers: Fields; body: AsyncIterable<Uint8Array>; isStored: boolean }> {
    const held = (await this.find(file))?.stored;
    const done = new AbortController();
    const request = fillFor(
      'index',
      { ...this.#requestFor(file), requester: downloader(done.signal) },
      { source: 'plan' },
    );
    try {
      return await this.#open(file, request, held, () => done.abort());
    } catch (error) {
      done.abort();
      throw error;
    }
  }

  async #open(
    file: FileOfSite,
    request: FillRequest,
    held: StoredResponse | undefined,
    leave: () => void,
  ): ReturnType<ListedFiles['open']> {
    const { fill } = this.#fills.join({ ...request, stored: held?.status === 200 ? held : undefined });
    const outcome = await fill.outcome;
    if (outcome.kind === 'failed') throw outcome.error;
    if (outcome.kind === 'uncacheable') {
      const { status, headers, body } = outcome.response;
      if (status === 200) return { headers, body, isStored: false };
      body.destroy();
      throw unreadable(status);
    }
    if (outcome.kind === 'streaming') outcome.body.hurry();
    const replica = await fill.done;
    if (!replica) throw new PresageError('ORIGIN_UNREACHABLE', 'the response broke off, or was not stored');
    const stored = this.#context.stored(replica, file.site);
    if (stored.status !== 200) throw unreadable(stored.status);
    const [context, fills] = [this.#context, this.#fills];
    async function* body(): AsyncGenerator<Uint8Array> {
      try {
        yield* wholeBody(context, fills, request, stored);
      } finally {
        leave();
        // A file that is no index is left after its head. The rest will come from its fetcher.
        const own = stored.file && fills.slicer.downloads.ownedBy(request.requester, stored.file);
        if (own && !own.attendance) void own.giveWay();
      }
    }
    return {
      headers: stored.headers,
      body: body(),
      isStored: !stored.isParticular && isShareable(stored.headers),
    };
  }

  /** Like `failureOf`, and names the remedy if a preset or the outsider in the request may be the cause. */
  #refusalOf(file: FileOfSite, status: number, why: Uncacheable): PreloadFailure {
    const plain = failureOf(status, why);
    const { resolved, headers } = this.#requestFor(file);
    const preset = presetOf(file.site, resolved.effectiveRules.settings);
    if (preset === undefined) return plain;
    if (why === 'freshness' && mayBeLink(file.key, preset))
      return failure(
        plain.reason,
        'its URL may be a link that ends; if it is not, give its path a `lifetime`',
      );
    if (!isRefusal(status) || isDistress(status)) return plain;
    const [agent, address = 'this PoP'] = ['user-agent', ADDRESS_FIELD].map((name) => firstOf(headers, name));
    const remedy = 'if all clients may have the file, let the origin admit that, or set `ownAddress`';
    return failure(
      plain.reason,
      `${plain.detail} for the User-Agent "${agent ?? ''}" at ${address}; ${remedy}`,
    );
  }

  #fillFor(
    file: FileOfSite,
    { pace, askPeers, requester, parent }: Fetching,
    stored?: StoredResponse,
  ): FillRequest {
    const details = { stored, source: 'plan', replication: { pace }, skipsPeers: !askPeers, parent } as const;
    // Of a file that may have a twin here, only the head is requested.
    const isSliced =
      file.hash !== undefined && this.#fills.slicer.proofs.of(file.site.id, file.hash) !== undefined;
    return fillFor('release', { ...this.#requestFor(file), requester }, { ...details, isSliced });
  }

  #requestFor({ site, key, isHttps, accept, acceptEncoding }: FileOfSite): SharedRequest {
    const isForBrowsers = accept === undefined && acceptEncoding === undefined;
    const repeated = isForBrowsers ? this.#context.repeated.fieldsFor(site, key) : [];
    const fields = new Map([...repeated, ...commonFields(isHttps)]);
    if (accept !== undefined) fields.set('accept', accept);
    if (acceptEncoding !== undefined) fields.set('accept-encoding', acceptEncoding);
    return backgroundRequest(this.#context.options, site, { key }, [...fields], { isNamed: true });
  }
}

const unreadable = (status: number) =>
  new PresageError('INPUT_UNREADABLE', `the origin responds with status ${status}`, { status });

async function hashesOf(pieces: AsyncIterable<Uint8Array>, algorithm: string): Promise<Hashes> {
  const own = createHash('sha256');
  const other = algorithm === 'sha256' ? undefined : createHash(algorithm);
  for await (const piece of pieces) {
    own.update(piece);
    other?.update(piece);
  }
  const sha256 = own.digest('hex');
  return { sha256, listed: other?.digest('hex') ?? sha256 };
}

/** Explains a response that was not stored, or that is not the file. */
export function failureOf(status: number, why: Uncacheable): PreloadFailure {
  if (status === 404 || status === 410) return failure('not-found', `status ${status}`);
  if (isDistress(status)) return failure('unavailable', `status ${status}`);
  if (status !== 200 && status !== 206) return failure('status', `status ${status}`);
  if (why === 'overload') return failure('unavailable', 'the disk is too slow');
  if (why === 'size') return failure('too-large');
  return failure('uncacheable', why === 'freshness' ? 'it has no lifetime' : why);
}
