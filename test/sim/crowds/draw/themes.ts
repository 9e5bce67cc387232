import { SeededDraws } from '../../world/random.ts';

// A fault needs several rare things at once, and a run with everything has no strict oracle. So each seed has one or two
// *themes*. What belongs to them is likely, and all else is rare, but possible (swarm testing, Groce et al. 2012).

const THEMES = [
  'downloads',
  'changes',
  'breaks',
  'members',
  'origins',
  'peers',
  'parents',
  'limits',
  'connections',
  'shortage',
] as const;
export type Theme = (typeof THEMES)[number];

export class ThemedDraws extends SeededDraws {
  readonly themes: readonly Theme[];

  constructor(seed: number) {
    super(seed);
    this.themes = this.shuffled(THEMES).slice(0, this.pick([1, 2, 2]));
  }

  has(...themes: Theme[]): boolean {
    return themes.some((theme) => this.themes.includes(theme));
  }

  /** Returns true at the probability `often` under a theme, and otherwise at `rarely`. */
  odds(theme: Theme | readonly Theme[], often: number, rarely = often / 10): boolean {
    return this.chance(this.has(...[theme].flat()) ? often : rarely);
  }

  /** Returns each entry at a probability, and at least one. */
  someOf<T>(entries: readonly T[], chance: number): T[] {
    const some = entries.filter(() => this.chance(chance));
    return some.length > 0 ? some : [this.pick(entries)];
  }
}
