import { type Effect, SHIFTS_MAX, type Shift } from './reports.ts';

export function sumOfEffects(effects: readonly Effect[]): Effect {
  const sites = new Map<string, Effect['sites'][number]>();
  const shifts = new Map<string, Shift>();
  for (const { site, requests, cacheable } of effects.flatMap((effect) => effect.sites)) {
    const sum = sites.get(site) ?? { requests: 0, cacheable: 0 };
    sites.set(site, { site, requests: sum.requests + requests, cacheable: sum.cacheable + cacheable });
  }
  for (const shift of effects.flatMap((effect) => effect.shifts)) {
    const key = [shift.site, shift.kind, shift.from, shift.to, shift.rule].join('\n');
    shifts.set(key, { ...shift, requests: (shifts.get(key)?.requests ?? 0) + shift.requests });
  }
  const share = ({ site, requests }: Shift) => requests / (sites.get(site)?.requests ?? 1);
  return {
    requests: effects.reduce((sum, { requests }) => sum + requests, 0),
    sites: [...sites.values()],
    shifts: [...shifts.values()].sort((a, b) => share(b) - share(a)),
  };
}

/** The kinds of change that can make a charter risky. */
const HARMFUL: readonly Shift['kind'][] = ['loop', 'error', 'bypass'];

/** Returns an effect that fits into a reply. Harmful changes stay first, so that 300 new origins do not hide one error. */
export function reportedEffect(effect: Effect): Effect {
  const harmful = effect.shifts.filter(({ kind }) => HARMFUL.includes(kind));
  const ranked = new Set([...harmful.filter(({ kind }) => kind === 'loop'), ...harmful, ...effect.shifts]);
  const kept = new Set([...ranked].slice(0, SHIFTS_MAX));
  return { ...effect, shifts: effect.shifts.filter((shift) => kept.has(shift)) };
}

/** Returns the share of a site's requests with one of these kinds of change. For `bypass`, of its cacheable ones. */
export function shareOf({ sites, shifts }: Effect, id: string, ...kinds: Shift['kind'][]): number {
  const site = sites.find((one) => one.site === id);
  const all = (kinds.includes('bypass') ? site?.cacheable : site?.requests) ?? 0;
  const changed = shifts.filter((shift) => shift.site === id && kinds.includes(shift.kind));
  return all > 0 ? changed.reduce((sum, { requests }) => sum + requests, 0) / all : 0;
}
