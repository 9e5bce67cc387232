import type { Cost, Group, SiteRecord } from './ledger.ts';
import { covers, type PathPattern, printPattern } from './path-pattern.ts';
import { isAvoidable, type Reason } from './reasons.ts';
import type { Software } from './software.ts';

/** Number of requests below which a site is not called a problem. */
const REQUESTS_MIN = 20;
/** Share of the avoidable waits that must reveal a software. Many programs serve static files among other things. */
const SIGNS_MIN = { static: 0.9, other: 0.5 };
/** Lifetimes that are proposed, longest first, each with the time for which content must have stayed equal, ms. */
const LIFETIMES = [
  ['10m', 600_000],
  ['1m', 60_000],
  ['10s', 0],
] as const;

/** A change of a site, with the waits that it concerns. */
export type Proposal = { readonly cost: Cost } & (
  | { readonly kind: 'preset'; readonly preset: Software }
  | { readonly kind: 'reload'; readonly path: readonly string[] }
  | {
      readonly kind: 'lifetime';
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

/** Returns the most frequent reason if most requests of a site wait for the origin, and need not. */
export function whyLittleIsStored(record: SiteRecord): Reason | undefined {
  const groups = avoidableOf(record);
  if (record.requests < REQUESTS_MIN || 2 * costOf(groups).requests <= record.requests) return undefined;
  const reasons = [...Map.groupBy(groups, ({ reason }) => reason)];
  return reasons.sort(([, a], [, b]) => costOf(b).requests - costOf(a).requests)[0]?.[0];
}

/**
 * Returns the changes that would save most, in the order of their waiting time. No proposed rule overrules the origin:
 * equal responses to guests do not show that a private page may be shared.
 */
export function propose(record: SiteRecord, site: { readonly hasPreset: boolean }): Proposal[] {
  const groups = avoidableOf(record);
  const preset = site.hasPreset ? undefined : recognise(groups);
  const covered = groups.filter((group) => preset && isHelpedByPreset(group) && group.signs.has(preset));
  const rules = groups.filter((group) => !covered.includes(group)).flatMap((group) => ruleFor(group, groups));
  const presets =
    preset && covered.length > 0 ? [{ kind: 'preset', preset, cost: costOf(covered) } as const] : [];
  return [...presets, ...rules].sort((a, b) => b.cost.waitMs - a.cost.waitMs);
}

const isHelpedByPreset = ({ reason }: Group): boolean => ['no-lifetime', 'reload', 'cookie'].includes(reason);

function recognise(groups: readonly Group[]): Software | undefined {
  const signs = new Map<Software, number>();
  for (const [software, count] of groups.flatMap((group) => [...group.signs]))
    signs.set(software, (signs.get(software) ?? 0) + count);
  const [software, count = 0] = [...signs].sort(([, a], [, b]) => b - a)[0] ?? [];
  const share = count / costOf(groups).requests;
  if (software !== 'static') return share >= SIGNS_MIN.other ? software : undefined;
  // Validators alone do not prove that content lasts.
  const lasts = groups.some(isStable) && groups.every(({ evidence }) => evidence.changed === 0);
  return share >= SIGNS_MIN.static && lasts ? software : undefined;
}

const isStable = ({ evidence }: Group): boolean => evidence.equal > 0 && evidence.changed === 0;

function ruleFor(group: Group, all: readonly Group[]): Proposal[] {
  const { reason, pattern, evidence } = group;
  if (!pattern) return [];
  const cost = costOf([group]);
  if (reason === 'reload') return [{ kind: 'reload', path: [printPattern(pattern)], cost }];
  if (reason !== 'no-lifetime' || !isStable(group)) return [];
  const [lifetime] = LIFETIMES.find(([, stableMs]) => evidence.stableMs >= stableMs) ?? LIFETIMES[2];
  const path = [printPattern(pattern), ...exceptionsOf(pattern, all)];
  return [{ kind: 'lifetime', path, lifetime, group, cost }];
}

/** Returns exceptions for the paths that a pattern also matches, but whose content has not proved stable. */
const exceptionsOf = (outer: PathPattern, all: readonly Group[]): string[] =>
  all.flatMap((group) =>
    group.reason === 'no-lifetime' && group.pattern && covers(outer, group.pattern) && !isStable(group)
      ? `!${printPattern(group.pattern)}`
      : [],
  );
