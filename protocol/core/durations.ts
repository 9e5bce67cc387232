const DURATION_UNITS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/** A number and its unit. */
export const AMOUNT = /^([+-]?\d+(?:\.\d+)?)\s*([a-z]+)$/i;

/** Parses a duration such as `30s`, `1.5h` or `250ms` into ms. The unit is required. */
export function parseDuration(raw: unknown): number {
  const ms = parseOffset(typeof raw === 'number' ? `${raw}?` : raw);
  if (ms < 0 || /^\s*0*\d+\s*$/.test(String(raw))) {
    throw new Error('expected a duration with its unit, such as "250ms", "30s", "10m" or "2h"');
  }
  return ms;
}

/** Parses a duration that may be negative into ms. The default unit is ms. */
export function parseOffset(raw: unknown): number {
  if (typeof raw === 'number' && Number.isSafeInteger(raw)) return raw;
  const text = String(raw).trim();
  if (/^[+-]?\d+$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  const [, amount, unit] = AMOUNT.exec(text) ?? [];
  const factor = DURATION_UNITS[unit?.toLowerCase() ?? ''];
  const ms = Math.round(Number(amount) * (factor ?? Number.NaN));
  if (!Number.isSafeInteger(ms)) {
    throw new Error('expected a duration with its unit, such as "250ms", "30s", "10m" or "2h"');
  }
  return ms;
}

/** Formats a duration in the largest unit that divides it exactly. */
export function printDuration(ms: number): string {
  for (const [unit, factor] of Object.entries(DURATION_UNITS).reverse()) {
    if (ms !== 0 && ms % factor === 0) return `${ms / factor}${unit}`;
  }
  return `${ms}ms`;
}
