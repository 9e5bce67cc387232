import { BoundedMap } from '../../../../protocol/core/bounded-map.ts';
import { getOrCreate } from '../../../../protocol/core/maps.ts';
import { isDistress } from '../../../../protocol/core/origin-statuses.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import type { Fetched } from '../../cache/stored-response.ts';
import { retryAfterMsOf } from '../../origins/background.ts';
import { discard } from '../../origins/bodies.ts';
import type { Download } from './download.ts';

// A client opens one connection, but its slices open several. An origin that limits connections, as `limit_conn` of nginx
// does, would serve that client directly, and yet refuses the very slice that it waits for.
//
// A viewer seeks to slice 20. The origin is still sending slice 3, which was read ahead, and responds with 503. The request
// is repeated once slice 3 has arrived. From then on, that viewer's slices are requested one at a time, and none ahead.

/** How long a reader's requests go one at a time, real ms. */
const SERIAL_MS = 10 * 60_000;
const SERIAL_MAX = 16_384;

/** Keeps the requests of one reader from competing with each other. A reader is a client network with one file. */
export class SliceTurns {
  readonly #clock: Clock;
  /** The ends of the requests that are waiting or in flight. */
  readonly #open = new Map<string, Set<Promise<void>>>();
  /** Monotonic ms. */
  readonly #serialUntil = new BoundedMap<string, number>(SERIAL_MAX);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Whether the origin has refused a request of a reader while it had another. */
  isSerial(reader: () => string): boolean {
    return this.#serialUntil.size > 0 && this.#clock.monotonic() < (this.#serialUntil.get(reader()) ?? 0);
  }

  /** Sends the request for a slice in its turn. `download` is an earlier response with the file, which may still be open. */
  async send(reader: string, download: Download | undefined, send: () => Promise<Fetched>): Promise<Fetched> {
    const isSerial = this.isSerial(() => reader);
    const open = getOrCreate(this.#open, reader, () => new Set());
    const earlier = [...open];
    const hasCompetitor = earlier.length > 0 || download?.isAbandoned === true;
    const { promise, resolve } = Promise.withResolvers<void>();
    open.add(promise);
    const end = (): void => {
      if (open.delete(promise) && open.size === 0) this.#open.delete(reader);
      resolve();
    };
    try {
      if (isSerial) await Promise.all([...earlier, download?.closeIfAbandoned()]);
      const fetched = await send();
      const { response } = fetched;
      const mayHaveCompeted = !isSerial && (hasCompetitor || open.size > 1);
      if (response.status === 206 && !response.body.whole && !response.body.destroyed)
        response.body.once('close', end);
      else end();
      if (!mayHaveCompeted || !isDistress(response.status) || retryAfterMsOf(response) > 0) return fetched;
      discard(response);
    } catch (error) {
      end();
      throw error;
    }
    this.#serialUntil.set(reader, this.#clock.monotonic() + SERIAL_MS);
    return this.send(reader, download, send);
  }
}
