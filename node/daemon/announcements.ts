import type { Log } from '../../protocol/core/ports/log.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { AnnouncedFile } from '../../protocol/placement/replica-utility.ts';
import type { Names } from '../../protocol/sites/resources.ts';
import type { Pace } from '../http/fills/fill.ts';
import { isPlaylist } from '../http/prefetch/film.ts';
import type { Premieres } from '../http/prefetch/premieres.ts';

type Order = (files: readonly AnnouncedFile[]) => void;

interface Deps {
  readonly premieres: Premieres;
  readonly names: Names;
  readonly log: Log;
  /** Takes bandwidth from the replicator. */
  readonly pace: Pace;
  /** Returns the playlists of preloads whose deadline is near. They are kept fresh like announced ones. */
  preloaded(): Promise<AnnouncedFile[]>;
}

/** Passes announcements to the replicator, with the starts of their films; see `prefetch/premieres.ts`. */
export class AnnouncedStarts {
  readonly #deps: Deps;
  #latest: { readonly announced: readonly AnnouncedFile[]; readonly order: Order } | undefined;
  #isDue = false;
  #isRunning = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  announced(announced: readonly AnnouncedFile[], order: Order): void {
    this.#latest = { announced, order };
    void this.#run();
  }

  /** Continues at once with the files that an announced playlist names. */
  arrived({ key, headers }: Replica): void {
    if (isPlaylist(key, headers)) void this.#run();
  }

  async #run(): Promise<void> {
    const { premieres, names, log, pace, preloaded } = this.#deps;
    this.#isDue = true;
    if (this.#isRunning) return;
    this.#isRunning = true;
    while (this.#isDue && this.#latest) {
      this.#isDue = false;
      const { announced, order } = this.#latest;
      try {
        const files = await premieres.prepare([...announced, ...(await preloaded())], pace);
        // A preload expects no number of requests, and fetches its files itself.
        const wanted = files.filter(({ requests }) => requests > 0);
        for (const { named } of wanted)
          if (named) names.learn(named.key16, { key: named.key, site: named.site.id });
        order(wanted);
      } catch (error) {
        log.warn('the playlists of announced films could not be read', { error });
        order(announced);
      }
    }
    this.#isRunning = false;
  }
}
