import { type SeededDraws, twistDraws } from '../../world/random.ts';
import { type File, KIB, MIB, PAGES, type Plot, type Read, type Step, type Visit } from '../plot.ts';
import { releaseOf } from './releases.ts';

// A *twist* changes a drawn plot: it gives the site a preset or a folder, or adds an incident with the visits that would show
// its harm.

/** The file to which incidents happen. */
const FILE = 1;
/** The number of the first client of a twist. It is in the office. */
const FIRST_CLIENT = 4_000;

/** What a twist draws with. Its times count from a moment among the steps of the plot. */
class Scene {
  readonly draws: SeededDraws;
  readonly pop: number;
  /** Another PoP, if there is one. */
  readonly peer: number;
  readonly #plot: Plot;
  readonly #startMs: number;
  #clients = 0;

  constructor(draws: SeededDraws, plot: Plot) {
    this.draws = draws;
    this.#plot = plot;
    this.pop = draws.between(0, plot.setup.pops);
    this.peer = (this.pop + 1) % plot.setup.pops;
    this.#startMs = draws.pick([0, 0, draws.pick(plot.steps).atMs]);
  }

  at(ms: number): { atMs: number } {
    return { atMs: this.#startMs + ms };
  }

  /** Returns the read of a MiB, at a share of the file. */
  part(share: number): Read {
    const { size } = this.#plot.files[FILE]!;
    const start = Math.floor(share * (size - 1));
    return { afterMs: 5, range: { start, end: Math.min(size, start + MIB) } };
  }

  /** Returns the read of all of the file, or of as much as a run has time for. */
  whole(more: Partial<Read> = {}): Read {
    return { afterMs: 0, leaves: { afterBytes: 24 * MIB + KIB }, ...more };
  }

  /** Returns the visit of a client of a new network, which is in the office unless it is a stranger's. */
  visit(ms: number, reads: readonly Read[], more: Partial<Visit> = {}, isStranger = false): Step {
    const client = FIRST_CLIENT + 4 * this.#clients++ + Number(isStranger);
    const { pop } = this;
    const usual = {
      file: FILE,
      person: 'guest',
      clients: 1,
      apartMs: 0,
      networks: 1,
      bytesPerMs: 50_000,
    } as const;
    return { type: 'visit', ...this.at(ms), ...usual, pop, client, reads, ...more };
  }

  /** Returns a visit after which a PoP has the file, or only a part of it. */
  firstVisit(): Step {
    return this.visit(0, [this.draws.pick([this.whole(), this.part(0), this.part(0)])]);
  }
}

type Twist = (plot: Plot, scene: Scene) => Plot;

const withSteps = (plot: Plot, ...steps: Step[]): Plot => ({
  ...plot,
  steps: [...plot.steps, ...steps].sort((a, b) => a.atMs - b.atMs),
});
const withFile = (plot: Plot, changes: Partial<File>): Plot => ({
  ...plot,
  files: plot.files.with(FILE, { ...plot.files[FILE]!, ...changes }),
});
const withSite = ({ setup, ...plot }: Plot, site: Plot['setup']['site']): Plot => ({
  ...plot,
  setup: { ...setup, site },
});

/** The origin states no lifetimes, and may allow only the office. Such a server has no files that an API key changes. */
const preset: Twist = (plot, scene) => {
  const { draws, peer } = scene;
  const { lifetime, ...site } = plot.setup.site;
  const files = plot.files.map((file, index): File => {
    const isKeyed = ['keyed', 'private'].includes(file.audience) && plot.setup.credential !== 'cookie';
    const isGuarded = !plot.setup.second && draws.chance(0.4);
    const audience = isGuarded ? 'office' : isKeyed ? 'public' : file.audience;
    return index === PAGES ? file : { ...file, lifetime: 'unstated', audience };
  });
  const read = () => [draws.pick([scene.whole(), scene.part(0), scene.part(0.5)])];
  return withSteps(
    withSite({ ...plot, files }, { ...site, preset: draws.pick(['static', 'wordpress'] as const) }),
    scene.firstVisit(),
    scene.visit(draws.pick([1, 100, 3_000]), read(), {}, true),
    scene.visit(draws.pick([1_000, 8_000]), read(), { pop: peer }, true),
  );
};

const folder: Twist = (plot) =>
  plot.setup.second ? plot : { ...plot, setup: { ...plot.setup, hasFolder: true } };

const staleIfError: Twist = (plot) => withSite(plot, { ...plot.setup.site, staleIfError: '1h' });

const INCIDENTS = {
  /** The new origin has other bytes with the same size and ETag. Nothing else changes the files. */
  move(plot, scene) {
    if (plot.setup.second) return plot;
    const { draws, peer } = scene;
    const steps = plot.steps.flatMap((step): Step[] => {
      if (step.type !== 'break' && step.type !== 'stall')
        return step.type === 'write' || step.type === 'change' ? [] : [step];
      const { cause, ...harmless } = step;
      return [harmless];
    });
    return withSteps(
      { ...withFile(plot, { validator: 'strong', grows: false }), steps },
      scene.firstVisit(),
      scene.visit(2_000, [scene.whole({ pause: { afterBytes: KIB, ms: draws.pick([500, 6_000]) } })]),
      { type: 'move', ...scene.at(2_000 + draws.pick([20, 300, 3_000])), pop: peer },
      scene.visit(draws.pick([3_000, 15_000]), [scene.whole()]),
    );
  },
  /** A directory takes the place of that of the file. */
  directory: (plot, scene) =>
    withSteps(
      withFile(plot, { validator: scene.draws.pick(['kept', 'strong']) }),
      scene.firstVisit(),
      {
        type: 'write',
        ...scene.at(3_000),
        pop: scene.draws.pick([scene.pop, scene.peer]),
        file: FILE,
        isOfDirectory: true,
      },
      scene.visit(9_000, [scene.whole()]),
    ),
  /** A deploy keeps size and ETag, so the operator purges. */
  deploy: (plot, scene) =>
    withSteps(
      withFile(plot, { validator: 'kept' }),
      scene.firstVisit(),
      scene.visit(2_500, [scene.whole({ pause: { afterBytes: KIB, ms: 6_000 } })]),
      { type: 'change', ...scene.at(3_000), file: FILE, how: 'replace', keepsValidator: true },
      {
        type: 'purge',
        ...scene.at(scene.draws.pick([3_010, 5_000])),
        pop: scene.peer,
        file: FILE,
        isSoft: false,
      },
      scene.visit(scene.draws.pick([3_500, 9_000]), [scene.whole()]),
    ),
  /** A download manager joins its ranges without If-Range. */
  joiner: (plot, scene) =>
    withSteps(
      plot,
      scene.firstVisit(),
      { type: 'change', ...scene.at(3_000), file: FILE, how: 'replace' },
      scene.visit(
        scene.draws.pick([5_000, 15_000, 15_000]),
        [0, 0.5, 0.9].map((share) => scene.part(share)),
      ),
    ),
  /** Two writes in one second leave the same date. */
  rewrite: (plot, scene) =>
    withSteps(
      withFile(plot, {
        validator: 'date',
        lifetime: plot.setup.site.preset ? 'unstated' : scene.draws.pick([1, 10]),
      }),
      { type: 'change', ...scene.at(0), file: FILE, how: 'replace' },
      scene.firstVisit(),
      { type: 'change', ...scene.at(300), file: FILE, how: 'replace' },
      ...[2_000, 18_000].map((ms) => scene.visit(ms, [scene.whole()])),
    ),
  /** A PoP misses a purge or a write, and its peers stay out of reach. It may have been down meanwhile. */
  absence(plot, scene) {
    const { draws, pop, peer } = scene;
    if (pop === peer) return plot;
    const missed: Step[] = draws.chance(0.6)
      ? [
          { type: 'change', ...scene.at(4_500), file: FILE, how: 'replace' },
          { type: 'purge', ...scene.at(5_000), pop: peer, file: FILE, isSoft: draws.chance(0.3) },
        ]
      : [{ type: 'write', ...scene.at(5_000), pop: peer, file: FILE }];
    const isDown = draws.chance(0.7);
    return withSteps(
      // A running PoP that is cut off has no way to learn that a validator has lost its meaning.
      isDown ? plot : withFile(plot, { validator: 'strong' }),
      scene.firstVisit(),
      ...(isDown ? [{ type: 'crash', ...scene.at(4_000), pop, ms: 13_000 } as const] : []),
      { type: 'partition', ...scene.at(4_200), pop, ms: 26_000 },
      ...missed,
      ...[20_000, 23_000, 36_000].map((ms) => scene.visit(ms, [draws.pick([scene.whole(), scene.part(0)])])),
    );
  },
} satisfies Record<string, Twist>;

export function twisted(plot: Plot, mayRelease: boolean): Plot {
  const ofRelease = twistDraws(plot.seed).apart();
  if (mayRelease && ofRelease.chance(0.15)) return releaseOf(plot, ofRelease);
  const draws = twistDraws(plot.seed);
  const scene = new Scene(draws, plot);
  const twists: Twist[] = [
    ...[preset, folder, staleIfError].filter(() => draws.chance(0.25)),
    ...(draws.chance(0.55) ? [draws.pick(Object.values(INCIDENTS))] : []),
  ];
  return twists.reduce((earlier, twist) => twist(earlier, scene), plot);
}
