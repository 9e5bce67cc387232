import type { Charter, Normalization, Site } from '../../../protocol/charter/charter.ts';
import type { SiteId } from '../../../protocol/ids.ts';
import { charterOf } from '../cluster/operator.ts';
import type { SeededDraws } from '../world/random.ts';
import { drawEditions, type Edition } from './editions.ts';

/** A site without any rules. */
export const PLAIN_HOST = 'plain.example';
/** A site with the rule `Settings.normalise`. */
export const NORMALIZED_HOST = 'normalized.example';
/** A site with the rules `Settings.editions`. */
export const RULED_HOST = 'ruled.example';

/** What the operator has configured, and how far away the origin is. */
export interface Settings {
  readonly pops: number;
  readonly epochMs: number;
  readonly shield: Site['shield'];
  readonly verify: NonNullable<Site['verify']>;
  readonly prefetch: boolean;
  readonly normalise: Normalization;
  /** `http.heuristic`. */
  readonly heuristic: number;
  /** `cluster.audit`. */
  readonly audit: number;
  /** Maximum one-way delay to the origin, ms. */
  readonly originMs: number;
  /** The rules in each version of the charter. */
  readonly editions: readonly Edition[];
}

const NO_RULE: Normalization = { dropParameters: [], sortParameters: false, ignoreQuery: false };

export function drawSettings(draws: SeededDraws): Settings {
  return {
    pops: draws.pick([1, 2, 3, 3, 4, 5]),
    epochMs: draws.pick([3_000, 5_000]),
    shield: draws.pick(['auto', 'auto', 'auto', 'home', 'off'] as const),
    verify: draws.pick(['none', 'none', 'none', 'none', 'origin', 'two'] as const),
    prefetch: draws.chance(0.9),
    normalise: draws.pick([
      { ...NO_RULE, ignoreQuery: true },
      { ...NO_RULE, dropParameters: ['utm_*', 'ref'], sortParameters: true },
    ]),
    heuristic: draws.pick([0, 0.1]),
    audit: draws.pick([0.01, 0.5, 1]),
    originMs: draws.pick([20, 60, 200]),
    editions: drawEditions(draws),
  };
}

export function charterFor(
  { epochMs, shield, verify, prefetch, normalise, editions }: Settings,
  edition = 0,
): Charter {
  const charter = charterOf(epochMs, 1);
  const [first, second] = charter.sites as [Site, Site];
  const rules = editions[edition] ?? [];
  const sites = [
    { ...first, hosts: [PLAIN_HOST], normalise: NO_RULE },
    { ...second, hosts: [NORMALIZED_HOST], normalise },
    {
      ...first,
      id: 'ruled' as SiteId,
      hosts: [RULED_HOST],
      secret: first.secret.toReversed(),
      normalise: NO_RULE,
      ...(rules.length > 0 && { rules }),
    },
  ];
  return {
    ...charter,
    version: edition + 1,
    sites: sites.map((site) => ({ ...site, shield, verify, prefetch })),
  };
}
