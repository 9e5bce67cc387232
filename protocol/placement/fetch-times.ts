import { BoundedMap } from '../core/bounded-map.ts';
import type { PopId, SiteId } from '../core/ids.ts';
import { type FetchSource, peerSource, transferMs } from './miss-cost.ts';

/** Weight of the newest fetch in the moving averages. */
const STEP = 0.1;
const FASTER_STEP = 0.5;
/** Minimum body size for measuring the rate, bytes. The time of a shorter body shows the round trip instead. */
const RATED_BYTES_MIN = 512 * 1024;
/** Defaults for sources without measurements, ms. */
const PEER_MS = 50;
const ORIGIN_MS = 200;
/** Time per byte at 200 Mbit/s, ms. Faster sources count as equal, because few clients could tell them apart. */
const BYTE_MS_MIN = 1 / 25_000;
/** Time that a failing origin is assumed to take, ms. */
const FAILING_MS = 10_000;
const SOURCES_MAX = 4_096;

/** Moving averages of one source; undefined until there is a measurement. */
export interface SourceTimes {
  readonly firstByteMs?: number;
  /** What each doubling of an origin's window takes. It is below the round trip if connections stay warm. */
  readonly roundTripMs?: number;
  /** Transfer time per byte, without that of the slow start. */
  readonly byteMs?: number;
}

/** How fast this PoP receives content from each other PoP and from the origins of each route. */
export class FetchTimes {
  /** Returns the measured round trip to another PoP, ms. */
  roundTripTo: (pop: PopId) => number | undefined = () => undefined;
  /** Whether the origins of a route fail at present. */
  isFailing: (site: SiteId) => boolean = () => false;
  readonly #sources = new BoundedMap<PopId | SiteId, SourceTimes>(SOURCES_MAX);
  /** The route of each site that was last measured. It stands for a site that has only folders, as in a plan. */
  readonly #lastRoutes = new BoundedMap<PopId | SiteId, PopId | SiteId>(SOURCES_MAX);

  of(source: PopId | SiteId): SourceTimes {
    return this.#sources.get(source) ?? this.#sources.get(this.#lastRoutes.get(source) ?? source) ?? {};
  }

  /** Describes a PoP by its pings, which stay current while it is not used. */
  peer(pop: PopId): FetchSource {
    return peerSource(this.roundTripTo(pop) ?? PEER_MS, Math.max(BYTE_MS_MIN, this.of(pop).byteMs ?? 0));
  }

  /** Returns the nearest of some PoPs. */
  nearest(pops: readonly PopId[]): FetchSource | undefined {
    let nearest: FetchSource | undefined;
    for (const pop of pops) {
      const peer = this.peer(pop);
      if (!nearest || peer.roundTripMs < nearest.roundTripMs) nearest = peer;
    }
    return nearest;
  }

  origin(site: SiteId | undefined, price = 0): FetchSource {
    const { firstByteMs = ORIGIN_MS, roundTripMs = firstByteMs, byteMs = 0 } = site ? this.of(site) : {};
    const isFailing = site !== undefined && this.isFailing(site);
    return {
      kind: 'origin',
      firstByteMs: isFailing ? Math.max(FAILING_MS, firstByteMs) : firstByteMs,
      roundTripMs: Math.min(roundTripMs, firstByteMs),
      byteMs: Math.max(BYTE_MS_MIN, byteMs),
      price,
    };
  }

  /** Records the time from a request to the first byte of the response, ms. */
  firstByte(source: PopId | SiteId, ms: number, site?: SiteId): void {
    if (site && site !== source) this.#lastRoutes.set(site, source);
    this.#record(source, 'firstByteMs', ms);
  }

  /** Records the time from the first byte of a peer's body to the last one, ms. */
  peerTransfer(pop: PopId, bytes: number, ms: number): void {
    if (bytes >= RATED_BYTES_MIN) this.#rate(pop, this.peer(pop), bytes, ms);
  }

  /** Records the time from the first byte of an origin's body to the last one, ms. */
  transfer(site: SiteId, bytes: number, ms: number): void {
    const roundTrips = transferMs({ kind: 'origin', roundTripMs: 1, byteMs: 0 }, bytes);
    if (bytes >= RATED_BYTES_MIN) this.#rate(site, this.origin(site), bytes, ms);
    else if (roundTrips > 0) this.#record(site, 'roundTripMs', ms / roundTrips);
  }

  #rate(id: PopId | SiteId, source: FetchSource, bytes: number, ms: number): void {
    const slowStartMs = transferMs({ ...source, byteMs: 0 }, bytes);
    this.#record(id, 'byteMs', Math.max(0, ms - slowStartMs) / bytes);
  }

  #record(source: PopId | SiteId, field: keyof SourceTimes, newest: number): void {
    const times = this.#sources.get(source) ?? {};
    const before = times[field] ?? newest;
    // Follow shorter times faster, or a handshake or a pause of this PoP would make a distant PoP look better than the
    // origin for long.
    const step = newest < before ? FASTER_STEP : STEP;
    this.#sources.set(source, { ...times, [field]: before + step * (newest - before) });
  }
}
