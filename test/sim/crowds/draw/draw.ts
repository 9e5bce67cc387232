import {
  type Action,
  type File,
  KIB,
  MIB,
  PAGES,
  type Plot,
  type Read,
  type Setup,
  type Step,
  type Visit,
} from '../plot.ts';
import { HABITS, type Habit, USUAL_HABITS } from './habits.ts';
import { drawFile, drawSetup } from './setup.ts';
import { type Theme, ThemedDraws } from './themes.ts';
import { twisted } from './twists.ts';

/** Bytes that the clients of a plot read at most, about. They decide how long a seed takes. */
const BYTES_MAX = 56 * MIB;
/** The same for the misses of clients that all want another file. */
const FLOCK_BYTES_MAX = 64 * MIB;
/** The longest time for which one client reads, ms. */
const READ_MS_MAX = 200_000;

/** Where and when something happens. */
interface Scene {
  readonly atMs: number;
  readonly pop: number;
  readonly file: number;
}

/** A kind of step beside single visits, and the themes under which it is likely. */
interface Kind {
  readonly themes: readonly Theme[];
  readonly chance: number;
  readonly times: number;
  draw(scene: Scene): Action;
}

export const drawPlot = (seed: number, pops?: number): Plot =>
  twisted(drawBasicPlot(seed, pops), pops === undefined);

export function drawBasicPlot(seed: number, pops?: number): Plot {
  const draws = new ThemedDraws(seed);
  const setup = drawSetup(draws, pops);
  const files = Array.from({ length: draws.pick([1, 1, 1, 1, 1, 2]) }, () => drawFile(draws, setup));
  const steps = new Steps(draws, setup, files).draw();
  const hasFlood = steps.some((step) => step.type === 'visit' && step.clients > 50);
  const pages: File = {
    size: hasFlood ? 2 * KIB : draws.pick([10 * KIB, 200 * KIB, 900 * KIB]),
    extension: 'png',
    validator: 'strong',
    lifetime: 3_600,
    hasRanges: true,
    isChunked: false,
    grows: false,
    audience: 'public',
    place: 'own',
  };
  return { seed, setup, files: [pages, ...files], steps: steps.sort((a, b) => a.atMs - b.atMs) };
}

/** Draws the steps of one plot. Most happen in the middle of an earlier one, and to the same file. */
class Steps {
  readonly #draws: ThemedDraws;
  readonly #setup: Setup;
  /** Without the pages. */
  readonly #files: readonly File[];
  readonly #habits: readonly Habit[];
  readonly #speeds: readonly number[];
  readonly #memberChance: number;
  readonly #steps: Step[] = [];
  readonly #scenes: Scene[] = [];
  #bytes = 0;
  #copies = 1;
  #clients = 0;

  constructor(draws: ThemedDraws, setup: Setup, files: readonly File[]) {
    this.#draws = draws;
    this.#setup = setup;
    this.#files = files;
    this.#habits = [
      ...draws.themes.flatMap((theme) => USUAL_HABITS[theme]),
      ...draws.someOf(Object.keys(HABITS) as Habit[], 0.2),
    ];
    this.#speeds = [
      ...draws.someOf([300, 3_000, 3_000, 50_000, 50_000], 0.4),
      // Listeners at 64 and 128 kbit/s.
      ...(draws.odds(['parents', 'connections'], 0.45) ? [8, 16] : []),
    ];
    const hasMembers = files.some(({ audience }) => audience !== 'public');
    this.#memberChance = hasMembers ? draws.pick([0.5, 0.7, 1, 1]) : draws.odds('members', 0.8) ? 0.4 : 0;
  }

  draw(): Step[] {
    const draws = this.#draws;
    const add = ({ atMs }: Scene, action: Action) => this.#steps.push({ atMs, ...action });
    const visit = (scene: Scene) => add(scene, this.#visit(scene));
    const bystander = (scene: Scene) => add(scene, this.#visit({ ...scene, file: PAGES }, 1, true));
    for (let left = draws.between(3, 7); left > 0; left--) visit(this.#scene());
    for (const { themes, chance, times, draw } of this.#kinds())
      for (let left = draws.odds(themes, chance) ? draws.between(1, times + 1) : 0; left > 0; left--) {
        const scene = this.#scene();
        const action = draw(scene);
        // A fault waits for a response, and later ones may not come.
        add('share' in action && draws.chance(0.7) ? { ...scene, atMs: 0 } : scene, action);
        visit(this.#after(scene));
        bystander(this.#after(scene));
        if (action.type === 'visit' || action.type === 'shortage') bystander(this.#after(this.#after(scene)));
      }
    // Bystanders show what the others cost them, and latecomers what has been stored.
    for (let left = draws.between(1, 4); left > 0; left--) bystander(this.#scene());
    const lastMs = Math.max(...this.#scenes.map(({ atMs }) => atMs));
    this.#bytes = Math.min(this.#bytes, BYTES_MAX / 2);
    for (let left = draws.between(2, 5); left > 0; left--)
      visit({ ...this.#scene(), atMs: lastMs + draws.between(1_000, 14_000) });
    return this.#steps;
  }

  #scene(): Scene {
    const draws = this.#draws;
    if (this.#scenes.length > 0 && draws.chance(0.8)) return this.#after(draws.pick(this.#scenes));
    const [pop, file] = [draws.between(0, this.#setup.pops), 1 + draws.between(0, this.#files.length)];
    const scene = { atMs: draws.between(0, 5_000), pop, file };
    this.#scenes.push(scene);
    return scene;
  }

  #after({ atMs, pop, file }: Scene): Scene {
    const draws = this.#draws;
    const scene = {
      atMs: atMs + draws.between(0, draws.pick([50, 500, 1_500, 1_500, 5_000])),
      pop: draws.odds('peers', 0.6, 0.3) ? draws.between(0, this.#setup.pops) : pop,
      file,
    };
    this.#scenes.push(scene);
    return scene;
  }

  #kinds(): Kind[] {
    const draws = this.#draws;
    const kind = (themes: Theme[], chance: number, times: number, draw: Kind['draw']) => ({
      themes,
      chance,
      times,
      draw,
    });
    const flockOf = ({ file }: Scene) =>
      Math.min(
        draws.pick([8, 16, 40]),
        Math.floor(FLOCK_BYTES_MAX / Math.min(this.#files[file - 1]!.size, 4 * MIB)),
      );
    return [
      kind(['downloads', 'breaks', 'peers'], 0.4, 1, (scene) =>
        this.#visit(scene, draws.pick([3, 3, 8, 30])),
      ),
      // Each client of a flock wants another file, and a flood comes from a build farm or a crawler.
      kind(['connections', 'shortage'], 0.85, 1, (scene) => this.#visit(scene, flockOf(scene), true)),
      kind(['parents', 'shortage'], this.#setup.cutOff === undefined ? 0.25 : 0.6, 1, (scene) => {
        const clients = draws.pick([80, 80, 80, 300, 1_100]);
        const { cutOff: pop = scene.pop } = this.#setup;
        return this.#visit(
          { ...scene, pop, file: PAGES },
          clients,
          draws.chance(clients < 1_000 ? 0.9 : 0.2),
        );
      }),
      kind(['changes'], 0.6, 2, ({ pop, file }) => ({ type: 'write', pop, file })),
      kind(['changes'], 0.6, 2, ({ file }) => ({
        type: 'change',
        file,
        how: draws.chance(0.85) ? 'replace' : 'remove',
      })),
      kind(['changes'], 0.3, 2, ({ pop, file }) => ({ type: 'purge', pop, file, isSoft: draws.chance(0.3) })),
      kind(['breaks', 'origins', 'limits'], 0.7, 2, ({ file }) => ({
        type: draws.odds('limits', 0.7, 0.3) ? 'stall' : 'break',
        file,
        share: draws.pick([0.05, 0.3, 0.6, 0.92]),
        ...(draws.odds(['origins', 'changes'], 0.6, 0.2) && {
          cause: draws.pick(['replace', 'remove', 'remove'] as const),
        }),
      })),
      kind(['breaks', 'limits'], 0.35, 1, () => ({
        type: 'outage',
        how: draws.pick(['down', 'silent', 'failing'] as const),
        ms: draws.pick([500, 5_000, 20_000]),
      })),
      kind(['shortage'], 1, 3, ({ pop }) => ({
        type: 'shortage',
        pop,
        of: draws.pick(['spare memory', 'spare memory', 'memory', 'files', 'processor'] as const),
        ms: draws.pick([3_000, 15_000, 40_000]),
      })),
      kind(['peers', 'parents'], 0.15, 1, ({ pop }) => ({
        type: 'crash',
        pop,
        ms: draws.pick([200, 5_000]),
      })),
    ];
  }

  #visit({ pop, file }: Scene, clients = 1, hasCopies = false): Visit {
    const draws = this.#draws;
    const isPage = file === PAGES;
    const bytesPerMs = isPage ? 50_000 : draws.pick(this.#speeds);
    // Some clients return, so that they meet their own limits.
    const isBack = clients === 1 && !isPage && draws.odds('limits', 0.5, 0.1);
    const visit: Visit = {
      type: 'visit',
      pop,
      file,
      person: !isPage && draws.chance(this.#memberChance) ? draws.pick(['ann', 'ann', 'bob']) : 'guest',
      ...(draws.odds('members', 0.15, 0.03) && { extra: draws.pick(['x-device', 'analytics'] as const) }),
      clients,
      apartMs: draws.pick(clients > 50 ? [0, 0, 2] : hasCopies ? [0, 20, 200] : [0, 20, 1_000]),
      client: isBack ? draws.between(0, this.#clients + 1) : this.#clients,
      networks: draws.chance(clients > 50 ? 0.6 : 0.3) ? 1 : clients,
      ...(hasCopies && { copies: this.#copies }),
      bytesPerMs,
      reads: isPage ? [{ afterMs: 0 }] : this.#reads(this.#files[file - 1]!, bytesPerMs, clients, hasCopies),
    };
    this.#clients += clients;
    if (hasCopies) this.#copies += clients;
    return visit;
  }

  /** A client leaves early if its read would make the run too long. */
  #reads({ size, lifetime }: File, bytesPerMs: number, clients: number, hasCopies: boolean): Read[] {
    const { limits, site } = this.#setup;
    const isPassed = lifetime === 'no-store' || (lifetime === 'unstated' && !site.lifetime);
    // A hit costs much less than a miss.
    const misses = hasCopies || isPassed ? clients : Math.sqrt(clients);
    const most = Math.min(
      READ_MS_MAX * Math.min(bytesPerMs, (limits.bytesPerSecond ?? Number.POSITIVE_INFINITY) / 1_000),
      Math.max(MIB, (BYTES_MAX - this.#bytes) / misses),
      (size > 24 * MIB ? 8 : 24) * MIB,
    );
    return HABITS[this.#draws.pick(this.#habits)](this.#draws, size).map((read: Read) => {
      const { range: { start = 0, end = size } = {}, leaves, pause } = read;
      const wanted = Math.min(end - start, leaves && 'afterBytes' in leaves ? leaves.afterBytes : size);
      const isBrief =
        leaves && 'afterMs' in leaves && (pause || leaves.afterMs * bytesPerMs <= most || size <= 24 * MIB);
      this.#bytes += (Math.min(wanted, most) * misses) / (hasCopies || isPassed ? 1 : 2);
      return wanted > most && !isBrief ? { ...read, leaves: { afterBytes: Math.ceil(most) } } : read;
    });
  }
}
