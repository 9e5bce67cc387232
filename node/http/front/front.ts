import { randomUUID } from 'node:crypto';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { ReplicaIndex } from '../../../protocol/core/replica.ts';
import type { IssuedPurge } from '../../../protocol/purge/invalidation/purge.ts';
import type { PurgeSet } from '../../../protocol/purge/invalidation/purge-set.ts';
import type { LeaseIssuer, PendingLease } from '../cache/lease-issuer.ts';
import type { StoredResponse } from '../cache/stored-response.ts';
import {
  type ClientSocket,
  type HttpRequest,
  type HttpResponse,
  headerOf,
  NO_RESPONSE,
  type OwnResponse,
  type RequestHead,
} from '../messages/messages.ts';
import { type Fields, forEachLine } from '../semantics/fields.ts';
import { Deliveries } from './deliveries.ts';
import type { Adapter, FrontSettings, Lease } from './kinds/adapter.ts';
import { Leases } from './leases.ts';
import { ADAPTERS } from './settings.ts';

// A front is a caching reverse proxy, such as nginx or Varnish, between the clients and this PoP. It serves hits
// faster, but knows nothing of the cluster's purges. With the origin's lifetime, it would keep serving purged content.
//
// So the front may reuse a response only under a *lease*: a short lifetime, in headers for that kind of front
// (`kinds/`). A logo with `max-age=86400` may be leased for a minute, after which the front asks this PoP again. A
// purge removes it from the front, or else takes effect when the lease expires (`leases.ts`).
//
// - A lease is never longer than the remaining lifetime of the response.
// - Only complete, stored responses of up to 1 MiB are leased, and none that set a cookie or depend on unknown headers.
// - Leases rely on downstream purges only after a check has shown that those work (`check.ts`).
// - An origin cannot grant a lease. The headers that are reserved for leases are removed from its responses.

export const TEST_PATH = '/.well-known/presage/front/';
/**
 * Larger responses pass through the front, so that they are not stored twice. nginx cannot send them by
 * `X-Accel-Redirect`, which names one plain file: the store keeps a large response in several files of its own format.
 */
const LEASED_BYTES_MAX = 1 << 20;
/** The tokens of a response must fit into one header line of 8 KiB. */
const TAGS_MAX = 200;
/** Longest delay of the response to an unsafe request, ms. */
const INVALIDATE_MS = 1_000;
/** Response fields that an origin must not set. */
const RESERVED = /^(?:x-accel-expires|presage-lease|presage-tokens)$/;

/** A resource that exists during a check. */
export interface TestResource {
  /** Without a lease, this PoP drops the connection as if it had crashed. */
  readonly lease: Lease | undefined;
  /** The last request that reached this PoP. */
  request?: Omit<RequestHead, 'socket'>;
  /** Number of its lines in the front's log. */
  logged: number;
}

export interface FrontDeps extends Pick<World, 'clock' | 'demand' | 'metrics'> {
  readonly index: Pick<ReplicaIndex, 'validity'>;
  readonly purges: Pick<PurgeSet, 'handle'>;
}

/** The cache in front of this PoP: decides which responses it may reuse, and removes those that are purged. */
export class Front implements LeaseIssuer {
  readonly settings: FrontSettings;
  readonly adapter: Adapter;
  readonly leases: Leases;
  /** By path. */
  readonly tests = new Map<string, TestResource>();
  /**
   * The reason why the last check failed. Until one passes, the front gets only leases that need no downstream purge.
   */
  checkFailure: string | undefined = 'it has not been checked yet';
  /** The reason why the log cannot be read. */
  logFailure: string | undefined;
  /** Whether the responses that an earlier process has leased are gone. */
  isReset = false;
  readonly #deps: FrontDeps;
  readonly #deliveries: Deliveries;

  constructor(settings: FrontSettings, deps: FrontDeps) {
    this.settings = settings;
    this.adapter = ADAPTERS[settings.kind];
    this.#deps = deps;
    this.#deliveries = new Deliveries(deps.clock);
    const purger = this.adapter.purger?.(settings);
    this.leases = new Leases(settings.leaseSeconds, { ...deps, purger, deliveries: this.#deliveries });
    void this.leases.clearance(Number.POSITIVE_INFINITY).then(() => {
      this.isReset = true;
    });
  }

  /** Forwards active purges to the front. It cannot match a hashed prefix, so a prefix purges its whole site there. */
  purged(purges: readonly Pick<IssuedPurge, 'body'>[]): void {
    this.leases.purgeDownstream(
      purges.map(({ body: { target } }) => (target.kind === 'prefix' ? target.site : target.scope)),
    );
  }

  async invalidate(key16: Key16): Promise<void> {
    if (!this.adapter.purger) return;
    this.leases.purgeDownstream([key16]);
    if (this.leases.failure === undefined) await this.leases.purgesConfirmed(INVALIDATE_MS);
  }

  issue(message: HttpRequest, response: HttpResponse, sharedAs: Key16 | undefined): PendingLease {
    this.#deliveries.confirm(message.socket);
    const written = Promise.withResolvers<number>();
    return {
      mark: (status, head, stored) => {
        const isShared =
          stored &&
          stored.replica.key16 === sharedAs &&
          !stored.setsCookie &&
          !stored.isParticular &&
          !stored.clearance;
        const wanted = isShared ? this.#longestLease(stored, status) : undefined;
        const lease = wanted && this.#grant(wanted, message, response, written.promise);
        return this.adapter.mark(unreserved(head), lease).flat();
      },
      end: () => written.resolve(this.#deps.clock.monotonic()),
    };
  }

  answerTest(head: Omit<RequestHead, 'socket'>, socket: ClientSocket): OwnResponse | undefined {
    if (!head.url?.startsWith(TEST_PATH)) return undefined;
    this.#deliveries.confirm(socket);
    const test = this.tests.get(head.url);
    if (test?.lease) {
      test.request = head;
      this.leases.track(test.lease, this.adapter.nameOf?.(head));
    } else if (test) return NO_RESPONSE;
    // The age and the long lifetime expose a front that does not follow the lease.
    const fields: Fields = [
      ['presage-test', `${this.settings.name} ${randomUUID()}`],
      ['cache-control', 'max-age=3600'],
      ['age', '30'],
    ];
    return { status: 200, fields: this.adapter.mark(fields, test?.lease), text: 'ok\n' };
  }

  #longestLease(stored: StoredResponse, status: number): Lease | undefined {
    const { index, purges, demand } = this.#deps;
    const { replica } = stored;
    // The front serves all addresses.
    const stalenessMs = stored.stalenessMs(demand.now()) + (stored.cachedFor?.lagMs ?? 0);
    const seconds = Math.floor(-stalenessMs / demand.speed / 1000);
    const isComplete = status < 400 && status !== 206 && replica.status !== 206;
    const fits = replica.size <= LEASED_BYTES_MAX && replica.tags.length <= TAGS_MAX;
    if (seconds < 1 || !isComplete || !fits || index.validity(replica) !== 'valid') return undefined;
    if (this.adapter.canCache?.(status, stored.headers) === false) return undefined;
    const { site, scopes } = purges.handle(replica);
    return site && { seconds, tokens: [site.site, ...scopes] };
  }

  #grant(
    wanted: Lease,
    message: HttpRequest,
    response: HttpResponse,
    written: Promise<number>,
  ): Lease | undefined {
    if (!this.adapter.purger) return this.leases.grantFixed(wanted);
    const owner = headerOf(message, 'presage-front');
    // Grant no lease unless the connection stays open and serves one request at a time, which `Deliveries` needs.
    if (owner === undefined || !response.shouldKeepAlive) return undefined;
    if (owner !== this.settings.name || this.checkFailure !== undefined)
      return this.leases.grantFixed(wanted);
    this.#deliveries.add(message.socket, wanted.tokens, written);
    return this.leases.grant(wanted, this.adapter.nameOf?.(message));
  }
}

function unreserved(head: readonly string[]): Fields {
  const fields: [string, string][] = [];
  forEachLine(head, (name, value) => {
    if (!RESERVED.test(name)) fields.push([name, value]);
  });
  return fields;
}
