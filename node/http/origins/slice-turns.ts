import { hash } from 'node:crypto';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { memoized } from '../../../protocol/core/memoized.ts';
import { isDistress } from '../../../protocol/core/origin-statuses.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { sleep } from '../../../protocol/core/ports/waiting.ts';
import { fileKeyOf, SLICE_BYTES } from '../../../protocol/core/slices.ts';
import { retryAfterMsOf } from './background.ts';
import { discard } from './bodies.ts';
import type { OriginResponse } from './origin.ts';

// A client opens one connection, but its slices open several. An origin that limits connections, as `limit_conn` of nginx
// does, would serve that client directly, and yet refuses the very slice that it waits for.
//
// A viewer seeks to slice 20. The origin is still sending slice 3, which was read ahead, and responds with 503. The request
// is repeated once slice 3 has arrived. From then on, that viewer's slices are requested one at a time, and none ahead.
// The viewer's own request for the URL is repeated in the same way, as after a write has ended the head. The origin also
// counts a parent's response as the viewer's, and that stays open for a moment after this PoP has given it up.

/** How long a reader's requests go one at a time, real ms. */
const SERIAL_MS = 10 * 60_000;
const READERS_MAX = 16_384;

/** A client network with one URL. */
export interface Reader {
  readonly network: string;
  readonly key: ResourceKey;
}

/** A request that this PoP has open for a reader. */
export interface Competitor {
  /** Whether the client itself would not have it open. */
  isExtra(): boolean;
  /** Resolves when it has left its connection, or will keep it. */
  giveWay(): Promise<void>;
}

interface Answered {
  readonly response: OriginResponse;
}

const nameOf = ({ network, key }: Reader): string => `${network} ${key}`;
const ofWholeFile = ({ network, key }: Reader): Reader => ({ network, key: fileKeyOf(key) });
/** A key may be long. */
const hashOf = memoized((name) => hash('sha256', name));

/** Whether the origin may have refused a request only because of another. */
const isCrowded = (response: OriginResponse): boolean =>
  isDistress(response.status) && retryAfterMsOf(response) === 0;

/** Keeps the requests of one reader from competing with each other. */
export class SliceTurns {
  readonly #clock: Clock;
  readonly #open = new Map<string, Set<Competitor>>();
  /** Monotonic ms. */
  readonly #serialUntil = new BoundedMap<string, number>(READERS_MAX);
  readonly #atParentUntil = new BoundedMap<string, number>(READERS_MAX);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Whether the origin has refused a request of a reader while it had another. */
  isSerial(reader: Reader): boolean {
    return this.#msUntil(this.#serialUntil, reader) > 0;
  }

  /** Notes that this PoP has given up a parent's response. The parent may keep it open for `ms`. */
  leftAtParent(reader: Reader, ms: number): void {
    this.#atParentUntil.set(hashOf(nameOf(ofWholeFile(reader))), this.#clock.monotonic() + ms);
  }

  /** Counts a request as open, until the result is called. */
  add(reader: Reader, competitor: Competitor): () => void {
    const name = nameOf(reader);
    const open = this.#open.getOrInsertComputed(name, () => new Set()).add(competitor);
    return () => {
      if (open.delete(competitor) && open.size === 0) this.#open.delete(name);
    };
  }

  /** Sends the request for a slice in its turn. */
  async sendSlice<Fetched extends Answered>(reader: Reader, send: () => Promise<Fetched>): Promise<Fetched> {
    const isSerial = this.isSerial(reader);
    const earlier = this.#competitorsOf(reader);
    const ended = Promise.withResolvers<void>();
    const remove = this.add(reader, { isExtra: () => true, giveWay: () => ended.promise });
    const end = (): void => {
      remove();
      ended.resolve();
    };
    try {
      if (isSerial) await Promise.all(earlier.map((other) => other.giveWay()));
      const fetched = await send();
      const { response } = fetched;
      // A longer response goes on as a download, which is a competitor of its own.
      const isSlice = response.status === 206 && (response.length ?? Number.POSITIVE_INFINITY) <= SLICE_BYTES;
      if (isSlice && !response.body.whole && !response.body.destroyed) response.body.once('close', end);
      else end();
      if (isSerial || !isCrowded(response) || earlier.length + this.#competitorsOf(reader).length === 0)
        return fetched;
      discard(response);
    } catch (error) {
      end();
      throw error;
    }
    this.#serialUntil.set(hashOf(nameOf(reader)), this.#clock.monotonic() + SERIAL_MS);
    return this.sendSlice(reader, send);
  }

  /** Sends a request at once, directly or through a parent. Repeats it if the origin refuses it beside the extra responses of its reader. */
  sendOwn<Fetched extends Answered>(reader: Reader, send: () => Promise<Fetched>): Promise<Fetched> {
    const ofFile = ofWholeFile(reader);
    if (this.#competitorsOf(reader).length === 0 && this.#msUntil(this.#atParentUntil, ofFile) <= 0)
      return send();
    return send().then(async (fetched) => {
      if (!isCrowded(fetched.response)) return fetched;
      discard(fetched.response);
      await Promise.all(this.#competitorsOf(reader).map((other) => other.giveWay()));
      const ms = this.#msUntil(this.#atParentUntil, ofFile);
      if (ms > 0) await sleep(this.#clock, ms);
      return send();
    });
  }

  #msUntil(times: BoundedMap<string, number>, reader: Reader): number {
    return times.size > 0 ? (times.get(hashOf(nameOf(reader))) ?? 0) - this.#clock.monotonic() : 0;
  }

  #competitorsOf(reader: Reader): Competitor[] {
    const open = this.#open.size > 0 ? this.#open.get(nameOf(reader)) : undefined;
    return open ? [...open].filter((one) => one.isExtra()) : [];
  }
}
