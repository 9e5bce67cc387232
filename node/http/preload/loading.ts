import type { PopId } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Streams } from '../../../protocol/core/ports/streams.ts';
import {
  LOADING_MAX,
  type LoadingFile,
  PRELOAD_LOADING_PROTOCOL,
} from '../../../protocol/replication/preload/messages.ts';
import type { ListedFile, Preload } from '../../../protocol/replication/preload/preload.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';

/** Longest wait for the list of a peer, real ms. */
const CALL_MS = 1_000;

interface Arriving extends Pick<Preload, 'id' | 'site'>, Pick<ListedFile, 'key' | 'isHttps'> {
  readonly size: number;
  /** Monotonic ms. */
  readonly startedAt: number;
  bytes: number;
  source: PopId | undefined;
}

/** The large files of preloads that are arriving at this PoP, for its operator and for peers. */
export class Loading {
  readonly #clock: Clock;
  readonly #streams: Streams;
  readonly #arriving = new Set<Arriving>();

  constructor(clock: Clock, streams: Streams, audience: Pick<Audience, 'allows'>) {
    this.#clock = clock;
    this.#streams = streams;
    streams.handle(PRELOAD_LOADING_PROTOCOL, async (from, id) =>
      this.own(id).filter(({ site }) => audience.allows(site, from)),
    );
  }

  /** Lists a file until its `end` is called. */
  begin({ id, site }: Preload, { key, isHttps }: ListedFile, size: number): Arriving & { end(): void } {
    const file = {
      ...{ id, site, key, isHttps, size },
      startedAt: this.#clock.monotonic(),
      bytes: 0,
      source: undefined,
      end: () => void this.#arriving.delete(file),
    };
    this.#arriving.add(file);
    return file;
  }

  own(id: string): LoadingFile[] {
    const now = this.#clock.monotonic();
    return [...this.#arriving]
      .filter((file) => file.id === id && file.bytes > 0)
      .slice(0, LOADING_MAX)
      .map(({ site, key, isHttps, size, bytes, source, startedAt }) => ({
        ...{ site, key, isHttps, size, bytes, source },
        bytesPerSecond: Math.round((1000 * bytes) / Math.max(1, now - startedAt)),
      }));
  }

  /** Returns nothing for a PoP that does not reply. */
  of(pop: PopId, id: string): Promise<readonly LoadingFile[]> {
    return this.#streams.call(pop, PRELOAD_LOADING_PROTOCOL, id, { deadlineMs: CALL_MS }).catch(() => []);
  }
}
