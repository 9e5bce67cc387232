import type { Key16 } from '../../protocol/core/ids.ts';
import type { Clock, DemandClock } from '../../protocol/core/ports/clock.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import { type Problem, problem } from '../../protocol/core/problems.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import { schemesOf } from '../../protocol/demand/announcement.ts';
import type { AnnouncedFile } from '../../protocol/placement/replica-utility.ts';
import type { Names } from '../../protocol/sites/resources.ts';
import type { Pace } from '../http/fills/fill.ts';
import { isPlaylist } from '../http/prefetch/film.ts';
import type { Premieres } from '../http/prefetch/premieres.ts';
import { instant } from '../platform/terminal.ts';

/** Time before its start from which an announced file must be ready, real ms. */
const DUE_MS = 120_000;
/** Time for which it may then be on its way, real ms. The announcer's next tick finds a usual fetch finished. */
const GRACE_MS = 4_000;

type Order = (files: readonly AnnouncedFile[]) => void;

interface Deps {
  readonly premieres: Premieres;
  readonly names: Names;
  readonly log: Log;
  readonly clock: Clock;
  readonly demand: DemandClock;
  /** Whether this PoP has a resource, or is about to replicate it. */
  isWanted(key16: Key16): boolean;
  /** Takes bandwidth from the replicator. */
  readonly pace: Pace;
  /** Returns the playlists of preloads whose deadline is near. They are kept fresh like announced ones. */
  preloaded(): Promise<AnnouncedFile[]>;
}

/** Passes announcements to the replicator, with the starts of their films; see `prefetch/premieres.ts`. */
export class AnnouncedStarts {
  readonly #deps: Deps;
  #latest: { readonly announced: readonly AnnouncedFile[]; readonly order: Order } | undefined;
  /** Since when each resource that is due has not been ready, monotonic ms. */
  #unreadySince: ReadonlyMap<Key16, number> = new Map();
  #problems: readonly Problem[] = [];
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

  /** Returns the announcements that are not ready shortly before or after their start. */
  problems(): readonly Problem[] {
    return this.#problems;
  }

  async #examine(announced: readonly AnnouncedFile[]): Promise<void> {
    const { premieres, clock, demand, isWanted } = this.#deps;
    const due = announced.filter(({ start }) => start - demand.now() <= DUE_MS * demand.speed);
    const unreadySince = new Map<Key16, number>();
    const problems = new Map<string, Problem>();
    for (const [key16, all] of Map.groupBy(due, (one) => one.key16)) {
      const { files, stored, overdue, obstacle } = await premieres.readiness(key16, schemesOf(all));
      if (!obstacle && ((stored === files && overdue === 0) || !isWanted(key16))) continue;
      const since = this.#unreadySince.get(key16) ?? clock.monotonic();
      unreadySince.set(key16, since);
      if (!obstacle && clock.monotonic() - since < GRACE_MS) continue;
      const start = String(instant(Math.min(...all.map((one) => one.start))));
      const why = obstacle ?? (stored < files ? 'it is still being replicated' : 'it has expired');
      const what = `what is announced for ${start} is not ready, because ${why}`;
      problems.set(start, problem('ANNOUNCEMENT_LATE', what, 'run `presage announce list`', start));
    }
    this.#unreadySince = unreadySince;
    this.#problems = [...problems.values()];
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
        await this.#examine(announced);
        order(wanted);
      } catch (error) {
        log.warn('the playlists of announced films could not be read', { error });
        order(announced);
      }
    }
    this.#isRunning = false;
  }
}
