import type { Cost, Group, SiteRecord } from './ledger.ts';
import { patternsFor, printPattern } from './path-pattern.ts';
import { isAvoidable, type Reason } from './reasons.ts';
import { type Software, type SoftwareKind, TRAIT_NAMES, type Trait } from './software.ts';

// Advice proposes cache rules for a site with a low hit ratio. A *wait* is a request that had to wait for the origin.
// `ledger.ts` groups waits by their reason and path pattern. `software.ts` recognizes *signs* of the site's software,
// such as WordPress, and *traits* that make caching risky, such as sessions.
//
// An origin sends /img/*.png without a lifetime, and repeated fetches return the same bodies for ten minutes. `propose`
// then suggests `lifetime = "10m"` for these paths, or a preset if it recognizes the software.

/** Minimum number of requests before a site is reported as poorly cached. */
const REQUESTS_MIN = 20;
/**
 * Conditions for proposing each preset. At least `share` of the avoidable waits must show signs of its software, and
 * the site must have no trait in `unless`. Presets that cache every path or every archive need a higher share.
 */
const PRESETS: Record<Software, { readonly share: number; readonly unless: readonly Trait[] }> = {
  wordpress: { share: 0.5, unless: [] },
  apt: { share: 0.5, unless: ['sessions'] },
  npm: { share: 0.9, unless: ['sessions', 'repository'] },
  pypi: { share: 0.9, unless: ['sessions'] },
  maven: { share: 0.9, unless: ['sessions'] },
  rpm: { share: 0.5, unless: ['sessions'] },
  conda: { share: 0.5, unless: ['sessions'] },
  cargo: { share: 0.9, unless: ['sessions'] },
  go: { share: 0.5, unless: ['sessions'] },
  nextjs: { share: 0.5, unless: [] },
  hls: { share: 0.5, unless: ['sessions'] },
  static: { share: 0.9, unless: TRAIT_NAMES },
};
/** Cookies of WordPress and WooCommerce themselves. The preset knows which of them matter. */
const WORDPRESS_COOKIE = /^(wordpress_|wp-|wp_lang$|comment_author_)|woocommerce_/;
/** Request headers of known clients that are not credentials, and do not affect the body unless Vary says so. */
const HARMLESS_HEADER = /^(want-(content-|repr-)?digest|cargo-protocol|next-url)$/;
/** Lifetime of a package. A longer one would save little, and keep a withdrawn package available. */
const PACKAGE_LIFETIME = '1h';
/** Lifetimes that are proposed, longest first, each with the time for which content must have stayed equal, ms. */
const LIFETIMES = [
  ['10m', 600_000],
  ['1m', 60_000],
  ['10s', 0],
] as const;

/** A proposed change to a site's rules. `cost` sums up the waits that it addresses. */
export type RuleProposal = { readonly cost: Cost } & (
  | {
      readonly kind: 'preset';
      readonly preset: Software;
      /** Cookies that the origin sets, and that the preset would remove. */
      readonly cookies: readonly string[];
    }
  | { readonly kind: 'headers'; readonly names: readonly string[] }
  | { readonly kind: 'reload'; readonly path: readonly string[] }
  | { readonly kind: 'cookies'; readonly path: readonly string[] }
  | {
      readonly kind: 'lifetime';
      readonly content: SoftwareKind;
      readonly path: readonly string[];
      readonly lifetime: string;
      readonly group: Group;
    }
);

export function costOf(groups: Iterable<Cost>): Cost {
  const sum = { requests: 0, waitMs: 0, bytes: 0 };
  for (const { requests, waitMs, bytes } of groups) {
    sum.requests += requests;
    sum.waitMs += waitMs;
    sum.bytes += bytes;
  }
  return sum;
}

const avoidableOf = ({ groups }: SiteRecord): Group[] =>
  [...groups.values()].filter(({ reason, requests }) => isAvoidable(reason) && requests > 0);

/** Returns the most frequent reason for avoidable waits, if these are more than half of a site's requests. */
export function whyLittleIsStored(record: SiteRecord): Reason | undefined {
  const groups = avoidableOf(record);
  if (record.requests < REQUESTS_MIN || 2 * costOf(groups).requests <= record.requests) return undefined;
  const reasons = [...Map.groupBy(groups, ({ reason }) => reason)];
  return reasons.sort(([, a], [, b]) => costOf(b).requests - costOf(a).requests)[0]?.[0];
}

/** Returns the share of a site's bytes that were not stored because they had no lifetime; 0 below `REQUESTS_MIN`. */
export const shareWithoutLifetime = ({ requests, bytes, bytesWithoutLifetime }: SiteRecord): number =>
  requests < REQUESTS_MIN ? 0 : Math.min(1, bytesWithoutLifetime / (bytes || 1));

/**
 * Returns changes to try in shadow mode, the one with the most waiting time first. They may be unsafe: a URL that looks
 * the same for all clients of this PoP may be personalized for a client of another. No proposed rule overrides the
 * origin's cache headers.
 */
export function propose(
  record: SiteRecord,
  site: { readonly hasPreset: boolean; readonly listsHeaders?: boolean },
): RuleProposal[] {
  const groups = avoidableOf(record);
  const { preset, covered } = site.hasPreset
    ? { preset: undefined, covered: [] as Group[] }
    : presetFor(record);
  const proposals = groups.flatMap((group) =>
    covered.includes(group) ? [] : rulesFor(group, record.traits),
  );
  proposals.push(...groups.flatMap((group) => withoutCookies(group, groups)));
  if (preset && covered.length > 0) {
    const isLost = (name: string) => preset === 'wordpress' && !WORDPRESS_COOKIE.test(name);
    proposals.unshift({
      kind: 'preset',
      preset,
      cookies: [...record.cookies].filter(isLost),
      cost: costOf(covered),
    });
  }
  const harmless = new Map([...record.headers].filter(([name]) => HARMLESS_HEADER.test(name)));
  // Only the first `harmlessHeaders` list applies, so none is proposed if the site or its preset has one.
  if (harmless.size > 0 && !site.listsHeaders && preset !== 'cargo' && preset !== 'nextjs')
    proposals.push({ kind: 'headers', names: [...harmless.keys()].sort(), cost: costOf(harmless.values()) });
  return proposals.sort((a, b) => b.cost.waitMs - a.cost.waitMs);
}

/** Proposes `stripCookies` for files that were the same without cookies, unless a similar one was different or personal. */
function withoutCookies(group: Group, all: readonly Group[]): RuleProposal[] {
  const { pattern, markers } = group;
  if (!pattern || markers.matched.size === 0) return [];
  const similar = all.filter(
    (other) => other.pattern && printPattern(other.pattern) === printPattern(pattern),
  );
  if (
    similar.some((one) => one.markers.hasDiffered || one.reason === 'no-store' || one.reason === 'set-cookie')
  )
    return [];
  return [
    { kind: 'cookies', path: patternsFor([...markers.matched], pattern.ending), cost: costOf([group]) },
  ];
}

const isHelpedByPreset = ({ reason }: Group): boolean => ['no-lifetime', 'reload', 'cookie'].includes(reason);

/** Returns the preset for a site, and the groups that it concerns. */
function presetFor(record: SiteRecord): { preset: Software | undefined; covered: Group[] } {
  const groups = avoidableOf(record);
  const preset = recognise(groups, record.traits);
  if (preset && preset !== 'nextjs')
    return { preset, covered: groups.filter((group) => isHelpedByPreset(group) && group.signs.has(preset)) };
  // Next.js needs its preset even if no wait is avoidable, because it lets caches keep its pages for a year.
  const covered = [...record.groups.values()].filter(({ signs }) => signs.has('nextjs'));
  return { preset: covered.length > 0 ? 'nextjs' : undefined, covered };
}

function recognise(groups: readonly Group[], traits: ReadonlySet<Trait>): Software | undefined {
  const signs = new Map<Software, number>();
  for (const [software, count] of groups.flatMap((group) => [...group.signs]))
    signs.set(software, (signs.get(software) ?? 0) + count);
  const [software, count = 0] = [...signs].sort(([, a], [, b]) => b - a)[0] ?? [];
  if (!software) return undefined;
  const { share, unless } = PRESETS[software];
  if (count < share * costOf(groups).requests || unless.some((trait) => traits.has(trait))) return undefined;
  // The presets `static` and `hls` strip cookies, so the origin must have served some requests without cookies.
  const hasAnonymous = groups.some(
    (group) => group.signs.has(software) && group.withCookies < group.requests,
  );
  if (software !== 'static') return software !== 'hls' || hasAnonymous ? software : undefined;
  // Validators alone do not prove that content is stable, or that it is for browsers.
  const isWebsite = groups.some(
    (group) => pathsOf(group, 'asset').length + pathsOf(group, 'page').length > 0,
  );
  const lasts = groups.every(({ evidence }) => evidence.changed === 0);
  return hasAnonymous && isWebsite && lasts ? software : undefined;
}

/**
 * Returns the paths of one kind whose content was the same in repeated fetches. A package needs no second fetch,
 * because its URL is assumed to name a fixed version.
 */
function pathsOf({ evidence: { findings } }: Group, kind: SoftwareKind): string[] {
  const changed = findings.flatMap(({ subject, hasChanged }) => (hasChanged ? (subject?.path ?? []) : []));
  const lasting = findings.flatMap(({ subject, isRepeated }) =>
    subject?.kind === kind && (isRepeated || kind === 'package') ? subject.path : [],
  );
  return [...new Set(lasting)].filter((path) => !changed.includes(path));
}

function rulesFor(group: Group, traits: ReadonlySet<Trait>): RuleProposal[] {
  const { reason, pattern, evidence } = group;
  const cost = costOf([group]);
  // A page may show the effect of a write to another URL, or be the index of a repository.
  const hasPages = reason === 'no-lifetime' && !traits.has('writes') && !traits.has('repository');
  const kinds: SoftwareKind[] = hasPages ? ['asset', 'package', 'page'] : ['asset', 'package'];
  return kinds.flatMap((content): RuleProposal[] => {
    const paths = pathsOf(group, content);
    if (!pattern || paths.length === 0) return [];
    // Generalize to a pattern only if all files of the group are unchanged and of one kind. Pages are listed one by
    // one, because a public page may be next to a personal one.
    const isUniform =
      evidence.changed === 0 && evidence.findings.every(({ subject }) => subject?.kind === content);
    const path = isUniform && content !== 'page' ? patternsFor(paths, pattern.ending) : paths;
    // Maven replaces a snapshot under its name.
    if (['.jar', '.pom'].includes(pattern.ending)) path.push('!*SNAPSHOT*');
    if (reason === 'reload') return [{ kind: 'reload', path, cost }];
    const [observed] = LIFETIMES.find(([, stableMs]) => evidence.stableMs >= stableMs) ?? LIFETIMES[2];
    const lifetime = content === 'package' ? PACKAGE_LIFETIME : observed;
    return [{ kind: 'lifetime', content, path, lifetime, group, cost }];
  });
}
