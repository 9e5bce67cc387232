import { isIP } from 'node:net';
import { codeOf } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import {
  CLEARANCE_PROTOCOL,
  type Clearance,
  FRONT_PROTOCOL,
  type FrontAddress,
  type FrontKind,
} from '../../../protocol/purge/invalidation/fronts.ts';
import type { Endpoint } from '../../config/units.ts';
import type { Front } from './front.ts';

/** Deadline of a call, in addition to the time for which the peer may wait, ms. */
const CALL_MS = 3_000;
const BACKUPS_MAX = 2;

export const isWildcard = (host: string): boolean => ['', '0.0.0.0', '::'].includes(host);
const isLoopback = (host: string): boolean => host.startsWith('127.') || host === '::1';

export interface ClusterFrontsDeps {
  readonly streams: Streams;
  readonly peers: Peers;
  /** Returns the first address in the certificate of a PoP. */
  addressOf(pop: PopId): string | undefined;
}

/** The fronts of all PoPs. A PoP without a front also needs them, because its purges must clear the others. */
export class ClusterFronts {
  readonly own: Front | undefined;
  readonly #self: FrontAddress | null;
  readonly #deps: ClusterFrontsDeps;
  /** Valid while a peer stays connected, so that purges cost no further call to PoPs without a front. */
  readonly #parents = new Map<PopId, Promise<FrontAddress | null>>();

  constructor(own: Front | undefined, listen: Endpoint | undefined, deps: ClusterFrontsDeps) {
    this.own = own;
    this.#self = own && listen ? { kind: own.settings.kind, ...listen } : null;
    this.#deps = deps;
    deps.peers.watch((peer) => this.#parents.delete(peer));
    deps.streams.handle(FRONT_PROTOCOL, async () => this.#self);
    if (own) deps.streams.handle(CLEARANCE_PROTOCOL, (_from, waitMs) => own.leases.clearance(waitMs));
  }

  /** Waits until the front of a PoP is clear of the purges that it has acknowledged. Undefined if it has none. */
  async clearance(pop: PopId, waitMs: number): Promise<(Clearance & { kind: string }) | undefined> {
    const { streams, peers } = this.#deps;
    let kind = 'unknown';
    try {
      const parent = await this.#parentAt(pop);
      if (!parent) return undefined;
      kind = parent.kind;
      const clearance =
        pop === peers.self && this.own
          ? this.own.leases.clearance(waitMs)
          : streams.call(pop, CLEARANCE_PROTOCOL, waitMs, { deadlineMs: waitMs + CALL_MS });
      return { kind, ...(await clearance) };
    } catch (error) {
      // Ask again while time remains, because a busy PoP may have no front at all.
      // Purges share the query for its front, so that cannot have the deadline of one of them.
      if (kind === 'unknown' && codeOf(error) === 'PEER_TIMEOUT' && waitMs >= CALL_MS)
        return this.clearance(pop, waitMs - CALL_MS);
      return { kind, state: 'not-cleared', reason: `its PoP did not report (${codeOf(error)})` };
    }
  }

  /** Returns the HTTP addresses of the nearest PoPs that can serve a kind of front. */
  async backups(kind: FrontKind): Promise<Endpoint[]> {
    const { peers } = this.#deps;
    const distance = (pop: PopId) => peers.roundTripMs(pop) ?? Number.MAX_SAFE_INTEGER;
    const nearest = peers.connected().toSorted((a, b) => distance(a) - distance(b));
    const found = await Promise.all(nearest.map((pop) => this.#backupAt(pop, kind)));
    return found.filter((backup) => backup !== undefined).slice(0, BACKUPS_MAX);
  }

  async #backupAt(pop: PopId, kind: FrontKind): Promise<Endpoint | undefined> {
    const parent = await this.#parentAt(pop).catch(() => null);
    if (parent?.kind !== kind || parent.port === 0) return undefined;
    const certified = this.#deps.addressOf(pop) ?? '';
    const host = isWildcard(parent.host) ? certified : parent.host;
    // The text comes from a peer, and ends up in a configuration file.
    if (isIP(host) === 0 || (isLoopback(host) && !isLoopback(certified))) return undefined;
    return { host, port: parent.port };
  }

  async #parentAt(pop: PopId): Promise<FrontAddress | null> {
    const { streams, peers } = this.#deps;
    if (pop === peers.self) return this.#self;
    const parent = this.#parents.getOrInsertComputed(pop, () =>
      streams.call(pop, FRONT_PROTOCOL, null, { deadlineMs: CALL_MS }),
    );
    parent.catch(() => this.#parents.delete(pop));
    return parent;
  }
}
