import { AMOUNT } from './durations.ts';

const SIZE_UNITS: Readonly<Record<string, number>> = {
  b: 1,
  kb: 1000,
  mb: 1000 ** 2,
  gb: 1000 ** 3,
  tb: 1000 ** 4,
  kib: 1024,
  mib: 1024 ** 2,
  gib: 1024 ** 3,
  tib: 1024 ** 4,
};

/** Parses a size such as `10GiB` or `500 MB` into bytes. The default unit is bytes. */
export function parseSize(raw: unknown): number {
  if (typeof raw === 'number' || (typeof raw === 'string' && /^\d+$/.test(raw.trim()))) {
    return whole(Number(raw), 'a size');
  }
  const [, amount, unit] = AMOUNT.exec(String(raw).trim()) ?? [];
  const factor = SIZE_UNITS[unit?.toLowerCase() ?? ''];
  if (typeof raw !== 'string' || factor === undefined) {
    throw new Error('expected a size such as "512MiB", "10GiB" or "2TB"');
  }
  return whole(Math.round(Number(amount) * factor), 'a size');
}

function whole(value: number, what: string): number {
  if (!Number.isSafeInteger(value) || value < 0) throw new Error(`expected ${what} that is not negative`);
  return value;
}

/** Formats a size in the largest binary unit that divides it exactly. */
export function printSize(bytes: number): string {
  for (const [unit, factor] of [
    ['TiB', 1024 ** 4],
    ['GiB', 1024 ** 3],
    ['MiB', 1024 ** 2],
    ['KiB', 1024],
  ] as const) {
    if (bytes >= factor && bytes % factor === 0) return `${bytes / factor}${unit}`;
  }
  return `${bytes}B`;
}
