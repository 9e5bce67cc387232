import type { ReplicationOptions } from '../../../actors/supervision/parts.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import { type Key16, key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { sizeClassOf } from '../../../protocol/core/math/size-class.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { isSizeOfHead, type SlicedFile, sliceOf } from '../../../protocol/core/slices.ts';
import { isNeverCached } from '../../../protocol/sites/actions.ts';
import type { Resolved } from '../admission/request.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lookup } from '../cache/lookup.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import type { SharedRequest } from '../fills/fill.ts';
import { fillFor } from '../fills/fill-request.ts';
import type { Fills } from '../fills/fills.ts';
import {
  backgroundRequest,
  commonFields,
  fieldsSelecting,
  type Occasion,
  repeatedRequest,
} from '../fills/requests.ts';
import { SliceReader } from '../fills/slices/slice-reader.ts';
import type { Fields } from '../semantics/fields.ts';
import { namesText } from '../semantics/offered-codings.ts';
import { SCHEME_FIELD } from '../semantics/vary.ts';
import type { Prefetcher } from './prefetcher.ts';
import type { Refresher } from './refresher.ts';
import type { UsualScheme } from './usual-scheme.ts';

/** Maximum time for which the replication of a slice waits for a fill of its head, real ms. */
const RESPONSE_MS = 1_000;
/** Number of announced files whose last failure is remembered. */
const FAILURES_MAX = 16_384;

type Selection = Pick<ReplicationOptions, 'clientHeaders' | 'fields' | 'isAnnounced' | 'isHttps' | 'variant'>;

export const answered = (status: number): string => `the origin responds with ${status}`;

export interface ReplicaFillsDeps {
  readonly lookup: Lookup;
  readonly fills: Fills;
  readonly prefetcher: Prefetcher;
  readonly refresher: Refresher;
  readonly scheme: UsualScheme;
  readonly files: { prove(site: Site, hash: string, stored: StoredResponse): Promise<void> };
}

/** Fetches into the store what no client of this PoP has requested. */
export class ReplicaFills {
  readonly #context: EdgeContext;
  readonly #deps: ReplicaFillsDeps;
  readonly #failures = new BoundedMap<Key16, string>(FAILURES_MAX);

  constructor(context: EdgeContext, deps: ReplicaFillsDeps) {
    this.#context = context;
    this.#deps = deps;
  }

  /**
   * Fetches a resource from other PoPs or the origin, collapsed with client requests for it. Returns `undefined` unless
   * the response can be reused. Throws if the origin fails.
   */
  async copy(
    site: Site,
    name: Pick<Resolved, 'key' | 'key16'>,
    options: ReplicationOptions,
  ): Promise<Replica | undefined> {
    if (!options.isAnnounced) return this.#copy(site, name, options);
    let status: number | undefined;
    const responded: ReplicationOptions['responded'] = (reply) => {
      status = reply.status;
      options.responded?.(reply);
    };
    const failed = (otherwise: string) =>
      this.#failures.set(
        name.key16,
        status === undefined || status < 300 || status === 304 ? otherwise : answered(status),
      );
    try {
      const replica = await this.#copy(site, name, { ...options, responded });
      if (replica) this.#failures.delete(name.key16);
      else failed('not storable');
      return replica;
    } catch (error) {
      failed(`replication failed with ${codeOf(error)}`);
      throw error;
    }
  }

  /** Returns why the last attempt has stored nothing of an announced file. */
  failureOf(key16: Key16): string | undefined {
    return this.#failures.get(key16);
  }

  /** Returns the request with which `copy` fetches a resource. */
  requestFor(site: Site, name: Pick<Resolved, 'key' | 'key16'>, options: Selection): SharedRequest {
    const { prefetcher, refresher, scheme } = this.#deps;
    const { isAnnounced: isNamed = false } = options;
    const stated = isNamed ? refresher.announced.schemesOf(name.key16) : [];
    const { isHttps = scheme.forAnnounced(site, stated)[0] === true } = options;
    const usual = options.variant ? [] : prefetcher.variants.fieldsFor(name.key);
    const ofClients = this.#context.repeated.fieldsForReplication(
      site,
      name.key,
      isHttps,
      options.clientHeaders,
    );
    const fields = this.#selecting(name.key, isHttps, ofClients, usual ?? [], options);
    return backgroundRequest(this.#context.options, site, name, fields, { isNamed });
  }

  async #copy(
    site: Site,
    name: Pick<Resolved, 'key' | 'key16'>,
    options: ReplicationOptions,
  ): Promise<Replica | undefined> {
    const { purpose = 'copy', source, bytes = 0, isAnnounced = false } = options;
    const { lookup, fills, prefetcher, refresher } = this.#deps;
    const { deps, repeated } = this.#context;
    if (!isAnnounced && !this.#context.options.makesBackgroundRequests) return undefined;
    if (isNeverCached(site, name.key)) return undefined;
    const details = { source, replication: options };
    const learning = options.clientHeaders === undefined && repeated.learn(site, name.key);
    // Replication from a peer should not wait for headers that only the origin needs.
    if (learning && !deps.cluster?.peers.isHeld?.(name.key16)) await learning;
    const readerOf = async (file: SlicedFile) => {
      const outgoing = await this.#requestForSlices(site, file, { isNamed: isAnnounced });
      // Fetch the slices as a plain copy: a client that is about to request a file needs only its head at once.
      const ofSlices = purpose === 'warming' || purpose === 'sequence' ? purpose : 'copy';
      return outgoing && new SliceReader(this.#context, fills, file, fillFor(ofSlices, outgoing, details));
    };
    const slice = sliceOf(name.key);
    // Skip slices of an old version, whose demand outlasts it. The origin would answer each with the whole new file.
    if (fills.slicer.isRetired(slice?.file)) return undefined;
    if (slice) return (await readerOf(slice.file))?.store(slice.index);
    const isForClients = !options.variant && !prefetcher.variants.fieldsFor(name.key);
    if (!isAnnounced && (isForClients || fills.cacheability.isFutile(name))) return undefined;
    const replicas = await deps.index.load(name.key16);
    const outgoing = this.requestFor(site, name, options);
    const held = lookup.select(outgoing.resolved, outgoing.lines, replicas);
    // Skip the fill if a client or child has fetched the response meanwhile.
    // Use the index's validity, because only a client's request confirms an unconfirmed response.
    const isFresh =
      held &&
      deps.index.validity(held.stored.replica) === 'valid' &&
      held.stored.fresh(deps.demand.now()) &&
      // An announced file may have been published since its 404, however long that is fresh.
      (!isAnnounced || held.stored.status === 200);
    // After a soft purge, revalidation avoids downloading the body again.
    const request = fillFor(purpose, outgoing, {
      ...details,
      stored: held?.stored,
      skipsPeers: options.skipsPeers ?? false,
      isSliced: isSizeOfHead(bytes),
    });
    const replica = isFresh ? held.stored.replica : await fills.complete(request);
    const stored = replica && this.#context.stored(replica, site);
    // Stop at a response without a lifetime, because clients would wait for the origin all the same.
    if (!stored || (stored.lifetimeMs === 0 && !isAnnounced)) return undefined;
    // Spare other addresses the wait for the confirmation. The next file of one visit is for the same client.
    if (stored.cachedFor && purpose !== 'part' && purpose !== 'sequence')
      await fills.outsiders.confirm(outgoing.resolved, stored)?.done;
    const { file } = stored;
    // Compare classes, because a plan rounds the size of a head up.
    if (file && sizeClassOf(bytes) > sizeClassOf(stored.replica.size))
      for await (const _ of (await readerOf(file))?.copy(Math.min(bytes, file.size)) ?? []);
    if (options.hash) await this.#deps.files.prove(site, options.hash, stored);
    prefetcher.fetched(outgoing.resolved, stored.replica, options.withParts);
    refresher.watch(stored, deps.demand.now());
    return replica;
  }

  /** See `ReplicationPort.isComing`. */
  async isComing(site: Site, key: ResourceKey): Promise<boolean> {
    const { fills } = this.#deps;
    const slice = sliceOf(key);
    if (!slice) return false;
    // Wait for a miss of the file in progress, because only its response shows which slices it brings.
    await atMost(
      this.#context.deps.clock,
      RESPONSE_MS,
      fills.responded(key16Of(slice.file.key, site.secret)),
    );
    return fills.slicer.isComing(slice);
  }

  /** See `WarmingSources.repeatableMs`. */
  repeatableMs(site: Site, replica: Replica): number {
    const { setsCookie, clearance, lifetimeMs } = this.#context.stored(replica, site);
    const isRepeatable = this.#context.options.makesBackgroundRequests && fieldsSelecting(replica.variant);
    return isRepeatable && !setsCookie && !clearance ? lifetimeMs : 0;
  }

  /** Returns the request fields for a replication or a prefetch. */
  #selecting(
    key: string,
    isHttps: boolean,
    ofClients: Fields,
    usual: Fields,
    { fields = [], variant, clientHeaders }: Selection,
  ): Fields {
    const common = commonFields(isHttps);
    const exact = variant ? fieldsSelecting(variant, ofClients) : undefined;
    const negotiated = clientHeaders === undefined ? [...ofClients, ...usual] : [...usual, ...ofClients];
    if (!variant || !exact) return [...new Map([...common, ...negotiated, ...fields])];
    const isOpen = (name: string) =>
      !variant.includes(name) && (name === SCHEME_FIELD || (name === 'accept-encoding' && namesText(key)));
    return [...new Map([...exact, ...common.filter(([name]) => isOpen(name))])];
  }

  /** Returns the request for the slices of a file, or `undefined` if only a client can select the variant. */
  async #requestForSlices(
    site: Site,
    { key, variant }: SlicedFile,
    how: Occasion,
  ): Promise<SharedRequest | undefined> {
    const key16 = key16Of(key, site.secret);
    const head = (await this.#context.deps.index.load(key16)).find((held) => held.variant === variant);
    return repeatedRequest(this.#context, site, head ?? { key, key16, variant }, how);
  }
}
