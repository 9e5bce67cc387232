// Wrong results that the product still has, and that no row of `exceptions.ts` excuses. The oracles report them like any other.
// A run counts their seeds as *red*, apart from those that have *failed*, so that a new fault stands out. `red-seeds.test.ts`
// fails once a seed here no longer shows its fault. Then delete the entry, or give it a seed that still does.

export interface RedSeed {
  readonly world: 'crowds' | 'logins';
  readonly seed: number;
  /** Whether the seed is played without twists. */
  readonly basic?: true;
  /** The whole text of the violation. */
  readonly what: RegExp;
  readonly cause: string;
}

export const RED_SEEDS: readonly RedSeed[] = [
  {
    world: 'logins',
    seed: 9_300_032,
    what: /^effect: a client gets \d+ for \w+ that it has not caused, (after a parent|at a URL that can be stored)$/,
    cause: 'A GET may be repeated, as after a 429 at the parent or without its cookies. A quota counts both.',
  },
  {
    world: 'logins',
    seed: 310_193,
    basic: true,
    what: /^effect: a request for the rest of a body renews a session too late for its client$/,
    cause:
      'If the origin fails or refuses guests, a shared body is continued with the session of its reader.',
  },
];

export const isListed = (world: RedSeed['world'], what: string): boolean =>
  RED_SEEDS.some((red) => red.world === world && red.what.test(what));
